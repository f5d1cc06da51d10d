//! Runs async code in the network namespace of a node, a Pod or the outside network.
//!
//! Only the threads of a dedicated runtime enter the namespace, so other tests are not affected.

use std::fs::File;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;

use management_cluster::ManagementCluster;
use nix::sched::{CloneFlags, setns};
use tokio::runtime::{Builder, Runtime};

use crate::hosted::plane::node_of;
use crate::hosted::pods::PodView;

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
