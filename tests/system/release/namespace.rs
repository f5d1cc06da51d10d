//! One command brings back a namespace with its application, while the other namespaces notice nothing.

use std::time::Duration;

use management_cluster::AGNHOST_IMAGE;
use serde_json::{Value, json};
use test_harness::hosted::Workers;
use test_harness::{Backups, Writer, client};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::backup::until_stored;

const SHOP: &str = "--namespace=store";
const UIDS: &str = "--output=jsonpath={.items[*].metadata.uid}";
const KINDS: &str = "deployments,statefulsets,pvc,services,secrets,widgets";

pub(super) async fn restore(workers: &Workers<'_>, backups: &Backups) {
    workers.until(&["create", "namespace", "store"]).await;
    workers
        .apply(&cluster_objects(
            &workers.until(&["get", "nodes", "--output=jsonpath={.items[0].metadata.name}"]).await,
        ))
        .await;
    workers.apply(&application()).await;
    workers.until(&[SHOP, "exec", "db-0", "--", "sh", "-c", "echo paid > /data/orders"]).await;
    check_application(workers).await;
    let uids = workers.until(&[SHOP, "get", KINDS, UIDS]).await;

    until_stored(workers, "with-the-store").await;
    let time = format!("--time={}", OffsetDateTime::now_utc().format(&Rfc3339).unwrap());
    until_stored(workers, "newer-than-the-store").await;
    workers.until(&["delete", "namespace", "store"]).await;

    let writer = Writer::start(client(&workers.kubeconfig()).await, "default", Duration::from_millis(100));
    backups.restore_in_place(&workers.plane, &["--only-namespace=store", &time, "--yes"]).await.unwrap();
    check_application(workers).await;
    assert_eq!(writer.stop_and_check().await.failed, [].into());

    assert_eq!(workers.until(&[SHOP, "get", KINDS, UIDS]).await, uids);
    workers.until(&["get", "secret", "newer-than-the-store"]).await;
    workers.until(&["delete", "namespace/store", "pv/orders", "crd/widgets.example.com"]).await;
}

/// The Deployment reads its Secret, and the database's file through the Service.
async fn check_application(workers: &Workers<'_>) {
    let script = "cat /secret/key && curl --fail --silent --max-time 5 'db:8080/shell?cmd=cat+/data/orders'";
    let output = workers.until(&[SHOP, "exec", "deployment/web", "--", "sh", "-c", script]).await;
    assert!(output.starts_with("password") && output.contains("paid"), "{output}");
}

fn cluster_objects(node: &str) -> [Value; 2] {
    let on_node =
        json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "orders"},
        "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Retain",
            "hostPath": {"path": "/var/lib/orders", "type": "DirectoryOrCreate"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
        },
    });
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });
    [volume, definition]
}

fn application() -> [Value; 5] {
    let mut web = workload("Deployment", "web", "secret");
    web["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "secret", "secret": {"secretName": "password"}}]);
    let mut database = workload("StatefulSet", "db", "data");
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    database["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);

    let service = json!({"selector": {"app": "db"}, "ports": [{"port": 8080}]});
    [
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata("password"), "stringData": {"key": "password"}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata("db"), "spec": service}),
        json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata("blue")}),
        web,
        database,
    ]
}

fn metadata(name: &str) -> Value {
    json!({"name": name, "namespace": "store"})
}

/// Returns a workload that mounts the volume `volume` at `/VOLUME`.
fn workload(kind: &str, name: &str, volume: &str) -> Value {
    let labels = json!({"app": name});
    let mount = json!({"name": volume, "mountPath": format!("/{volume}")});
    let container =
        json!({"name": name, "image": AGNHOST_IMAGE, "args": ["netexec"], "volumeMounts": [mount]});
    let pod = json!({"metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata(name), "spec": {"selector": {"matchLabels": labels}, "template": pod}})
}
