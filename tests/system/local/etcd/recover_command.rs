//! Disaster recovery with `etcd-supervisor recover` while the API servers keep running.
//!
//! The command must reject an unnecessary recovery. Afterwards, the API servers and their caches
//! must match etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use base_process::Spawn;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, PostParams};
use test_harness::{
    Instance, LocalPlane, SMALLEST, binary, client, component, create_namespace, delete_directory,
    eventually, kill_if_running, output_of,
};

use crate::local::etcd::harness::promised;

const BOTH_LOST: [&str; 4] = ["--lost", "etcd-0", "--lost", "etcd-1"];
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// The controller manager adds this ConfigMap to every namespace at an unpredictable time.
const ROOT_CA: &str = "kube-root-ca.crt";

async fn recover(plane: &LocalPlane, member: &str, arguments: &[&str]) -> (i32, String) {
    let data = plane.instance(member).await.data_directory.expect("the status has the data directory");
    let spawn = Spawn::new(binary("etcd-supervisor")).arguments(["recover", "--data-directory"]);
    output_of(spawn.arguments([data]).arguments(arguments), COMMAND_TIMEOUT).await
}

/// Kills a member's etcd and supervisor and deletes its data. `pilothouse up` then restarts it.
fn destroy(member: &Instance) {
    let data = member.data_directory.clone().expect("the status has the data directory");
    kill_if_running(member.supervisor_pid);
    // The child dies with its supervisor, possibly before this signal.
    kill_if_running(member.pid);
    // A dying process may still write. It is gone long before its replacement starts.
    if data.exists() {
        delete_directory(data);
    }
}

async fn write(maps: &Api<ConfigMap>, prefix: &str, count: usize) -> BTreeMap<String, i64> {
    let mut acknowledged = BTreeMap::new();
    for number in 0..count {
        let name = format!("{prefix}-{number}");
        let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
        let map = ConfigMap { metadata, ..ConfigMap::default() };
        let made = maps.create(&PostParams::default(), &map).await.unwrap();
        acknowledged.insert(name, made.metadata.resource_version.unwrap().parse().unwrap());
    }
    acknowledged
}

async fn names(maps: &Api<ConfigMap>, parameters: &ListParams) -> Result<BTreeSet<String>, kube::Error> {
    let list = maps.list(parameters).await?;
    Ok(list.items.into_iter().filter_map(|map| map.metadata.name).filter(|name| name != ROOT_CA).collect())
}

/// The names of the ConfigMaps that are stored in etcd.
async fn in_etcd(plane: &LocalPlane, namespace: &str) -> BTreeSet<String> {
    let prefix = format!("/registry/configmaps/{namespace}/");
    let (code, printed) = etcdctl(plane, &["get", &prefix, "--prefix", "--keys-only"]).await;
    assert_eq!(code, 0, "{printed}");
    let names = printed.lines().filter_map(|line| line.strip_prefix(&prefix));
    names.filter(|name| *name != ROOT_CA).map(str::to_owned).collect()
}

async fn etcdctl(plane: &LocalPlane, arguments: &[&str]) -> (i32, String) {
    let endpoint = plane.instance("etcd-2").await.child_flag("advertise-client-urls").unwrap();
    let runtime = plane.state_directory().join("instances/etcd-2/runtime");
    let at = |path: &str| runtime.join(path).display().to_string();
    let access = [
        format!("--endpoints={endpoint}"),
        format!("--cacert={}", at("trust/etcd.crt")),
        format!("--cert={}", at("certificates/etcd-member-client/tls.crt")),
        format!("--key={}", at("certificates/etcd-member-client/tls.key")),
    ];
    output_of(Spawn::new(component("etcdctl")).arguments(access).arguments(arguments), COMMAND_TIMEOUT).await
}

