//! Recovers etcd from a surviving member, from a snapshot, and from a full backup.
//!
//! The test uses only the commands that the status output and the guides name.

pub(crate) mod runbook;

use std::path::Path;
use std::time::Duration;

use base_names::Component;
use base_process::{ChildExit, Spawn, capture};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::DeleteParams;
use runbook::Operator;
use test_harness::hosted::{HostedApi, HostedPlane, PodView, Tenant, TestNodes, with_release_on};
use test_harness::{Status, component, eventually, manual_block};
use tokio::time::Instant;

/// 3 etcd, 2 API servers, 2 controller-managers, 1 scheduler, 2 certificate-authorities, 1
/// cluster-bootstrap, 2 konnectivity servers.
const PODS: usize = 13;
const TIMEOUT: Duration = Duration::from_secs(240);
const WRITTEN: [&str; 3] = ["one", "two", "three"];
const SURVIVOR: &str = "demo-etcd-0";
const LOST: [&str; 2] = ["demo-etcd-1", "demo-etcd-2"];
const BOTH_LOST: &str = "recover --lost demo-etcd-1 --lost demo-etcd-2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 6 minutes"]
async fn recovers_from_a_surviving_member_a_snapshot_and_a_backup() {
    with_release_on(
        TestNodes::shared(3).await,
        &["--set=scheduler.replicas=1"],
        PODS,
        async |plane, tenant| {
            Box::pin(recover_from_survivor(plane, tenant)).await;
            Box::pin(recover_from_snapshot(plane, tenant)).await;
            Box::pin(recover_from_backup(plane, tenant)).await;
        },
    )
    .await;
}

async fn recover_from_survivor(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let hosted = plane.hosted;
    for name in WRITTEN {
        hosted.kubectl(1, &["create", "configmap", name]).await.unwrap();
    }
    let rejected = exec(plane, &format!("{BOTH_LOST} --yes")).await.unwrap_err();
    assert!(rejected.contains("is serving with quorum, so there is nothing to recover"), "{rejected}");

    lose_volumes(plane, tenant, &LOST).await;
    until_suggested(plane, tenant, &LOST, BOTH_LOST).await;
    let rejected = exec(plane, "recover --lost demo-etcd-1 --yes").await.unwrap_err();
    assert!(rejected.contains("add --lost demo-etcd-2"), "{rejected}");
    let printed = exec(plane, BOTH_LOST).await.unwrap();
    assert!(printed.contains("Nothing was changed"), "{printed}");

    let started = Instant::now();
    let printed = exec(plane, &format!("{BOTH_LOST} --yes")).await.unwrap();
    println!("a cluster of one after {:.1?}\n{printed}", started.elapsed());
    eventually("all written objects are readable", TIMEOUT, async || {
        hosted.kubectl(1, &[&["get", "configmaps"], &WRITTEN[..]].concat()).await
    })
    .await;
    println!("clients are served after {:.1?}", started.elapsed());
    plane.until_healthy(TIMEOUT).await;
    println!("healthy after {:.1?}", started.elapsed());
    hosted.kubectl(1, &["create", "configmap", "afterwards"]).await.unwrap();
}

/// Streams the snapshot through the supervisor, because the image has no tool to copy a file out.
async fn recover_from_snapshot(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let hosted = plane.hosted;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup.db");
    let printed = piped(plane, "snapshot", '>', &file).await.unwrap();
    assert!(printed.contains("bytes, checksum verified"), "{printed}");
    hosted.kubectl(1, &["create", "configmap", "too-late"]).await.unwrap();

    lose_volumes(plane, tenant, &[&[SURVIVOR], &LOST[..]].concat()).await;
    until_suggested(plane, tenant, &[SURVIVOR], "recover --snapshot").await;
    let started = Instant::now();
    let cut = directory.path().join("cut.db");
    std::fs::copy(&file, &cut).unwrap();
    std::fs::File::options().write(true).open(&cut).and_then(|file| file.set_len(100_000)).unwrap();
    let from_input = format!("{BOTH_LOST} --snapshot - --yes");
    let rejected = piped(plane, &from_input, '<', &cut).await.unwrap_err();
    assert!(rejected.contains("truncated"), "{rejected}");
    let printed = piped(plane, &from_input, '<', &file).await.unwrap();
    println!("a cluster of one from the snapshot after {:.1?}\n{printed}", started.elapsed());
    eventually("the snapshot's objects are readable", TIMEOUT, async || {
        hosted.kubectl(1, &[&["get", "configmaps", "afterwards"], &WRITTEN[..]].concat()).await
    })
    .await;
    println!("clients are served after {:.1?}", started.elapsed());
    plane.until_healthy(TIMEOUT).await;
    println!("healthy after {:.1?}", started.elapsed());
    let gone = hosted.kubectl(1, &["get", "configmap", "too-late"]).await.unwrap_err();
    assert!(gone.contains("NotFound"), "{gone}");
}

