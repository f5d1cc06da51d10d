//! The child's health protocol on a Unix socket. It answers "ready" or "unready", or hangs.

use std::io;
use std::path::Path;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

/// Answers every connection with the result of `state`. `None` leaves the client waiting.
pub async fn serve(listener: UnixListener, state: impl Fn() -> Option<&'static str>) -> io::Result<()> {
    let mut left_waiting = Vec::new();
    loop {
        let (mut stream, _) = listener.accept().await?;
        match state() {
            // The client may already have disconnected.
            Some(line) => drop(stream.write_all(line.as_bytes()).await),
            None => left_waiting.push(stream),
        }
    }
}

/// Probes the socket once.
pub async fn probe(socket: &Path) -> io::Result<String> {
    let mut answer = String::new();
    UnixStream::connect(socket).await?.read_to_string(&mut answer).await?;
    Ok(answer)
}
