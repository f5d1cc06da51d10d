//! Accepts the API server's connections and their calls.

use std::io;
use std::rc::Rc;

use net::proxy::{DESCRIPTOR_REMEDY, accept_connections, permits};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use crate::call::{Forwarder, REQUEST_WINDOW_BYTES};

/// The window of a whole connection never closes, or requests that wait for memory would stall the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
/// How much of one response may wait for the socket.
const SEND_BUFFER_BYTES: usize = 128 * 1024;

/// Serves until the future is dropped, which ends all calls. Must be called in a `LocalSet`.
pub(crate) async fn serve(listener: UnixListener, forwarder: Rc<Forwarder>) -> ! {
    let accept = async || listener.accept().await;
    let serve = |(stream, _peer)| serve_connection(stream, Rc::clone(&forwarder));
    accept_connections(permits(), DESCRIPTOR_REMEDY, accept, serve).await
}

async fn serve_connection(stream: UnixStream, forwarder: Rc<Forwarder>) -> io::Result<()> {
    let handshake = h2::server::Builder::new()
        .initial_window_size(REQUEST_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        // Each entry of the table would keep a buffer alive, and there is a connection for each CRD.
        .header_table_size(0)
        // These limits are for hostile clients. An API server under load cancels many calls at once.
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None)
        .handshake(stream);
    let mut connection = Box::pin(handshake).await.map_err(io::Error::other)?;

    let mut calls = JoinSet::new();
    while let Some(accepted) = connection.accept().await {
        let (request, client) = accepted.map_err(io::Error::other)?;
        while calls.try_join_next().is_some() {}

        let forwarder = Rc::clone(&forwarder);
        calls.spawn_local(async move { forwarder.forward(request, client).await });
    }
    Ok(())
}