/// Waits until all instances of `component` have restarted, which a recovery makes them do.
async fn until_replaced(plane: &LocalPlane, before: &[Instance], component: &str) {
    let servers = |instances: &[Instance]| -> BTreeMap<String, Option<u32>> {
        let servers = instances.iter().filter(|instance| instance.component == component);
        servers.map(|instance| (instance.name.clone(), instance.pid)).collect()
    };
    let old = servers(before);
    plane
        .until(&format!("{component} replaced"), RECOVERY_TIMEOUT, |instances| {
            servers(instances).iter().all(|(name, pid)| pid.is_some() && *pid != old[name])
        })
        .await;
}

async fn until_back(plane: &LocalPlane, before: &[Instance]) {
    for component in ["kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
        until_replaced(plane, before, component).await;
    }
    plane.until_ready(RECOVERY_TIMEOUT).await;
    // A supervisor can miss the next restore until it has seen a renewal. It polls every 2 s.
    let leases = Api::<Lease>::namespaced(client(&plane.kubeconfig()).await, "kube-system");
    for name in ["kube-controller-manager", "kube-scheduler"] {
        let mut versions = BTreeSet::new();
        eventually(&format!("{name} renews its Lease"), RECOVERY_TIMEOUT, async || {
            versions.extend(leases.get(name).await.ok().and_then(|lease| lease.metadata.resource_version));
            if versions.len() > 5 { Ok(()) } else { Err(versions.len()) }
        })
        .await;
    }
}

/// Parameters for a list that is served from the API server's watch cache.
fn cached() -> ListParams {
    ListParams { resource_version: Some("0".to_owned()), ..ListParams::default() }
}

/// Asserts that consistent and cached lists from every API server match etcd.
async fn assert_api_servers_match_etcd(plane: &LocalPlane, maps: &Api<ConfigMap>, namespace: &str) {
    let stored = in_etcd(plane, namespace).await;
    // The proxy sends each new connection to the next API server.
    for _server in 0..4 {
        let maps: Api<ConfigMap> = Api::namespaced(client(&plane.kubeconfig()).await, namespace);
        assert_eq!(names(&maps, &ListParams::default()).await.unwrap(), stored, "a consistent list");
        // A cache may briefly lag behind the last write.
        eventually("the cache matches etcd", Duration::from_secs(10), async || {
            let reported = names(&maps, &cached()).await.map_err(|error| error.to_string())?;
            if reported == stored { Ok(()) } else { Err(format!("{reported:?}")) }
        })
        .await;
    }
    maps.delete("after-0", &DeleteParams::default()).await.unwrap();
    eventually("the caches follow", Duration::from_secs(10), async || {
        let names = names(maps, &cached()).await.map_err(|error| error.to_string())?;
        if names.contains("after-0") { Err("it is still there".to_owned()) } else { Ok(()) }
    })
    .await;
}

