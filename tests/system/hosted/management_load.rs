//! Counts the requests and watches of an idle control plane on the management API server's metrics.
//!
//! `apiserver_request_total` does not name the client. So the test creates a `FlowSchema` for each
//! verb and resource that matches only the release's ServiceAccounts, and reads their counters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::flowcontrol::v1::FlowSchema;
use kube::api::{Api, PostParams};
use management_cluster::ManagementCluster;
use serde_json::{Value, json};
use test_harness::eventually;
use test_harness::hosted::{HostedPlane, Release, Tenant, TestNodes, api_server_metrics, with_release_on};
use tokio::time::Instant;

const MAX_REQUESTS_PER_SECOND: f64 = 0.3;
const MAX_WATCHES: i64 = 16;
const HA_PODS: usize = 14;
const TIMEOUT: Duration = Duration::from_secs(240);
const SCHEMA_PREFIX: &str = "release-";
const RESOURCES: [&str; 8] = [
    "configmaps",
    "endpointslices",
    "leases",
    "pods",
    "secrets",
    "serviceaccounts",
    "services",
    "statefulsets",
];

/// A number for each verb and resource.
type Counts = BTreeMap<String, i64>;

/// The window is too short for the renewal of watches and for resyncs. It finds polling loops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_control_plane_stays_within_its_budget() {
    check_budget("load", &[], Duration::from_secs(120), async |_| ()).await;
}

/// The window covers every periodic request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 16 minutes"]
async fn a_waiting_rotation_stays_within_the_budget() {
    let rotation = [
        "--set=certificateAuthority.rotation.serviceAccountKey=2",
        "--set=certificateAuthority.rotation.serviceAccountKeyNotice=48h",
    ];
    check_budget("rotation-load", &rotation, Duration::from_secs(720), until_only_a_timer_runs).await;
}

async fn until_only_a_timer_runs(plane: &HostedPlane<'_>) {
    eventually("the rotation waits for external verifiers", TIMEOUT, async || {
        for pod in plane.pods_of(Component::CertificateAuthority).await {
            let rotations = plane.document(&pod).await?.rotations;
            let mut awaited = rotations.iter().filter_map(|rotation| rotation.waiting_for.as_ref());
            if !awaited.any(|text| text.starts_with("external verifiers")) {
                return Err(format!("{rotations:?}"));
            }
        }
        Ok(())
    })
    .await;
    plane.until_healthy(TIMEOUT).await;
}

