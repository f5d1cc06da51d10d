//! Injects the faults of the soak test, and checks what each of them must leave intact.

use anyhow::{Context as _, Error, Result, ensure};
use base_names::Component;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Api, Patch, PatchParams};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::json;
use test_harness::explorer::soak_faults;
use test_harness::hosted::{WORKER_TIMEOUT, Workers, kill_whole_container, node_of};
use test_harness::{Fault, Plane as _, Role, Target, client, eventually};
use tokio::time::{Duration, sleep};

/// How long the large requests exist after the last one was created.
const CSR_LIFETIME: Duration = Duration::from_secs(30);
/// The node that dies. The load and the single replicas run on node 1.
const VICTIM_NODE: u8 = 3;
/// Longer than the 50 s after which Kubernetes declares a node dead.
const WORKER_OUTAGE: Duration = Duration::from_secs(95);

/// A fault of the control plane, or one of two checks that need workers.
#[derive(Debug, Clone)]
pub(super) enum Trial {
    Fault(Fault),
    /// Loss of all packets between the workers and the API.
    WorkersCutOff,
    /// 100 pending certificate signing requests of 250 kB each.
    LargeCsrs,
}

impl Trial {
    /// Returns endless rounds, each with every kind of trial.
    pub(super) fn all(seed: u64) -> impl Iterator<Item = Self> {
        let round = |faults: Vec<Fault>| {
            faults.into_iter().map(Self::Fault).chain([Self::WorkersCutOff, Self::LargeCsrs])
        };
        soak_faults(seed).flat_map(round)
    }

    /// Returns the name of the trial's row in the results.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Fault(Fault::Kill(victims)) if victims[0].1 == Role::Child => "ChildKilled",
            Self::Fault(Fault::Kill(_)) => "ContainerKilled",
            Self::Fault(Fault::Freeze { .. }) => "ChildFrozen",
            Self::Fault(Fault::Isolate { .. }) => "LeaderPartitioned",
            Self::Fault(_) => "NodeDead",
            Self::WorkersCutOff => "WorkersCutOff",
            Self::LargeCsrs => "LargeCsrs",
        }
    }
}

/// Returns when the fault is over.
pub(super) async fn apply(workers: &Workers<'_>, trial: &Trial) -> Result<()> {
    let plane = &workers.plane;
    match trial {
        Trial::Fault(Fault::Kill(victims))
            if let [(Target::Replica(component, _), Role::Supervisor)] = victims[..] =>
        {
            // Always the same replica, so that a leak has time to show in another one.
            let pod = plane
                .pods_of(component)
                .await
                .into_iter()
                .max_by_key(|pod| (node_of(pod) == VICTIM_NODE, pod.restarts));
            kill_whole_container(plane, &pod.context("the component has no Pod")?);
        }
        Trial::Fault(fault) => plane.inject(fault).await,
        Trial::WorkersCutOff => {
            for worker in &workers.machines {
                worker.cut_off_from_api().await?;
            }

            sleep(WORKER_OUTAGE).await;
            for worker in &workers.machines {
                worker.reconnect_to_api().await?;
            }

            // The cut is in the workers' network, so Kubernetes has marked them as unready.
            workers.until(&["wait", "nodes", "--all", "--for=condition=Ready", "--timeout=5s"]).await;
        }
        Trial::LargeCsrs => {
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
