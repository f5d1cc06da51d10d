//! One machine's control plane goes through every minor version that is pinned, with its data; none is skipped, and nothing goes
//! back: of Kubernetes `up` itself says so, of etcd its supervisors.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

use std::fmt;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{ChildEnding, Spawn, capture};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use test_harness::{ControlPlane, client, components, components_before, create_namespace, eventually};
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(120);

/// Upstream's binaries of one version.
struct Binaries {
    directory: PathBuf,
    kubernetes: String,
    etcd: String,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs several versions: cargo xtask test --step hosted-faults"]
async fn an_upgrade_keeps_everything_and_nothing_goes_back() {
    let mut versions = Vec::new();
    for directory in components_before().into_iter().chain([components()]) {
        versions.push(Binaries::of(directory).await);
    }
    let [oldest, _, ..] = versions.as_slice() else { panic!("there is nothing to upgrade to") };

    let mut plane = ControlPlane::planned(&[]);
    begins(&mut plane, oldest).await;
    create_namespace(&client(&plane.kubeconfig()).await, "kept").await;
    settled(&plane, oldest).await;
    plane.stop().await;
    for (index, pair) in versions.windows(2).enumerate() {
        let [before, next] = pair else { unreachable!("windows are of two") };
        if let Some(beyond) = versions.get(index + 2) {
            Box::pin(none_is_skipped(&mut plane, before, next, beyond)).await;
        }
        let took = begins(&mut plane, next).await;
        println!("from {before} to {next}: everything was ready {took:.1?} after `up`");
        kept(&plane).await;
        settled(&plane, next).await;
        plane.stop().await;
        Box::pin(nothing_goes_back(&mut plane, before, next)).await;
        begins(&mut plane, next).await;
        kept(&plane).await;
        plane.stop().await;
    }
}

/// Starts with these binaries; gives how long it took until everything was ready.
async fn begins(plane: &mut ControlPlane, with: &Binaries) -> Duration {
    let began = Instant::now();
    plane.set_components(&with.directory);
    plane.start();
    plane.until_ready(LIMIT).await;
    began.elapsed()
}

/// `up` says no, and touches nothing.
async fn none_is_skipped(plane: &mut ControlPlane, before: &Binaries, next: &Binaries, beyond: &Binaries) {
    let refusal = format!("Kubernetes {} is refused", beyond.kubernetes);
    let remedy = format!("set {} first", series(&next.kubernetes));
    up_refuses(plane, &beyond.directory, &[&refusal, &before.kubernetes, &remedy]).await;
}

/// The same of the way back; of etcd's its supervisors tell, who know what its data is.
async fn nothing_goes_back(plane: &mut ControlPlane, before: &Binaries, now: &Binaries) {
    let refusal = format!("Kubernetes {} is refused", before.kubernetes);
    up_refuses(plane, &before.directory, &[&refusal, &format!("has run {}", now.kubernetes)]).await;
    // Kubernetes 1.35 and 1.36 come with the same etcd, which goes back.
    if series(&before.etcd) != series(&now.etcd) {
        let mixed = mixed(now, before);
        plane.set_components(mixed.path());
        plane.start();
        refused(plane, "etcd", &["is refused", "has gone over to", "set"]).await;
        plane.stop().await;
    }
}

async fn up_refuses(plane: &mut ControlPlane, components: &Path, words: &[&str]) {
    plane.set_components(components);
    plane.start();
    let ending = plane.ended().await;
    assert!(matches!(ending, ChildEnding::Exited(code) if code != 0), "{ending:?}");
    let told = plane.output();
    assert!(words.iter().all(|word| told.contains(word)), "{words:?} are not all in {told}");
}

/// A directory of binaries, etcd's from another version than all others.
fn mixed(kubernetes: &Binaries, etcd: &Binaries) -> tempfile::TempDir {
    let mixed = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(&kubernetes.directory).unwrap() {
        let name = entry.unwrap().file_name();
        let from = if name.to_string_lossy().starts_with("etcd") { etcd } else { kubernetes };
        symlink(fs::canonicalize(from.directory.join(&name)).unwrap(), mixed.path().join(&name)).unwrap();
    }
    mixed
}

/// 3.6 of 3.6.16.
fn series(version: &str) -> &str {
    version.rsplit_once('.').unwrap().0
}

impl Binaries {
    /// Asks those in a directory.
    async fn of(directory: PathBuf) -> Self {
        let kubernetes = version(&directory, "kube-apiserver").await;
        let etcd = version(&directory, "etcd").await;
        Self { directory, kubernetes, etcd }
    }
}

impl fmt::Display for Binaries {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Kubernetes {} and etcd {}", self.kubernetes, self.etcd)
    }
}

/// What a binary says that it is.
async fn version(components: &Path, name: &str) -> String {
    let spawn = Spawn::new(components.join(name)).arguments(["--version"]).from_thread_that_outlives_it();
    let captured = capture(&spawn, LIMIT).await.unwrap();
    let printed = String::from_utf8(captured.stdout).unwrap();
    let first = printed.lines().next().unwrap();
    first.split_whitespace().last().unwrap().trim_start_matches('v').to_owned()
}

/// Waits until API servers and etcd have written down that all of them run these versions.
async fn settled(plane: &ControlPlane, Binaries { kubernetes, etcd, .. }: &Binaries) {
    let record = plane.state_directory().join("version-record.json");
    let began = Instant::now();
    eventually("the version is written down", LIMIT, async || {
        let text = fs::read_to_string(&record).map_err(|error| error.to_string())?;
        if text.contains(&format!("\"{kubernetes}\"")) { Ok(()) } else { Err(text) }
    })
    .await;
    println!("recorded {:.1?} after everything was ready", began.elapsed());
    let series = series(etcd);
    plane
        .until("all of etcd's members agree", LIMIT, |instances| {
            instances
                .iter()
                .filter(|instance| instance.component == "etcd")
                .all(|member| member.details.get("clusterVersion").is_some_and(|version| version == series))
        })
        .await;
    for instance in plane.status().await.unwrap() {
        if let Some(version) = instance.details.get("kubernetesVersion") {
            assert_eq!(version, kubernetes, "{instance:?}");
        }
    }
}

async fn kept(plane: &ControlPlane) {
    let namespaces: Api<Namespace> = Api::all(client(&plane.kubeconfig()).await);
    namespaces.get("kept").await.expect("what was there before is there");
}

/// Waits until every instance of a component waits, because of a sentence with all of these words.
async fn refused(plane: &ControlPlane, component: &str, words: &[&str]) {
    let instances = plane
        .until("the supervisors refuse", LIMIT, |instances| {
            let mut those = instances.iter().filter(|instance| instance.component == component);
            those.all(|instance| {
                let seen = instance.last_observation.as_deref().unwrap_or_default();
                instance.state == "Waiting" && words.iter().all(|word| seen.contains(word))
            })
        })
        .await;
    let one = instances.iter().find(|instance| instance.component == component).unwrap();
    println!(
        "{} {}: {} (saw: {})",
        one.name,
        one.state,
        one.reason,
        one.last_observation.as_deref().unwrap()
    );
    assert!(instances.iter().all(|instance| instance.restarts == 0), "nobody crashes: {instances:?}");
}