async fn check_budget(
    name: &str,
    values: &[&str],
    window: Duration,
    prepare: impl AsyncFnOnce(&HostedPlane<'_>),
) {
    let nodes = TestNodes::own(name, |_| ()).await;
    let watches_of_host = open_watches(&metrics(&nodes.cluster).await);
    let high_availability = Release::values_file("values-ha.yaml");
    let values = [&[high_availability.as_str()], values].concat();
    with_release_on(nodes, &values, HA_PODS, async |plane, tenant| {
        create_flow_schemas(tenant).await;
        prepare(plane).await;
        let record = plane.release.objects().version_record();
        eventually("the version is recorded", TIMEOUT, async || {
            tenant.objects::<ConfigMap>().get(&record).await
        })
        .await;
        let mut others = watches_of_host;
        // Each kubelet watches kube-root-ca.crt of the namespace.
        let used: BTreeSet<_> = plane.release.pods().await.into_iter().filter_map(|pod| pod.node).collect();
        *others.entry("configmaps".to_owned()).or_default() += i64::try_from(used.len()).unwrap();
        let watches = async || {
            let watches = difference(open_watches(&metrics(plane.cluster).await), &others);
            if watches.values().sum::<i64>() <= MAX_WATCHES { Ok(watches) } else { Err(watches) }
        };
        // A supervisor watches the trust bundles during its first seconds.
        eventually("the release has few enough watches", Duration::from_secs(90), &watches).await;

        let (before, began) = (dispatched(&metrics(plane.cluster).await), Instant::now());
        // A fixed sleep, because the test measures a rate.
        tokio::time::sleep(window).await;
        let requests = difference(dispatched(&metrics(plane.cluster).await), &before);
        let total = u32::try_from(requests.values().sum::<i64>()).unwrap();
        let rate = f64::from(total) / began.elapsed().as_secs_f64();
        let watches = watches().await;
        println!("{rate:.3} requests/s in {window:?}: {requests:?}\nwatches: {watches:?}");
        assert!(requests.contains_key("get-secrets"), "the FlowSchemas do not match: {requests:?}");
        assert!(rate <= MAX_REQUESTS_PER_SECOND, "{rate:.3} requests/s: {requests:?}");
        let watches = watches.expect("the release has few enough watches");
        assert_eq!(watches.get("statefulsets"), Some(&1), "only etcd's leader watches: {watches:?}");
    })
    .await;
}

async fn create_flow_schemas(tenant: &Tenant) {
    let schemas: Api<FlowSchema> = Api::all(tenant.administrator().clone());
    let create = async |name: &str, precedence: u32, mut rule: Value| {
        let accounts = json!({"namespace": tenant.namespace(), "name": "*"});
        rule["subjects"] = json!([{"kind": "ServiceAccount", "serviceAccount": accounts}]);
        let schema = json!({
            "metadata": {"name": format!("{SCHEMA_PREFIX}{name}")},
            "spec": {
                // The level of the built-in FlowSchema for ServiceAccounts, whose precedence is 9000.
                "priorityLevelConfiguration": {"name": "workload-low"},
                "matchingPrecedence": precedence,
                "rules": [rule],
            },
        });
        schemas.create(&PostParams::default(), &serde_json::from_value(schema).unwrap()).await.unwrap();
    };

    let rule = |verb: &str, resource: &str| {
        json!({"resourceRules": [{
            "verbs": [verb], "apiGroups": ["*"], "resources": [resource], "namespaces": ["*"], "clusterScope": true,
        }]})
    };

    for resource in RESOURCES {
        for verb in ["get", "list", "watch"] {
            create(&format!("{verb}-{resource}"), 8000, rule(verb, resource)).await;
        }
        create(&format!("write-{resource}"), 8001, rule("*", resource)).await;
    }
    create("other-resources", 8002, rule("*", "*")).await;
    create("other-urls", 8002, json!({"nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}]}))
        .await;
}

async fn metrics(cluster: &ManagementCluster) -> String {
    api_server_metrics(&test_harness::client(&cluster.kubeconfig()).await).await
}

/// The release's requests so far, including the requests that start a watch.
fn dispatched(metrics: &str) -> Counts {
    sum_by(metrics, "apiserver_flowcontrol_dispatched_requests_total", |labels| {
        label(labels, "flow_schema")?.strip_prefix(SCHEMA_PREFIX)
    })
}

/// The watches of all clients within one namespace or on one object. The management cluster's
/// controllers watch whole resources.
fn open_watches(metrics: &str) -> Counts {
    sum_by(metrics, "apiserver_longrunning_requests", |labels| {
        let counts = label(labels, "verb")? == "WATCH" && label(labels, "scope")? != "cluster";
        label(labels, "resource").filter(|resource| counts && RESOURCES.contains(resource))
    })
}

/// Adds up the series of the metric `name` for which `key` returns the same text.
fn sum_by(metrics: &str, name: &str, key: impl Fn(&str) -> Option<&str>) -> Counts {
    let mut counts = Counts::new();
    for line in metrics.lines() {
        let series = line.strip_prefix(name).and_then(|rest| rest.strip_prefix('{')?.split_once("} "));
        if let Some((key, value)) = series.and_then(|(labels, value)| Some((key(labels)?, value))) {
            *counts.entry(key.to_owned()).or_default() += value.parse::<i64>().unwrap();
        }
    }
    counts
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split(',').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.trim_matches('"')))
}

/// Subtracts `before`, and keeps the keys whose number has grown.
fn difference(mut now: Counts, before: &Counts) -> Counts {
    now.retain(|key, count| {
        *count -= before.get(key).copied().unwrap_or_default();
        *count > 0
    });
    now
}
