//! A TCP proxy from one host port into a machine's network.

use std::io;
use std::net::{SocketAddr, TcpListener};

use tokio::net::TcpStream;

use crate::error::{ClusterError, Result};
use crate::specification::PortForward;

pub(super) struct Bound {
    listener: TcpListener,
    forward: SocketAddr,
}

pub(super) fn bind(port_forward: PortForward) -> Result<Bound> {
    let listener = TcpListener::bind(port_forward.listen)
        .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
        .map_err(ClusterError::path("listen at", port_forward.listen.to_string()))?;
    Ok(Bound { listener, forward: port_forward.forward })
}

impl Bound {
    /// Returns a future that forwards connections forever.
    pub(super) fn serve_forever(self) -> Result<impl Future<Output = ()>> {
        let listener = tokio::net::TcpListener::from_std(self.listener)
            .map_err(ClusterError::path("listen at", "the host's port"))?;
        Ok(async move {
            loop {
                if let Ok((client, _)) = listener.accept().await {
                    tokio::task::spawn_local(forward(client, self.forward));
                } else {
                    // Probably out of file descriptors. Wait until some are closed.
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                }
            }
        })
    }
}

/// If the API server is down, the client's connection is closed immediately.
async fn forward(mut client: TcpStream, to: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