async fn recover_from_backup(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let operator = Operator::new(plane.release, tenant);
    println!("{}", operator.run(&manual_block("etcdctl-status")).await);
    operator.run(&manual_block("manual-backup")).await;
    let folder = operator.run("echo backup-*").await;
    let in_folder = |block: String| block.replace("FOLDER", folder.trim());
    plane.hosted.kubectl(1, &["create", "configmap", "after-the-backup"]).await.unwrap();

    let started = Instant::now();
    operator.run(&in_folder(manual_block("manual-restore-install"))).await;
    until_suggested(plane, tenant, &[SURVIVOR], "recover --snapshot").await;
    println!("{}", operator.run(&in_folder(manual_block("manual-restore-snapshot"))).await);
    // The new Service has a different address.
    let hosted = &HostedApi::new(plane.cluster, tenant, plane.release, TIMEOUT).await;
    eventually("the backup's objects are readable", TIMEOUT, async || {
        hosted.kubectl(1, &[&["get", "configmaps", "afterwards"], &WRITTEN[..]].concat()).await
    })
    .await;
    HostedPlane { hosted, ..*plane }.until_healthy(TIMEOUT).await;
    println!("healthy {:.1?} after the uninstall started", started.elapsed());
    let gone = hosted.kubectl(1, &["get", "configmap", "after-the-backup"]).await.unwrap_err();
    assert!(gone.contains("NotFound"), "{gone}");
}

async fn until_suggested(plane: &HostedPlane<'_>, tenant: &Tenant, members: &[&str], command: &str) {
    eventually("a waiting member names the recovery command", TIMEOUT, async || {
        let rows = Status::of(plane.release, tenant.kubeconfig()).await.rows;
        let waiting = rows.iter().filter(|row| members.contains(&row.name.as_str()));
        let mut seen = waiting.filter_map(|row| row.last_observation.as_deref());
        if seen.any(|seen| seen.contains(command)) { Ok(()) } else { Err(rows) }
    })
    .await;
}

/// Deletes Pods and their claims at once, like the loss of nodes with local disks.
async fn lose_volumes(plane: &HostedPlane<'_>, tenant: &Tenant, names: &[&str]) {
    let (claims, pods) = (tenant.objects::<PersistentVolumeClaim>(), tenant.objects::<Pod>());
    let at_once = DeleteParams { grace_period_seconds: Some(0), ..DeleteParams::default() };
    let members = plane.pods_of(Component::Etcd).await;
    for name in names {
        claims.delete(&format!("data-{name}"), &DeleteParams::default()).await.unwrap();
    }
    for name in names {
        pods.delete(name, &at_once).await.unwrap();
    }
    let lost = |pod: &&PodView| names.contains(&pod.name.as_str());
    for pod in members.iter().filter(lost) {
        plane.until_gone(pod, TIMEOUT).await;
    }
}

/// Returns the kubectl arguments that run the supervisor binary in the surviving Pod.
fn in_survivor(plane: &HostedPlane<'_>, line: &str) -> Vec<String> {
    let namespace = format!("--namespace={}", plane.release.namespace());
    let exec = ["exec", "-i", &namespace, SURVIVOR, "--container=etcd", "--", "/pilothouse/etcd-supervisor"];
    exec.into_iter().chain(line.split(' ')).map(str::to_owned).collect()
}

/// Runs a supervisor command with stdout (`>`) or stdin (`<`) redirected. Returns the other output.
async fn piped(
    plane: &HostedPlane<'_>,
    line: &str,
    redirection: char,
    file: &Path,
) -> Result<String, String> {
    let (kubectl, kubeconfig) = (component("kubectl"), plane.cluster.kubeconfig());
    let [kubectl, kubeconfig, file] = [&kubectl, &kubeconfig, file].map(|path| path.display().to_string());
    let line = in_survivor(plane, line).join(" ");
    let script = format!("{kubectl} --kubeconfig={kubeconfig} {line} {redirection}{file}");
    let spawn = Spawn::new("/bin/sh").arguments(["-c", &script]).allow_any_thread();
    let captured = capture(&spawn, TIMEOUT).await.expect("a shell runs");
    let printed = String::from_utf8_lossy_owned([captured.stdout, captured.stderr].concat());
    if captured.exit == ChildExit::Exited(0) { Ok(printed) } else { Err(printed) }
}

/// Runs a supervisor command. Returns its stdout, or all output if it fails.
async fn exec(plane: &HostedPlane<'_>, line: &str) -> Result<String, String> {
    let ran = plane.cluster.kubectl(in_survivor(plane, line)).await;
    ran.map(|ran| ran.output).map_err(|error| error.to_string())
}
