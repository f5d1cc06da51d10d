//! Imports a control plane whose certificates and flags kubeadm generated.

use std::time::Duration;

use base_process::{Spawn, capture};
use k8s_openapi::api::core::v1::ConfigMap;
use test_harness::{
    Backups, Credentials, KubeadmControlPlane, LocalPlane, SMALLEST, binary, client, create_secret,
    create_token, eventually, has_secret, older_components, stored_objects,
};

/// kubeadm's defaults.
const SUBNET: &str = "--set=network.serviceSubnets={10.96.0.0/12},network.podSubnets=null";
const TIMEOUT: Duration = Duration::from_secs(120);

fn importing(old: &KubeadmControlPlane, snapshot: &str, more: &[&str]) -> LocalPlane {
    let files = format!("import.directory={},import.snapshotFile={snapshot}", old.file("pki").display());
    LocalPlane::planned(&[&SMALLEST[..], &["--set", &files], more].concat())
}

/// Asserts that etcd waits for `reason`, and that no cluster was created.
async fn assert_waits(mut plane: LocalPlane, reason: &str) {
    plane.start();
    let says = |seen: &String| seen.contains(reason);
    plane
        .until(reason, TIMEOUT, |all| all.iter().any(|it| it.last_observation.as_ref().is_some_and(says)))
        .await;
    assert!(!plane.state_directory().join("cluster-record.json").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kubeadm_cluster_keeps_its_credentials_and_its_secrets_get_encrypted() {
    let mut old = KubeadmControlPlane::start().await;
    let admin = client(&old.file("super-admin.conf")).await;
    let token = create_token(&admin, "shop", "worker").await;
    let revision = create_secret(&admin, "shop", "password").await;
    old.stop_api_server();
    let snapshot = old.snapshot("snapshot.db").await;
    old.etcdctl(&["put", "/registry/secrets/shop/other", "k8s:enc:aescbc:v1:old:data"]).await;
    let encrypted = old.snapshot("encrypted.db").await;
    old.etcdctl(&["put", "/registry/secrets/shop/other", "k8s:enc:kms:v2:vault:data"]).await;
    let with_kms = old.snapshot("kms.db").await;

    println!("unusable snapshots");
    assert_waits(importing(&old, &snapshot, &[]), "the data has the Service subnet 10.96.0.0/12").await;
    assert_waits(importing(&old, &encrypted, &[SUBNET]), "encrypted with the aescbc key \"old\"").await;
    assert_waits(importing(&old, &with_kms, &[SUBNET]), "configure a KMS v2 plugin").await;
    let mut older = importing(&old, &snapshot, &[SUBNET]);
    older.set_components(&older_components()[0]);
    assert_waits(older, "the snapshot is from etcd 3.7, which etcd 3.6").await;

    println!("the import");
    let backups = Backups::in_directory();
    let backup = format!("--set=backup.url={},backup.recipients={{{}}}", backups.url, backups.recipient());
    let mut rehearsal = importing(&old, &snapshot, &[SUBNET, &backup]);
    rehearsal.start();
    rehearsal.until_ready(TIMEOUT).await;
    drop(rehearsal);

    let mut plane = importing(&old, &snapshot, &[SUBNET, &backup]);
    plane.start();
    plane.until_ready(TIMEOUT).await;

    let timelines = backups.catalog().await.timelines;
    let (first, second) =
        (backups.data_identity(&timelines[0]).await, backups.data_identity(&timelines[1]).await);
    assert_ne!(first.recipient(), second.recipient(), "the backup's key follows from the imported files");

    let url = format!("https://127.0.0.1:{}", plane.port());
    let super_admin = Credentials::read(&old.file("super-admin.conf")).await;
    assert!(has_secret(&super_admin.client(&url), "shop", "password").await);
    assert_eq!(super_admin.with_token(&token).user_at(&url).await, "system:serviceaccount:shop:worker");
    for (file, user) in [("admin.conf", "kubernetes-admin"), ("kubelet.conf", "system:node:old-node")] {
        assert_eq!(Credentials::read(&old.file(file)).await.user_at(&url).await, user);
    }
    let new_admin = client(&plane.kubeconfig()).await;
    assert!(create_secret(&new_admin, "shop", "new").await > revision + 1_000_000_000);

    eventually("all Secrets are encrypted", TIMEOUT, async || {
        let (stored, rotations) = (stored_objects(&plane, "secrets").await.unwrap(), plane.rotations().await);
        let encrypted =
            stored.values().filter(|value| value.starts_with("k8s:enc:secretbox:v1:imported:")).count();
        let is_complete = rotations.get("encryption").is_some_and(|it| !it.in_progress);
        if encrypted == 2 && is_complete { Ok(()) } else { Err((stored, rotations)) }
    })
    .await;
    assert!(has_secret(&new_admin, "shop", "password").await);

    println!("a key that does not match");
    std::fs::copy(old.file("pki/sa.key"), old.file("pki/ca.key")).unwrap();
    importing(&old, &snapshot, &[SUBNET]).assert_start_fails(&["no certificate that matches ca.key"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_does_not_belong_to_the_keys_is_rejected() {
    let mut old = KubeadmControlPlane::start().await;
    old.stop_api_server();
    let snapshot = old.snapshot("snapshot.db").await;
    old.etcdctl(&["del", "--prefix", "/registry/"]).await;
    old.etcdctl(&["put", "key", "value"]).await;
    let empty = old.snapshot("empty.db").await;
    assert_waits(importing(&old, &empty, &[SUBNET]), "the data has no namespaces").await;
    for name in ["ca.crt", "ca.key"] {
        std::fs::copy(old.file("pki/etcd").join(name), old.file("pki").join(name)).unwrap();
    }
    assert_waits(importing(&old, &snapshot, &[SUBNET]), "from a cluster with another CA").await;
    std::fs::remove_file(old.file("pki/sa.key")).unwrap();
    importing(&old, &snapshot, &[SUBNET]).assert_start_fails(&["sa.key: it is missing"]).await;
}

const SETTINGS: &str = "networking: {podSubnet: 10.32.0.0/12}
clusterName: shop
imageRepository: mirror.example.com
controllerManager: {extraArgs: [{name: node-cidr-mask-size, value: '23'}]}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDNS: [169.254.25.10]
maxPods: 250
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_settings_are_named_and_the_printed_values_keep_them() {
    let mut old = KubeadmControlPlane::start_with(SETTINGS).await;
    let maps = |client| kube::Api::<ConfigMap>::namespaced(client, "kube-system");
    let list =
        maps(client(&old.file("super-admin.conf")).await).list(&kube::api::ListParams::default()).await;
    base_fs::write_private(&old.file("list"), &serde_json::to_vec(&list.unwrap()).unwrap()).unwrap();
    old.stop_api_server();
    let snapshot = old.snapshot("snapshot.db").await;
    let change = r#"clusterDNS would change from ["169.254.25.10"] to the default"#;
    assert_waits(importing(&old, &snapshot, &[SUBNET]), change).await;

    let command = Spawn::new(binary("pilothouse")).arguments(["import-values"]).arguments([old.file("list")]);
    let values =
        String::from_utf8(capture(&command.allow_any_thread(), TIMEOUT).await.unwrap().stdout).unwrap();
    println!("{values}");
    assert!(values.contains("# - kubeadm.imageRepository"));
    let parsed: serde_json::Value = serde_saphyr::from_str(&values).unwrap();
    assert_eq!(parsed["clusterName"], "shop");
    // Defaults are left out.
    assert_eq!(parsed["addons"]["kubeProxy"]["configuration"], serde_json::json!({"mode": "nftables"}));
    assert_eq!(
        parsed["nodes"]["kubeletConfiguration"],
        serde_json::json!({"clusterDNS": ["169.254.25.10"], "maxPods": 250})
    );
    base_fs::write_private(&old.file("values.yaml"), values.as_bytes()).unwrap();
    let flags = [
        // Without a join address, cluster-bootstrap would leave the ConfigMaps alone.
        "--set=nodes.joinAddress=localhost:6443",
        // The suite also runs with other versions than that of kubeadm.
        "--set=kubernetesVersion=null,acceptedChanges={import/kubeadm.imageRepository}",
        &format!("--values={}", old.file("values.yaml").display()),
    ];
    let mut plane = importing(&old, &snapshot, &flags);
    plane.start();
    plane.until_ready(TIMEOUT).await;

    let admin = client(&plane.kubeconfig()).await;
    let kubelet = eventually("kubelet-config is replaced", TIMEOUT, async || {
        let text = format!("{:?}", maps(admin.clone()).get("kubelet-config").await);
        if text.contains("serverTLSBootstrap") { Ok(text) } else { Err(text) }
    })
    .await;
    assert!(kubelet.contains("169.254.25.10") && kubelet.contains("maxPods: 250"), "{kubelet}");
    let nodes = kube::Api::<k8s_openapi::api::core::v1::Node>::all(admin);
    let node = serde_json::from_value(serde_json::json!({"metadata": {"name": "new"}})).unwrap();
    nodes.create(&kube::api::PostParams::default(), &node).await.unwrap();
    let allocated = async || nodes.get("new").await.ok().and_then(|it| it.spec?.pod_cidr).ok_or("none");
    assert_eq!(eventually("the Node has a Pod CIDR", TIMEOUT, allocated).await, "10.32.0.0/23");
}
