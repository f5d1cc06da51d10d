//! A node's network, a Pod's or the one outside, entered by threads of their own: what runs on a node or in a Pod meets
//! Services as kubelets and Pods do.
//! Refuses to move a thread that others use.

use std::fs::File;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;

use management_cluster::ManagementCluster;
use nix::sched::{CloneFlags, setns};
use tokio::runtime::{Builder, Runtime};

use crate::pods::PodView;
use crate::scene::node_of;

/// Clients at home in another network; they end when this is dropped.
pub struct NodeNetwork {
    /// Never dropped where it would block: see `drop`.
    runtime: Option<Runtime>,
}

impl NodeNetwork {
    /// Enters the network of a node that lives.
    #[must_use]
    pub fn enter(cluster: &ManagementCluster, node: u8) -> Self {
        Self::try_enter(cluster, node).unwrap()
    }

    /// The same of one that may be dead; the error is for people.
    pub fn try_enter(cluster: &ManagementCluster, node: u8) -> Result<Self, String> {
        Self::open(&cluster.node_network(node).map_err(|error| error.to_string())?)
    }

    /// Enters the network outside of all nodes: who is at home there stays when they die. No route leads to Services.
    #[must_use]
    pub fn outside(cluster: &ManagementCluster) -> Self {
        Self::open(&cluster.outside_network().unwrap()).unwrap()
    }

    /// Enters the network of a Pod, through one of its processes: whatever looks at addresses takes it for the Pod.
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

    /// Runs something there to its end.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        self.runtime.as_ref().unwrap().spawn(work).await.unwrap()
    }
}

impl Drop for NodeNetwork {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
