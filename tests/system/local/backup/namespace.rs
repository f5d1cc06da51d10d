//! `pilothouse restore --only-namespace` on one machine, with real controllers and a real CRD.

use std::time::Duration;

use pki_certificates::RotationTarget::Encryption;
use serde_json::{Value, json};
use test_harness::{
    Backups, LocalPlane, Plane as _, SMALLEST, Writer, client, create_secret, eventually, has_secret,
};

use crate::local::backup::in_place::Interrupted;
use crate::local::backup::{TIMEOUT, start};
use crate::local::input::settings::{kubectl, try_kubectl};

const SHOP: &str = "--only-namespace=shop";
/// More than several transactions hold.
const CONFIG_MAPS: usize = 600;
/// Selects all that [`create_shop`] creates, and the `ReplicaSet`.
const OBJECTS: &str = "-n shop get deploy,rs,sts,pvc,svc,secrets,widgets,configmaps --selector=app \
                       --no-headers --output=custom-columns=:kind,:metadata.name,:metadata.uid,:spec.clusterIP";

async fn apply(plane: &LocalPlane, objects: &[Value]) {
    let file = plane.state_directory().join("objects.json");
    std::fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string()).unwrap();
    kubectl(plane, &format!("apply --server-side --filename={}", file.display())).await;
}

fn object(api_version: &str, kind: &str, name: &str, mut fields: Value) -> Value {
    fields["apiVersion"] = json!(api_version);
    fields["kind"] = json!(kind);
    fields["metadata"] = json!({"name": name, "namespace": "shop", "labels": {"app": name}});
    fields
}

fn widgets(version: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": version, "served": true, "storage": true, "schema": schema}],
        },
    })
}

fn service(name: &str, node_port: u16) -> Value {
    object(
        "v1",
        "Service",
        name,
        json!({"spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": node_port}]}}),
    )
}

fn workload(name: &str) -> Value {
    let labels = json!({"app": name});
    let pod =
        json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": name, "image": name}]}});
    json!({"spec": {"selector": {"matchLabels": labels}, "template": pod}})
}

