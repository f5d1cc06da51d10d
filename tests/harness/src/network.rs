//! Reaches servers in the network namespace of a node, a Pod or the outside network.
//!
//! Only the threads of a dedicated runtime enter the namespace, so other tests are not affected.

use std::fs::File;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use management_cluster::ManagementCluster;
use nix::sched::{CloneFlags, setns};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::hosted::{PodView, node_of};

/// The address of a server, and the network from which it is reachable.
#[derive(Debug, Clone)]
pub struct Address {
    /// The path of a network namespace, or `None` for the test's own.
    pub network: Option<PathBuf>,
    /// The address in that network.
    pub socket: SocketAddr,
}

/// A server that the test can reach for as long as this value lives.
pub struct Endpoint {
    /// The address in the test's own network.
    pub socket: SocketAddr,
    _forwarder: Option<NetworkNamespace>,
}

impl Address {
    /// Makes the server reachable. If it is in another network, a loopback port forwards to it.
    pub fn reach(&self) -> Result<Endpoint, String> {
        let Some(network) = self.enter()? else {
            return Ok(Endpoint { socket: self.socket, _forwarder: None });
        };
        // A socket stays in the network in which it was created.
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let socket = listener.local_addr().unwrap();
        network.runtime.as_ref().unwrap().spawn(forward(listener, self.socket));
        Ok(Endpoint { socket, _forwarder: Some(network) })
    }

    /// Enters the server's network, unless the test is already in it.
    pub(crate) fn enter(&self) -> Result<Option<NetworkNamespace>, String> {
        let own = std::fs::read_link("/proc/thread-self/ns/net").ok();
        let other = self.network.as_ref().filter(|network| std::fs::read_link(network).ok() != own);
        other.map(|network| NetworkNamespace::open(network)).transpose()
    }
}

async fn forward(listener: std::net::TcpListener, server: SocketAddr) {
    let listener = TcpListener::from_std(listener).unwrap();
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut server = TcpStream::connect(server).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await
        });
    }
}

/// A runtime in another network namespace. Dropping it aborts its tasks.
pub struct NetworkNamespace {
    /// An `Option`, so that `drop` can shut it down without blocking.
    runtime: Option<Runtime>,
}

impl NetworkNamespace {
    /// Enters the network of a running node.
    #[must_use]
    pub fn enter(cluster: &ManagementCluster, node: u8) -> Self {
        Self::try_enter(cluster, node).unwrap()
    }

    /// Like [`Self::enter`], but returns an error message if the node is down.
    pub fn try_enter(cluster: &ManagementCluster, node: u8) -> Result<Self, String> {
        Self::open(&cluster.node_network(node).map_err(|error| error.to_string())?)
    }

    /// Enters the network outside the nodes, which survives their failure. It has no route to
    /// Services.
    #[must_use]
    pub fn outside(cluster: &ManagementCluster) -> Self {
        Self::open(&cluster.outside_network().unwrap()).unwrap()
    }

    /// Enters the network of a Pod, so that connections come from the Pod's address.
    #[must_use]
    pub fn of_pod(cluster: &ManagementCluster, pod: &PodView) -> Self {
        let processes = cluster.pod_processes(node_of(pod), &pod.uid).unwrap();
        let process = processes.first().unwrap_or_else(|| panic!("nothing runs in {pod:?}"));
        Self::open(Path::new(&format!("/proc/{}/ns/net", process.pid))).unwrap()
    }

    fn open(network: &Path) -> Result<Self, String> {
        let network =
            Arc::new(File::open(network).map_err(|error| format!("{}: {error}", network.display()))?);
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .on_thread_start(move || setns(&*network, CloneFlags::CLONE_NEWNET).unwrap())
            .build()
            .unwrap();
        Ok(Self { runtime: Some(runtime) })
    }

    /// Makes a `server` of the test's own network reachable at `address` in this namespace, until the
    /// result is dropped.
    pub async fn expose(&self, server: SocketAddr, address: SocketAddr) -> JoinSet<()> {
        let listener = self.run(async move { std::net::TcpListener::bind(address).unwrap() }).await;
        listener.set_nonblocking(true).unwrap();
        JoinSet::from_iter([forward(listener, server)])
    }

    /// Runs a future to completion in the namespace.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        self.runtime.as_ref().unwrap().spawn(work).await.unwrap()
    }
}

impl Drop for NetworkNamespace {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
