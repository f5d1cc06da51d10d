//! Forwards a loopback port to a Pod of a release, through the management cluster.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, bail};
use base_names::{Component, ReleaseObjects, labels};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use net::management_api::PodExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::access::request;
use crate::status::Access;

/// A forwarded port. It closes when dropped.
pub(crate) struct PortForward {
    pub(crate) address: SocketAddr,
    pub(crate) pod: String,
    accepting: JoinHandle<()>,
}

impl PortForward {
    /// Forwards to a ready Pod of `component`. `default_port` applies if the Pod has no port `https`.
    pub(crate) async fn to(access: &Access, component: Component, default_port: u16) -> Result<Self> {
        let management = access.connect().await?;
        let pods: Api<Pod> = Api::namespaced(management.client, &management.namespace);

        let objects = ReleaseObjects::of(access.release.as_str());
        let selected = ListParams::default().labels(&labels::selector(&objects, &[component]));
        let action = format!("list pods in namespace {}", management.namespace);
        let listed = request(&action, access.timeout, pods.list(&selected)).await?;
        let Some(pod) = listed.items.iter().find(|pod| pod.is_in_service()) else {
            let release = &access.release;
            let flags = format!("-n {} --release {release}{}", management.namespace, access.cluster_flags());
            bail!("no {component} of {release} is ready; run `pilothouse status {flags}`");
        };
        let name = pod.name_any();
        let port = client_port(pod).unwrap_or(default_port);

        // Try once now, to report an error such as a missing permission. A later failure only closes
        // the connection.
        let action = format!("forward a port to Pod {name}");
        request(&action, access.timeout, pods.portforward(&name, &[port])).await?.abort();

        let failed = "cannot listen on 127.0.0.1";
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context(failed)?;
        let address = listener.local_addr().context(failed)?;
        let accepting = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((connection, _peer)) = listener.accept().await {
                connections.spawn(forward(pods.clone(), name.clone(), port, connection));
            }
        });
        Ok(Self { address, pod: pod.name_any(), accepting })
    }
}

impl Drop for PortForward {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Relays one connection to the Pod. A failure closes the connection, which the client reports.
async fn forward(pods: Api<Pod>, name: String, port: u16, mut connection: TcpStream) {
    let Ok(mut forwarder) = pods.portforward(&name, &[port]).await else { return };
    if let Some(mut stream) = forwarder.take_stream(port) {
        let _reported_by_the_client = tokio::io::copy_bidirectional(&mut connection, &mut stream).await;
    }
    forwarder.abort();
}

/// Returns the port that the Service targets. With hibernation, only that port wakes the API server.
fn client_port(pod: &Pod) -> Option<u16> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut declared = containers.flat_map(|container| container.ports.iter().flatten());
    let https = declared.find(|port| port.name.as_deref() == Some("https"));
    https.and_then(|port| port.container_port.try_into().ok())
}
