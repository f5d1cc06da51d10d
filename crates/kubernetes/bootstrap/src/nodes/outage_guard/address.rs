//! Checks whether a kubelet could open a new connection to the API's address.

use std::net::SocketAddr;

use futures_util::{StreamExt as _, stream};
use net::tls::{TlsFiles, kubernetes_client};
use supervisor_runtime::config::HostPort;

use crate::bounded::{self, Projection};

/// The most IP addresses of one name that are tried.
const MAX_ADDRESSES: usize = 8;

/// Resolves the name again, and returns whether an API server of this cluster responds at any of its IP
/// addresses. The others may belong to a lost zone. The caller sets the timeout.
pub(super) async fn is_reachable(address: &HostPort, identity: &TlsFiles) -> bool {
    let host = address.host.to_string();
    let Ok(resolved) = tokio::net::lookup_host((host.as_str(), address.port)).await else { return false };
    let probes = stream::iter(resolved.take(MAX_ADDRESSES)).map(|socket| responds(socket, &host, identity));
    probes.buffer_unordered(MAX_ADDRESSES).any(std::future::ready).await
}

async fn responds(socket: SocketAddr, host: &str, identity: &TlsFiles) -> bool {
    let Ok(client) = kubernetes_client(&format!("https://{socket}"), Some(host), identity) else {
        return false;
    };
    let response = bounded::get(&client, "/version", &Projection::new(&["major"], 1024)).await;
    // An error status also shows that an API server is reachable.
    matches!(response, Ok(_) | Err(kube::Error::Api(_)))
}
