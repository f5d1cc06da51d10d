//! Metrics of a whole release, by its `PodMonitor` and with a client certificate made as the chart's README says.
//! Refuses to know ports and files by itself: the `PodMonitor` tells them.

use std::collections::BTreeMap;
use std::time::Duration;

use hosted_tests::{Hosted, NodeNetwork, Release, Tenant};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, PostParams};
use management_cluster::ManagementCluster;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};
use test_harness::eventually;

use crate::pod_monitor::targets;

const LIMIT: Duration = Duration::from_secs(60);
/// Where members of etcd tell metrics to whoever comes.
const ETCD_METRICS: u16 = 2382;
/// The Secret with the client certificate.
const CREDENTIALS: &str = "demo-prometheus";

pub(crate) fn values() -> Value {
    json!({
        "etcd": {"metricsPort": ETCD_METRICS},
        "podMonitor": {"enabled": true, "interval": "15s", "clientCertificateSecret": CREDENTIALS},
    })
}

/// The kind of the Prometheus operator, and for whoever administers a namespace the right to have some of it.
pub(crate) async fn operator_is_installed(cluster: &ManagementCluster, tenant: &Tenant) {
    let kind = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "podmonitors.monitoring.coreos.com"},
        "spec": {
            "group": "monitoring.coreos.com", "scope": "Namespaced",
            "names": {"kind": "PodMonitor", "plural": "podmonitors"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            }],
        },
    });
    let right = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {
            "name": "podmonitors-of-administrators",
            "labels": {"rbac.authorization.k8s.io/aggregate-to-admin": "true"},
        },
        "rules": [{"apiGroups": ["monitoring.coreos.com"], "resources": ["podmonitors"], "verbs": ["*"]}],
    });
    let file = tempfile::NamedTempFile::with_suffix(".json").unwrap();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [kind, right]});
    std::fs::write(file.path(), list.to_string()).unwrap();
    cluster.kubectl(["apply", "--filename", file.path().to_str().unwrap()]).await.unwrap();
    eventually("the tenant may have a PodMonitor", LIMIT, async || {
        tenant.kubectl(&["auth", "can-i", "create", "podmonitors.monitoring.coreos.com"]).await?;
        tenant.kubectl(&["get", "podmonitors.monitoring.coreos.com"]).await
    })
    .await;
}

pub(crate) async fn scrapes_everything(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    release: &Release<'_>,
    hosted: &Hosted<'_>,
) {
    credentials(tenant, hosted).await;
    let directory = tempfile::tempdir().unwrap();
    let targets = targets(tenant, release, directory.path()).await;
    let mut found: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for target in &targets {
        *found.entry((target.component.as_str(), target.port.as_str())).or_default() += 1;
    }
    let expected = |(component, port, count, _): Row| ((component, port), count);
    assert_eq!(found, BTreeMap::from(EXPECTED.map(expected)));

    let network = NodeNetwork::enter(cluster, 3);
    for target in &targets {
        let is_it = |row: &&Row| (row.0, row.1) == (target.component.as_str(), target.port.as_str());
        let sample = EXPECTED.iter().find(is_it).expect("only what is expected was found").3;
        eventually(&format!("{target:?} tells {sample}"), LIMIT, async || {
            match network.run(target.clone().scrape(true)).await? {
                (200, metrics) if metrics.lines().any(|line| line.starts_with(sample)) => Ok(()),
                (status, metrics) => Err(format!("{status}: {metrics:.500}")),
            }
        })
        .await;
        if target.tls.is_some() {
            let (status, _) = network.run(target.clone().scrape(false)).await.unwrap();
            assert!([401, 403].contains(&status), "without a certificate {target:?} answers {status}");
        }
    }
    println!("{} targets of the PodMonitor were scraped", targets.len());
    tenant.objects::<Secret>().delete(CREDENTIALS, &DeleteParams::default()).await.unwrap();
}

/// Component, port, how many of them, and how a line begins that a scrape of each holds.
type Row = (&'static str, &'static str, usize, &'static str);
const EXPECTED: [Row; 10] = [
    ("etcd", "health", 3, OURS),
    ("kube-apiserver", "health", 2, OURS),
    ("kube-controller-manager", "health", 2, OURS),
    ("kube-scheduler", "health", 2, OURS),
    ("certificate-authority", "health", 2, OURS),
    ("cluster-bootstrap", "health", 1, OURS),
    ("etcd", "metrics", 3, "etcd_server_has_leader 1"),
    ("kube-apiserver", "https", 2, "apiserver_request_total{"),
    ("kube-controller-manager", "https", 2, "leader_election_master_status{"),
    ("kube-scheduler", "https", 2, "leader_election_master_status{"),
];
const OURS: &str = "pilothouse_supervisor_ready 1";

/// A certificate of the hosted cluster that may see `/metrics` there, made and kept as the chart's README says.
async fn credentials(tenant: &Tenant, hosted: &Hosted<'_>) {
    const NAME: &str = "prometheus";
    let key = KeyPair::generate().unwrap();
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, NAME);
    let request = parameters.serialize_request(&key).unwrap().pem().unwrap();
    let request = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": NAME},
        "spec": {
            "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"],
            "request": ByteString(request.into_bytes()),
        },
    });
    hosted.apply(1, &request).await;
    hosted.kubectl(1, &["certificate", "approve", NAME]).await.unwrap();
    let role = ["create", "clusterrole", "metrics", "--verb=get", "--non-resource-url=/metrics"];
    hosted.kubectl(1, &role).await.unwrap();
    let binding = ["create", "clusterrolebinding", NAME, "--clusterrole=metrics", "--user=prometheus"];
    hosted.kubectl(1, &binding).await.unwrap();
    let certificate = eventually("the certificate is signed", LIMIT, async || {
        let line = ["get", "certificatesigningrequest", NAME, "--output=json"];
        let mut request: Value = serde_json::from_str(&hosted.kubectl(1, &line).await?).unwrap();
        let signed = serde_json::from_value::<ByteString>(request["status"]["certificate"].take());
        // No certificate is none of no bytes, to this type.
        signed.ok().filter(|certificate| !certificate.0.is_empty()).ok_or_else(|| request.to_string())
    })
    .await;
    let data = [
        ("tls.crt".to_owned(), certificate),
        ("tls.key".to_owned(), ByteString(key.serialize_pem().into_bytes())),
    ];
    let mut secret = Secret { data: Some(data.into()), ..Secret::default() };
    secret.metadata.name = Some(CREDENTIALS.to_owned());
    tenant.objects::<Secret>().create(&PostParams::default(), &secret).await.unwrap();
}
