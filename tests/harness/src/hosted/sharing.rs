//! Hands the shared management cluster from one test process to the next.
//!
//! A test takes the file [`CLEAN`] out of the state directory, and puts it back after its cleanup. If
//! the test fails or is killed, the file is missing, and the next test starts a new cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use management_cluster::{ManagementCluster, Options};
use serde_json::json;
use tokio::time::Instant;

use crate::{client, eventually, with_slow_polling};

/// The file that lists the objects of the new cluster.
const CLEAN: &str = "clean";
/// The kinds of objects through which a test can affect the next one. Services hold the node ports.
const KINDS: &str = "namespaces,services,nodes,persistentvolumes,customresourcedefinitions,apiservices,\
    clusterroles,clusterrolebindings,flowschemas,priorityclasses,storageclasses,ingressclasses,\
    mutatingwebhookconfigurations,validatingwebhookconfigurations,\
    mutatingadmissionpolicies,validatingadmissionpolicies";
/// A Pod that is already terminating can use its whole grace period, which is up to 150 s.
const DELETION_TIMEOUT: Duration = Duration::from_secs(240);
/// The time for the recycler to empty the volumes.
const RECYCLING_TIMEOUT: Duration = Duration::from_secs(30);

/// One test's use of the shared cluster.
pub(super) struct Lease {
    file: PathBuf,
    /// The objects of the new cluster, one per line.
    baseline: String,
}

impl Lease {
    /// Opens the cluster if it is clean and has the right number of nodes. Otherwise replaces it.
    pub(super) async fn acquire(options: Options) -> (ManagementCluster, Self) {
        let file = options.directory.join(CLEAN);
        if let Ok(baseline) = std::fs::read_to_string(&file) {
            std::fs::remove_file(&file).unwrap();
            let cluster = ManagementCluster::open(&options.directory).unwrap();
            if cluster.node_states().len() == usize::from(options.nodes) {
                println!("reusing the shared cluster");
                return (cluster, Self { file, baseline });
            }
        }
        let mut cluster = ManagementCluster::up(options).await.expect("the nodes are Ready");
        cluster.detach();
        let baseline = objects(&cluster, "").await;
        (cluster, Self { file, baseline })
    }

    /// Removes the test's workers and namespaces. Panics if anything else is left.
    pub(super) async fn release(self, cluster: &ManagementCluster) {
        let started = Instant::now();
        let nodes = cluster.node_states();
        assert!(nodes.iter().all(|node| node.running), "a node is dead; use TestNodes::own: {nodes:?}");
        cluster.remove_workers().await.unwrap();
        let baseline: BTreeSet<_> = self.baseline.lines().map(str::trim).collect();
        let client = client(&cluster.kubeconfig()).await;
        for namespace in Api::<Namespace>::all(client.clone()).list(&ListParams::default()).await.unwrap() {
            let name = namespace.name_any();
            if !baseline.contains(format!("Namespace /{name}").as_str()) {
                with_slow_polling(delete_namespace(&client, &name)).await;
            }
        }
        let what = "nothing is left in the shared cluster (delete these objects, or use TestNodes::own)";
        eventually(what, RECYCLING_TIMEOUT, async || {
            // The baseline has no such fields, so any taint or claim counts as a leftover.
            let now = objects(cluster, "{.spec.taints[*].key}{.spec.claimRef.name}").await;
            let left: Vec<_> = now.lines().map(str::trim).filter(|line| !baseline.contains(line)).collect();
            if left.is_empty() { Ok(()) } else { Err(left.join(", ")) }
        })
        .await;
        base_fs::write_private(&self.file, self.baseline.as_bytes()).unwrap();
        println!("cleaned the shared cluster in {:.1?}", started.elapsed());
    }
}

/// Returns a line `KIND NAMESPACE/NAME FIELDS` for each object of the [`KINDS`].
async fn objects(cluster: &ManagementCluster, fields: &str) -> String {
    let name = "--output=jsonpath={range .items[*]}{.kind} {.metadata.namespace}/{.metadata.name} ";
    let output = [name, fields, r#"{"\n"}{end}"#].concat();
    cluster.kubectl(["get", KINDS, "--all-namespaces", &output]).await.unwrap().output
}

/// Deletes a namespace, if it exists. Skips the graceful shutdown, in which etcd's members would wait for
/// each other.
pub async fn delete_namespace(client: &kube::Client, name: &str) {
    let namespaces = Api::<Namespace>::all(client.clone());
    let pods = Api::<Pod>::namespaced(client.clone(), name);
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), name);
    // With a grace period of 0, a Pod would disappear before its containers exit.
    let (promptly, all) = (DeleteParams::default().grace_period(1), ListParams::default());

    let started = Instant::now();
    eventually(&format!("the namespace {name} is deleted"), DELETION_TIMEOUT, async || {
        let Some(namespace) = namespaces.get_opt(name).await? else { return anyhow::Ok(()) };
        if namespace.metadata.deletion_timestamp.is_none() {
            namespaces.delete(name, &DeleteParams::default()).await?;
        }

        pods.delete_collection(&promptly, &all).await?;
        claims.delete_collection(&DeleteParams::default(), &all).await?;

        // After the namespace controller has found a Pod, it waits for half of the Pod's normal grace
        // period, or for a change of the namespace.
        if namespace.status.as_ref().is_some_and(|status| status.conditions.is_some()) {
            let waited = format!("{:?}", started.elapsed());
            let change = json!({"metadata": {"annotations": {"pilothouse.test/waited": waited}}});
            namespaces.patch(name, &PatchParams::default(), &Patch::Merge(change)).await?;
        }
        anyhow::bail!("{:?}", namespace.status)
    })
    .await;
}
