//! Starts a control plane with the starting configuration of a plan, and runs the plan on it.

use std::path::PathBuf;

use management_cluster::{ComponentVersions, HUB_ADDRESS};
use serde_json::json;
use tokio::time::Instant;

use super::plan::{Event, Plan};
use super::run::{Backup, Outcome, run};
use crate::change::set_flags;
use crate::hosted::{Helm, HostedApi, HostedPlane, Release, Tenant, TestNodes, chart, helm_binary};
use crate::{
    Address, Backups, Change, Fault, LocalPlane, Minio, Place, SETTLE_TIMEOUT, START_TIMEOUT, Values,
    in_own_namespaces, older_components, values, with_slow_polling,
};

/// The size in bytes of a node's sparse volume disk, which faults can fill or throttle. It holds four
/// 1 GiB volumes.
const DISK: u64 = 4 << 30;

/// The settings of a run that are not part of its plan.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// No step begins after this time.
    pub deadline: Option<Instant>,
    /// For Pods, a directory with the `chart` and the `images` of another build.
    pub build: Option<PathBuf>,
}

/// Runs a plan. It needs root. Panics if the plan cannot run in `place`, or if the control plane does
/// not start.
#[must_use]
pub fn explore(plan: &Plan, place: Place, options: &Options) -> Outcome {
    plan.check_place(place).unwrap();
    // Printed first, so that the plan can be replayed after any failure.
    println!("{}", plan.text());
    net::tls::install_provider();
    match place {
        Place::Local => in_own_namespaces(async || Box::pin(on_one_machine(plan, options)).await),
        Place::Hosted => {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
            runtime.unwrap().block_on(with_slow_polling(Box::pin(in_pods(plan, options))))
        }
    }
}

/// Short overlaps suffice, because all clients here reload their kubeconfig.
fn short_rotations() -> Values {
    values(json!({
        "certificateAuthority.rotation.certificateAuthorityOverlap": "5s",
        "certificateAuthority.rotation.serviceAccountKeyOverlap": "5s",
    }))
}

/// On one machine, certificates are renewed constantly, to expose bugs in a renewal.
fn short_lifetimes(plan: &Plan) -> Values {
    let mut profiles = vec!["etcd-server", "etcd-peer", "etcd-member-client"];
    // Each renewal replaces a frozen API server, so the replicas might never all be asleep.
    if !plan.sets("hibernation.freezeFor") {
        profiles.extend(["apiserver-serving", "apiserver-etcd-client", "apiserver-front-proxy-client"]);
    }
    let lifetime = |profile| (format!("certificateAuthority.lifetimes.{profile}"), json!("40s"));
    profiles.into_iter().map(lifetime).collect()
}

async fn on_one_machine(plan: &Plan, options: &Options) -> Outcome {
    let mut all = short_rotations();
    all.extend(short_lifetimes(plan));
    let backup = plan.backup.then(|| {
        let store = Backups::in_directory();
        all.extend(values(json!({"backup.url": store.url, "backup.recipients": [store.recipient()]})));
        let restore_values =
            values(json!({"restore.url": store.url, "restore.identityFile": store.identity_file()}));
        Backup { store, restore_values }
    });
    all.extend(plan.values.clone());
    let mut plane = LocalPlane::planned(&[]);
    if plan.events().any(|event| matches!(event, Event::Fault(Fault::ClockAhead { .. }))) {
        plane.use_fake_clock();
    }
    plane.start_with_values(&all);
    plane.until_ready(START_TIMEOUT).await;
    with_slow_polling(run(&plane, backup.as_ref(), plan, options.deadline)).await
}

async fn nodes_for(plan: &Plan, options: &Options, older: Option<PathBuf>) -> TestNodes {
    let count = node_count(plan);
    let stays_in_namespace = plan.events().all(|event| match event {
        Event::Fault(fault) => matches!(fault, Fault::FillDatabase),
        Event::Change(change) => !matches!(change, Change::Drain),
    });
    if stays_in_namespace && older.is_none() && options.build.is_none() {
        return TestNodes::shared(count).await;
    }
    TestNodes::own(&format!("explore-{}", std::process::id() % 1_000), |nodes| {
        (nodes.nodes, nodes.volume_disk) = (count, Some(DISK));
        nodes.extra_components.extend(older);
        if let Some(build) = &options.build {
            nodes.images = management_cluster::archives_in(&build.join("images")).unwrap();
        }
    })
    .await
}

/// With one etcd member, more nodes would only cost CPU time.
fn node_count(plan: &Plan) -> u8 {
    if plan.values.get("etcd.replicas") == Some(&json!(1)) { 1 } else { 3 }
}

async fn in_pods(plan: &Plan, options: &Options) -> Outcome {
    let mut all = short_rotations();
    all.extend(values(json!({
        "etcd.storage.size": "1Gi",
        "etcd.quota": "512Mi",
        "etcd.updateSettleTime": "8s",
        "apiServer.shutdown.delay": "3s",
        "apiServer.shutdown.watchGracePeriod": "5s",
        "konnectivity.replicas": 1,
    })));
    let older = plan.older_versions.then(|| older_components().pop().expect("an older version"));
    if let Some(directory) = &older {
        let versions = ComponentVersions::of(directory).await.unwrap();
        all.extend(values(json!({"kubernetesVersion": versions.kubernetes, "etcd.version": versions.etcd})));
    }
    if node_count(plan) == 1 {
        all.extend(values(json!({"etcd.pod.spreadOverNodes": "None"})));
    }
    let nodes = nodes_for(plan, options, older).await;
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await;

    let mut server = None;
    let mut backup = None;
    if plan.backup {
        let network = nodes.cluster.outside_network().unwrap();
        let minio = Minio::start_in(&network, HUB_ADDRESS).await;
        let endpoint = Address { network: Some(network), socket: minio.address() }.reach().unwrap();
        let url = minio.url("demo");
        let store = Backups::at(url.replace(&minio.address().to_string(), &endpoint.socket.to_string()));
        for (name, source) in [("store", store.credentials()), ("identity", store.identity_file())] {
            let files = format!("--from-file={}", source.display());
            tenant.kubectl(&["create", "secret", "generic", name, &files]).await.unwrap();
        }
        all.extend(values(json!({
            "backup.url": url, "backup.recipients": [store.recipient()], "backup.credentialsSecret": "store",
        })));
        let restore_values = values(json!({
            "restore.url": url, "restore.identitySecret": "identity", "restore.credentialsSecret": "store",
        }));
        backup = Some(Backup { store, restore_values });
        server = Some((minio, endpoint));
    }

    all.extend(plan.values.clone());
    let (helm, flags) = (Helm::new(helm_binary(), tenant.kubeconfig()), set_flags(&all));
    let chart = options.build.as_ref().map_or_else(chart, |build| build.join("chart"));
    let release = Release::new(&tenant, &helm, "demo", &flags.iter().map(String::as_str).collect::<Vec<_>>())
        .from_chart(chart);
    release.install().await;
    let hosted = HostedApi::new(&nodes.cluster, &tenant, &release, SETTLE_TIMEOUT).await;
    // The number of Pods changes with the values, so the explorer uses `pilothouse wait` instead.
    let plane = HostedPlane { cluster: &nodes.cluster, release: &release, hosted: &hosted, pods: 0 };
    let outcome = run(&plane, backup.as_ref(), plan, options.deadline).await;
    drop(server);
    if outcome.violations.is_empty() {
        nodes.finish().await;
    }
    outcome
}