async fn until_status_names(plane: &LocalPlane, command: &str) {
    plane
        .until("the status names the recovery command", Duration::from_secs(60), |instances| {
            let mut seen = instances.iter().filter_map(|instance| instance.last_observation.as_ref());
            seen.any(|seen| seen.contains(command))
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovers_from_a_surviving_member_and_then_from_a_snapshot() {
    let plane = LocalPlane::ready(&[]).await;
    let admin = client(&plane.kubeconfig()).await;
    create_namespace(&admin, "writes").await;
    let maps: Api<ConfigMap> = Api::namespaced(admin, "writes");
    let written = write(&maps, "before", 100).await;
    let (code, printed) = recover(&plane, "etcd-2", &[&BOTH_LOST[..], &["--yes"]].concat()).await;
    assert!(
        code == 1 && printed.contains("is serving with quorum, so there is nothing to recover"),
        "{printed}"
    );

    println!("two of three are lost");
    for member in ["etcd-0", "etcd-1"] {
        destroy(&plane.instance(member).await);
    }
    let command = "etcd-supervisor recover --lost etcd-0 --lost etcd-1` on etcd-2";
    until_status_names(&plane, command).await;
    plane
        .until_verdict("the command is the first remedy", Duration::from_secs(60), |it| {
            it.problems.first().is_some_and(|first| first.remedy.contains(command))
        })
        .await;
    println!("{}", plane.status_text().await.1);

    let (code, printed) = recover(&plane, "etcd-2", &["--yes"]).await;
    assert!(code == 1 && printed.contains("add --lost etcd-0"), "{printed}");
    let before = plane.instances().await.unwrap();
    let (code, printed) = recover(&plane, "etcd-2", &BOTH_LOST).await;
    assert!(code == 0 && printed.contains("Nothing was changed"), "{printed}");

    let began = tokio::time::Instant::now();
    let (code, printed) = recover(&plane, "etcd-2", &[&BOTH_LOST[..], &["--yes"]].concat()).await;
    assert_eq!(code, 0, "{printed}");
    println!("a cluster of one after {:?}", began.elapsed());
    until_back(&plane, &before).await;
    println!("everything ready after {:?}", began.elapsed());

    let up_to = promised(&printed);
    let found = in_etcd(&plane, "writes").await;
    assert!(written.iter().all(|(name, at)| *at > up_to || found.contains(name)), "promised up to {up_to}");

    let admin = client(&plane.kubeconfig()).await;
    let maps: Api<ConfigMap> = Api::namespaced(admin, "writes");
    write(&maps, "after", 3).await;
    assert_api_servers_match_etcd(&plane, &maps, "writes").await;

    println!("all three are lost");
    let snapshot = plane.state_directory().join("snapshot.db");
    save_snapshot(&plane, &snapshot).await;
    let in_snapshot = in_etcd(&plane, "writes").await;
    write(&maps, "too-late", 20).await;
    for member in ["etcd-0", "etcd-1", "etcd-2"] {
        destroy(&plane.instance(member).await);
    }
    until_status_names(&plane, "etcd-supervisor recover --snapshot FILE --lost etcd-0").await;
    let before = plane.instances().await.unwrap();
    let file = snapshot.display().to_string();
    let began = tokio::time::Instant::now();
    let arguments = [&BOTH_LOST[..], &["--snapshot", &file, "--yes"]].concat();
    let (code, printed) = recover(&plane, "etcd-2", &arguments).await;
    assert_eq!(code, 0, "{printed}");
    println!("a cluster of one from the snapshot after {:?}", began.elapsed());
    until_back(&plane, &before).await;
    println!("everything ready after {:?}", began.elapsed());
    let found = in_etcd(&plane, "writes").await;
    assert_eq!(found, in_snapshot, "everything up to the snapshot, and nothing that came later");
    let maps: Api<ConfigMap> = Api::namespaced(client(&plane.kubeconfig()).await, "writes");
    create_again(&maps, "after-0").await;
    assert_api_servers_match_etcd(&plane, &maps, "writes").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_api_server_drops_its_cache_when_the_only_member_starts_empty() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let admin = client(&plane.kubeconfig()).await;
    create_namespace(&admin, "writes").await;
    let maps: Api<ConfigMap> = Api::namespaced(admin, "writes");
    write(&maps, "before", 3).await;
    let before = plane.instances().await.unwrap();
    destroy(&plane.instance("etcd-0").await);
    until_status_names(&plane, "etcd-supervisor recover --force-new-empty-cluster").await;
    let began = tokio::time::Instant::now();
    let (code, printed) = recover(&plane, "etcd-0", &["--force-new-empty-cluster", "--yes"]).await;
    assert_eq!(code, 0, "{printed}");
    until_replaced(&plane, &before, "kube-apiserver").await;
    println!("the API server restarted after {:?}", began.elapsed());
    eventually("the cache is empty, like etcd", RECOVERY_TIMEOUT, async || {
        let reported = names(&maps, &cached()).await.map_err(|error| error.to_string())?;
        if reported.is_empty() { Ok(()) } else { Err(format!("{reported:?}")) }
    })
    .await;
}

async fn create_again(maps: &Api<ConfigMap>, name: &str) {
    let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
    maps.create(&PostParams::default(), &ConfigMap { metadata, ..ConfigMap::default() }).await.unwrap();
}

async fn save_snapshot(plane: &LocalPlane, to: &Path) {
    let (code, printed) = etcdctl(plane, &["snapshot", "save", &to.display().to_string()]).await;
    assert_eq!(code, 0, "{printed}");
}
