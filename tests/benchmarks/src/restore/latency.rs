//! A TCP proxy that adds latency to requests without a body.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Forwards connections to `server` until the process exits. Returns the proxy's address.
pub(super) async fn start_proxy(server: SocketAddr, latency: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, server, latency));
        }
    });
    Ok(address)
}

async fn forward(mut client: TcpStream, server: SocketAddr, latency: Duration) -> io::Result<()> {
    // The TCP handshake takes one round trip.
    tokio::time::sleep(latency).await;
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    let ((mut requests, mut to_client), (responses, mut to_server)) = (client.split(), server.split());

    let delay = async {
        let mut request = Vec::with_capacity(64 << 10);
        while requests.read_buf(&mut request).await? > 0 {
            tokio::time::sleep(latency).await;
            to_server.write_all(&request).await?;
            request.clear();
        }
        Ok(())
    };

    let mut responses = BufReader::with_capacity(1 << 20, responses);
    tokio::select! {
        closed = delay => closed,
        closed = tokio::io::copy_buf(&mut responses, &mut to_client) => closed.map(drop),
    }
}
