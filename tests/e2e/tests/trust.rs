//! A new trust bundle reaches what cannot reload it by restarts: one replica at a time, while clients are served.
#![allow(
    clippy::expect_used,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

use std::io::Write as _;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{ControlPlane, Instance};
use test_load::{Disruption, Settings};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_bundle_restarts_one_replica_at_a_time() {
    let plane = ControlPlane::ready(&[]).await;
    let before = plane.status().await.unwrap();
    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.expect("the load begins");

    // The certificate-authority would publish its own bundle again at once.
    let authority = before.iter().find(|it| it.component == "certificate-authority").unwrap();
    kill(Pid::from_raw(authority.supervisor_pid.unwrap().cast_signed()), Signal::SIGSTOP).unwrap();
    let mut parameters = rcgen::CertificateParams::default();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let another = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
    let bundle = plane.state_directory().join("trust/etcd.crt");
    let mut file = std::fs::OpenOptions::new().append(true).open(bundle).unwrap();
    file.write_all(another.pem().as_bytes()).unwrap();

    let readers = ["etcd", "kube-apiserver"];
    plane
        .until("all that read the bundle took it up", Duration::from_secs(90), |now| {
            for component in readers {
                // By state: while etcd's leadership moves, a running member answers no linearizable read for a moment. And
                // whoever takes a second to answer on a busy machine does not restart.
                let restarts = |it: &&Instance| !["Running", "Unresponsive"].contains(&&*it.state);
                let away = now.iter().filter(|it| it.component == component).filter(restarts).count();
                assert!(away <= 1, "more than one {component} is away: {now:#?}");
            }
            now.iter()
                .filter(|it| readers.contains(&it.component.as_str()))
                .all(|it| it.ready && it.restarts == 1)
        })
        .await;

    // The certificate-authority is still frozen.
    let has_nothing_to_take_up = |it: &Instance| it.pid.is_some() && !readers.contains(&&*it.component);
    let others: Vec<Instance> = before.into_iter().filter(has_nothing_to_take_up).collect();
    plane.until_ready_as_before(&others, Duration::from_secs(30)).await;
    let report = run.stop().await.expect("the checks succeed");
    println!("{}", report.text());
    assert_eq!(report.broken_promises(), [""; 0]);
    // Told above, if there are any.
    let of_the_machine = report.failed_in_standstills;
    let failed = (report.failed_reads(), report.failed_writes(), report.failed_watches());
    assert_eq!(failed, (0, of_the_machine, 0), "somebody noticed");
}
