//! Scrapes every target of the release's `PodMonitor`, with the documented client certificate.

use std::collections::BTreeMap;
use std::time::Duration;

use hosted_tests::{HostedApi, NetworkNamespace, Release, Tenant};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, PostParams};
use management_cluster::ManagementCluster;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};
use test_harness::eventually;

use super::pod_monitor::targets;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The value of `etcd.metricsPort`.
const ETCD_METRICS: u16 = 2382;
/// The Secret with the client certificate.
const CREDENTIALS: &str = "demo-prometheus";

pub(crate) fn values() -> Value {
    json!({
        "etcd": {"metricsPort": ETCD_METRICS},
        "podMonitor": {"enabled": true, "interval": "15s", "clientCertificateSecret": CREDENTIALS},
    })
}

/// Installs the `PodMonitor` CRD, and permits namespace admins to use it.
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
    eventually("the tenant may create a PodMonitor", TIMEOUT, async || {
        tenant.kubectl(&["auth", "can-i", "create", "podmonitors.monitoring.coreos.com"]).await?;
        tenant.kubectl(&["get", "podmonitors.monitoring.coreos.com"]).await
    })
    .await;
}

pub(crate) async fn scrapes_everything(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    release: &Release<'_>,
    hosted: &HostedApi<'_>,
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

    let network = NetworkNamespace::enter(cluster, 3);
    for target in &targets {
        let is_it = |row: &&Row| (row.0, row.1) == (target.component.as_str(), target.port.as_str());
        let sample = EXPECTED.iter().find(is_it).expect("all targets are expected").3;
        eventually(&format!("{target:?} exports {sample}"), TIMEOUT, async || {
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

/// The component, the port, the number of targets, and the prefix of an expected metric line.
type Row = (&'static str, &'static str, usize, &'static str);
const EXPECTED: [Row; 10] = [
    ("etcd", "health", 3, SUPERVISOR_READY),
    ("kube-apiserver", "health", 2, SUPERVISOR_READY),
    ("kube-controller-manager", "health", 2, SUPERVISOR_READY),
    ("kube-scheduler", "health", 2, SUPERVISOR_READY),
    ("certificate-authority", "health", 2, SUPERVISOR_READY),
    ("cluster-bootstrap", "health", 1, SUPERVISOR_READY),
    ("etcd", "metrics", 3, "etcd_server_has_leader 1"),
    ("kube-apiserver", "https", 2, "apiserver_request_total{"),
    ("kube-controller-manager", "https", 2, "leader_election_master_status{"),
    ("kube-scheduler", "https", 2, "leader_election_master_status{"),
];
const SUPERVISOR_READY: &str = "pilothouse_supervisor_ready 1";

/// Creates and stores a client certificate that may read `/metrics`, as the chart's README
/// describes.
async fn credentials(tenant: &Tenant, hosted: &HostedApi<'_>) {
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
    let certificate = eventually("the certificate is signed", TIMEOUT, async || {
        let line = ["get", "certificatesigningrequest", NAME, "--output=json"];
        let mut request: Value = serde_json::from_str(&hosted.kubectl(1, &line).await?).unwrap();
        let signed = serde_json::from_value::<ByteString>(request["status"]["certificate"].take());
        // A missing certificate deserializes as an empty byte string.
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
