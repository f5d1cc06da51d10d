//! Injects the faults of the soak suite, and checks what each of them must leave intact.

use anyhow::{Context as _, Error, Result, ensure};
use base_names::Component;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Api, Patch, PatchParams};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::json;
use test_harness::hosted::fault_plan::{Fault, SoakFault};
use test_harness::hosted::{Load, WORKER_TIMEOUT, Workers, inject, kill_whole_container, node_of};
use test_harness::{client, eventually};
use tokio::time::{Duration, sleep};

/// How long the large requests exist after the last one was created.
const CSR_LIFETIME: Duration = Duration::from_secs(30);
/// The node that dies. The load and the single replicas run on node 1.
const VICTIM_NODE: u8 = 3;

/// Returns when the fault is over.
pub(super) async fn apply(workers: &Workers<'_>, load: &Load, fault: SoakFault) -> Result<()> {
    let (plane, tenant) = (&workers.plane, workers.tenant);
    match fault {
        SoakFault::Survivable(fault) => inject(plane, tenant, load, fault).await,
        SoakFault::NodeDead(duration) => {
            inject(plane, tenant, load, Fault::NodeDead(VICTIM_NODE, duration)).await;
        }
        SoakFault::ContainerKilled(component) => {
            // Always the same replica, so that a leak has time to show in another one.
            let pod = plane
                .pods_of(component)
                .await
                .into_iter()
                .max_by_key(|pod| (node_of(pod) == VICTIM_NODE, pod.restarts));
            kill_whole_container(plane, &pod.context("the component has no Pod")?);
        }
        SoakFault::WorkersCutOff(duration) => {
            for worker in &workers.machines {
                worker.cut_off_from_api().await?;
            }
            sleep(duration).await;
            let taints = workers.until(&["get", "nodes", "--output=jsonpath={..taints}"]).await;
            for worker in &workers.machines {
                worker.reconnect_to_api().await?;
            }
            ensure!(taints.trim().is_empty(), "the workers were tainted: {taints}");
        }
        SoakFault::LargeCsrs => {
            let restarts =
                async || plane.pods_of(Component::ClusterBootstrap).await.pop().map(|it| it.restarts);
            let before = restarts().await;
            create_large_csrs(workers).await?;
            sleep(CSR_LIFETIME).await;
            let delete = ["delete", "csr", "--selector=soak", "--wait=false"];
            workers.kubectl(&delete).await.map_err(Error::msg)?;
            ensure!(restarts().await == before, "cluster-bootstrap was restarted");
        }
    }
    Ok(())
}

async fn create_large_csrs(workers: &Workers<'_>) -> Result<()> {
    let mut parameters = CertificateParams::new(["absent".to_owned()])?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    parameters.distinguished_name.push(DnType::CommonName, "system:node:absent");
    let mut request = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"labels": {"soak": ""}, "annotations": {"padding": "x".repeat(250_000)}},
        "spec": {
            "request": ByteString(parameters.serialize_request(&KeyPair::generate()?)?.pem()?.into()),
            "signerName": "kubernetes.io/kubelet-serving", "usages": ["digital signature", "server auth"],
        },
    });
    let requests = Api::<CertificateSigningRequest>::all(client(&workers.kubeconfig()).await);
    for name in (0..100).map(|number| format!("large-{number}")) {
        request["metadata"]["name"] = json!(name);
        let create =
            async || requests.patch(&name, &PatchParams::apply("soak"), &Patch::Apply(&request)).await;
        eventually("the request is created", WORKER_TIMEOUT, create).await;
    }
    Ok(())
}
