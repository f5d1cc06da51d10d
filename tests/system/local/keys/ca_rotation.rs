//! Rotates all CAs under load with `pilothouse rotate`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use base_names::Component::CertificateAuthority;
use base_process::{Spawn, capture};
use net::tls::TlsFiles;
use pki_certificates::Authority;
use serde_json::Value;
use test_harness::{Fault, Instance, LocalPlane, Phase, Plane as _, RowState, Writer, binary};

use crate::scenarios::ca_rotation::{Before, assert_is_new_ca, kill_at_every_stage};

const PEER_CERTIFICATE: &str = "instances/etcd-1/runtime/certificates/etcd-peer";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_all_cas_locks_out_no_client() {
    let plane =
        LocalPlane::ready(&["--set=certificateAuthority.rotation.certificateAuthorityOverlap=15s"]).await;
    let old = Before::save(&plane).await;
    let old_peer = tempfile::tempdir().unwrap();
    for file in ["tls.crt", "tls.key"] {
        std::fs::copy(plane.state_directory().join(PEER_CERTIFICATE).join(file), old_peer.path().join(file))
            .unwrap();
    }
    assert_eq!(
        issuers(&plane).await,
        ["etcd CA", "etcd-peer CA", "cluster CA", "front-proxy CA", "internal CA"].map(named).into()
    );
    let before = plane.instances().await.unwrap();
    let elections_before = spontaneous_elections(&plane);

    let writer = Writer::following(&plane.kubeconfig(), "default", Duration::from_millis(50));
    let (code, output, error) = plane.command(&["rotate", "certificate-authorities"]).await;
    assert_eq!((code, output.contains("Started the rotation to CA 2.")), (0, true), "{output}{error}");
    plane.inject(&Fault::KillAll(CertificateAuthority)).await;
    let mut members = Members::default();
    let stages = kill_at_every_stage(&plane, |status| members.observe(&status.rows)).await;
    assert_eq!(stages, [Phase::Introduced, Phase::Used, Phase::Retiring, Phase::Dropped]);
    println!("leaders of etcd restarted: {:?}", members.leaders);
    // The restart order is only predictable if no spontaneous election took place.
    if spontaneous_elections(&plane) == elections_before {
        assert_eq!(members.too_early, [""; 0]);
        assert!(!members.leaders.is_empty(), "every member restarts, including the leader");
    }

    let report = writer.stop_and_check().await;
    let after = plane.instances().await.unwrap();
    let mut restarts: BTreeMap<String, u32> = BTreeMap::new();
    for (before, now) in before.iter().zip(&after) {
        *restarts.entry(now.component.clone()).or_default() += now.restarts - before.restarts;
    }
    println!(
        "{} writes, longest gap {:?}, failed: {:?}; restarts {restarts:?}",
        report.acknowledged.len(),
        report.longest_gap,
        report.failed
    );
    // Each API server restart may fail one request on a closing connection. Each etcd restart may
    // fail two while there is no leader.
    let allowed = restarts["kube-apiserver"] + 2 * restarts["etcd"];
    assert!(report.failed.values().sum::<u32>() <= allowed, "{:?}", report.failed);
    assert!(report.longest_gap < Duration::from_secs(10), "{:?}", report.longest_gap);

    assert_eq!(
        issuers(&plane).await,
        ["etcd CA 2", "etcd-peer CA 2", "cluster CA 2", "front-proxy CA 2", "internal CA 2"]
            .map(named)
            .into()
    );
    Box::pin(old.assert_replaced(&plane)).await;
    assert!(!accepts_peer(&plane, old_peer.path()).await);
    assert!(accepts_peer(&plane, &plane.state_directory().join(PEER_CERTIFICATE)).await);
    for authority in Authority::ALL {
        let bundle = std::fs::read(plane.state_directory().join("trust").join(authority.bundle())).unwrap();
        assert_is_new_ca(authority.name(), &bundle);
    }
}

/// Whether etcd-0 accepts the peer certificate in `directory`.
async fn accepts_peer(plane: &LocalPlane, directory: &Path) -> bool {
    let authority = plane.state_directory().join("trust/etcd-peer.crt");
    let files =
        TlsFiles { authority, certificate: directory.join("tls.crt"), key: directory.join("tls.key") };
    let url = plane.instance("etcd-0").await.child_flag("listen-peer-urls").unwrap();
    let http = net::tls::http_client(&files.authority, Some(&files), Duration::from_secs(5)).unwrap();
    http.get(format!("{url}/members")).send().await.is_ok_and(|response| response.status() == 200)
}

/// Tracks the restarts of etcd members, and which members were the leader when they restarted.
#[derive(Default)]
struct Members {
    seen: BTreeMap<String, (u32, bool)>,
    leaders: Vec<String>,
    /// Leaders that restarted before all followers had.
    too_early: Vec<String>,
}

impl Members {
    /// The leader restarts last, so each round of restarts moves leadership once. A restart is
    /// counted when the new process starts, about a second after the leadership transfer.
    fn observe(&mut self, instances: &[Instance]) {
        // An unresponsive member reports neither its role nor its restarts.
        let reported = || instances.iter().filter(|it| it.component == "etcd" && it.leader.is_some());
        for etcd in reported() {
            let seen = self.seen.entry(etcd.name.clone()).or_default();
            let led = seen.1;
            if etcd.restarts > seen.0 {
                *seen = (etcd.restarts, false);
                if led {
                    let others = reported().map(|other| (&other.name, other.restarts)).collect::<Vec<_>>();
                    if others.iter().any(|it| it.1 < etcd.restarts) {
                        self.too_early.push(format!("{} led: {others:?}", etcd.name));
                    }
                    self.leaders.push(etcd.name.clone());
                }
            }
            if etcd.state == RowState::Running {
                seen.1 = etcd.leader == Some(true);
            }
        }
    }
}

/// The number of etcd elections that were not caused by a stopping leader's transfer.
fn spontaneous_elections(plane: &LocalPlane) -> usize {
    let log = |member| plane.state_directory().join("instances").join(member).join("log");
    let logs = ["etcd-0", "etcd-1", "etcd-2"].map(|it| std::fs::read_to_string(log(it)).unwrap()).concat();
    let count = |text| logs.matches(text).count();
    count(" became leader at term ") - count("leadership transfer starting")
}

fn named(authority: &str) -> String {
    format!("CN=pilothouse {authority}")
}

/// The issuers of all certificates in the state directory, including CAs and kubeconfigs.
async fn issuers(plane: &LocalPlane) -> std::collections::BTreeSet<String> {
    let spawn = Spawn::new(binary("certificate-authority"))
        .arguments([Path::new("inspect"), Path::new("-o"), Path::new("json"), Path::new("--state-dir")])
        .arguments([plane.state_directory()])
        .allow_any_thread();
    let captured = capture(&spawn, Duration::from_secs(20)).await.expect("inspect runs");
    let found: Vec<Value> = serde_json::from_slice(&captured.stdout).expect("inspect answers");
    assert!(found.len() > 40, "{found:#?}");
    found.iter().map(|found| found["issuer"].as_str().unwrap().to_owned()).collect()
}