/// Creates the namespace `shop`, and returns the flag for that state.
async fn create_shop(plane: &LocalPlane, backups: &Backups, config_maps: usize) -> String {
    plane.until_backup("the first base", |backup| backup.latest_revision.is_some()).await;
    kubectl(plane, "create namespace shop").await;
    let storage = json!({"storage": "1Gi"});
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"},
        "spec": {"capacity": storage, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/data"}},
    });
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": storage}});
    let mut database = object("apps/v1", "StatefulSet", "db", workload("db"));
    database["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
    let web = object("apps/v1", "Deployment", "web", workload("web"));
    apply(plane, &[widgets("v1"), volume, database, web, service("web", 30_080), service("admin", 30_081)])
        .await;
    apply(plane, &[object("example.com/v1", "Widget", "blue", json!({}))]).await;

    let uid = kubectl(plane, "-n shop get widget blue --output=jsonpath={.metadata.uid}").await;
    let mut maps = Vec::new();
    for number in 0..config_maps {
        let mut map = object(
            "v1",
            "ConfigMap",
            &format!("map-{number}"),
            json!({"data": {"number": number.to_string()}}),
        );
        map["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "example.com/v1", "kind": "Widget", "name": "blue", "uid": uid}]);
        maps.push(map);
    }
    apply(plane, &maps).await;
    until_running(plane).await;

    let admin = client(&plane.kubeconfig()).await;
    create_secret(&admin, "shop", "password").await;
    kubectl(plane, "-n shop label secret password app=db").await;
    let revision = create_secret(&admin, "default", "deleted-later").await;
    backups.until_stored(revision).await;
    format!("--revision={revision}")
}

/// Waits until the controllers have bound the volume and created the Pods, which have no node here.
async fn until_running(plane: &LocalPlane) {
    kubectl(plane, "-n shop wait pvc/data-db-0 pv/disk --for=jsonpath={.status.phase}=Bound").await;
    eventually("both Pods exist", TIMEOUT, async || {
        let pods = kubectl(plane, "-n shop get pods --output=name").await;
        if pods.lines().count() == 2 { Ok(()) } else { Err(pods) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_namespace_comes_back_with_its_uids_while_others_write() {
    let backups = Backups::in_directory();
    let retention = "--set=certificateAuthority.rotation.encryptionKeyRetention=0s";
    let plane = start(&backups, &[&SMALLEST[..], &[retention]].concat()).await;
    let target = create_shop(&plane, &backups, CONFIG_MAPS).await;
    let before = kubectl(&plane, OBJECTS).await;
    kubectl(&plane, "delete namespace/shop secret/deleted-later").await;
    plane.start_rotation("encryption-key").await.unwrap();
    plane
        .until_rotation(Encryption, 2 * TIMEOUT, |rotation| rotation.key == 2 && !rotation.in_progress)
        .await;
    let admin = client(&plane.kubeconfig()).await;
    let writer = Writer::start(admin.clone(), "default", Duration::from_millis(50));

    let preview = backups.restore_in_place(&plane, &[SHOP, &target]).await.unwrap();
    assert!(preview.contains("     1     0     0       0  widgets.example.com"), "{preview}");
    assert!(preview.contains("     0     0     2       0  pods"), "{preview}");
    assert!(try_kubectl(&plane, "get namespace shop").unwrap_err().contains("NotFound"));

    drop(Interrupted::with("Creating the missing", &plane, &backups, &[SHOP, &target]));
    backups.restore_in_place(&plane, &[SHOP, &target, "--yes"]).await.unwrap();
    until_running(&plane).await;
    assert_eq!(kubectl(&plane, OBJECTS).await, before);
    assert!(
        has_secret(&admin, "shop", "password").await && !has_secret(&admin, "default", "deleted-later").await
    );

    let address = kubectl(&plane, "-n shop get service web --output=jsonpath={.spec.clusterIP}").await;
    for taken in [
        "nodeport other --tcp=80 --node-port=30080",
        &format!("clusterip other --tcp=80 --clusterip={address}"),
    ] {
        let error = try_kubectl(&plane, &format!("create service {taken}")).unwrap_err();
        assert!(error.contains("already allocated"), "{error}");
    }

    // The garbage collector must keep what a restored owner owns, until that owner is deleted again.
    kubectl(&plane, "-n shop delete pods --all").await;
    until_running(&plane).await;
    let again = backups.restore_in_place(&plane, &[SHOP, &target, "--yes"]).await.unwrap();
    assert!(again.contains("Objects created: 0."), "{again}");
    assert_eq!(kubectl(&plane, OBJECTS).await, before);
    kubectl(&plane, "-n shop delete widget blue").await;
    kubectl(&plane, "-n shop wait configmap/map-0 --for=delete").await;

    assert_eq!(writer.stop_and_check().await.failed, [].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_come_back_is_named_and_what_exists_stays() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &SMALLEST).await;
    let target = create_shop(&plane, &backups, 1).await;
    let address = kubectl(&plane, "-n shop get service admin --output=jsonpath={.spec.clusterIP}").await;
    let rejects = async |flags: &[&str], cause: &str| {
        let error = backups.restore_in_place(&plane, &[flags, &["--yes"]].concat()).await.unwrap_err();
        assert!(error.contains(cause), "{error}");
    };
    rejects(&[SHOP], "--time").await;
    rejects(&["--only-namespace=shop/", &target], "the name of one namespace").await;
    rejects(&["--only-namespace=sho", &target], "has no namespace sho;").await;

    kubectl(
        &plane,
        r#"-n shop patch secret password --patch={"metadata":{"finalizers":["example.com/hold"]}}"#,
    )
    .await;
    kubectl(&plane, "delete namespace shop --wait=false").await;
    rejects(&[SHOP, &target], "still terminating").await;
    kubectl(&plane, r#"-n shop patch secret password --patch={"metadata":{"finalizers":null}}"#).await;
    kubectl(&plane, "wait namespace/shop --for=delete").await;

    kubectl(&plane, "delete pv/disk crd/widgets.example.com").await;
    apply(&plane, &[widgets("v2")]).await;
    kubectl(&plane, "create service nodeport port --tcp=80 --node-port=30080").await;
    kubectl(&plane, &format!("create service clusterip address --tcp=80 --clusterip={address}")).await;
    kubectl(&plane, "create namespace shop").await;
    kubectl(&plane, "-n shop create secret generic password --from-literal=key=new").await;

    let preview = backups.restore_in_place(&plane, &[SHOP, &target]).await.unwrap();
    for line in [
        "stay as they are:\n  secrets/password\n",
        "services/web: the node port 30080 is in use again",
        &format!("services/admin: the cluster IP {address} is in use again"),
        "persistentvolumeclaims/data-db-0: the PersistentVolume disk is deleted",
        "widgets.example.com/blue: the CustomResourceDefinition widgets.example.com no longer stores the version v1",
        "configmaps/map-0: the owner Widget/blue is missing",
        "statefulsets/db: it would start with an empty volume in place of the claim data-db-0",
    ] {
        assert!(preview.contains(line), "{line} is missing in {preview}");
    }

    rejects(&[SHOP, &target], "5 of the objects in shop cannot come back").await;
    assert_eq!(kubectl(&plane, "-n shop get secret password --output=jsonpath={.data.key}").await, "bmV3");
    assert_eq!(
        kubectl(&plane, "-n shop get deployments,statefulsets,services --output=name").await,
        "deployment.apps/web"
    );
    assert!(!kubectl(&plane, "get --raw=/apis/example.com/v2/widgets").await.contains("blue"));

    kubectl(&plane, "delete services port address").await;
    rejects(&[SHOP, &target], "3 of the objects in shop cannot come back").await;
    kubectl(&plane, "-n shop get service/web service/admin").await;
}
