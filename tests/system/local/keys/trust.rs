//! Components that cannot reload a trust bundle restart one replica at a time, without failed
//! requests.

use std::io::Write as _;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{Instance, LocalPlane, RowState, binary};
use test_load::{Disruption, Settings};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_bundle_restarts_one_replica_at_a_time() {
    let binaries = tempfile::tempdir().unwrap();
    for name in base_names::Component::ALL.map(base_names::Component::supervisor) {
        std::os::unix::fs::symlink(binary(name), binaries.path().join(name)).unwrap();
    }
    let plane = LocalPlane::ready(&[&format!("--supervisors={}", binaries.path().display())]).await;
    // Until `up` has seen all instances ready, a supervisor that cannot start stops the control plane.
    plane.until_announced(Duration::from_secs(30)).await;

    let before = plane.instances().await.unwrap();
    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.expect("the load starts");

    // Otherwise the certificate-authority would immediately restore its own bundle. Without its
    // binary, `pilothouse up` cannot restart it.
    std::fs::remove_file(binaries.path().join("certificate-authority")).unwrap();
    let authority = before.iter().find(|it| it.component == "certificate-authority").unwrap();
    kill(Pid::from_raw(authority.supervisor_pid.unwrap().cast_signed()), Signal::SIGKILL).unwrap();
    let mut parameters = rcgen::CertificateParams::default();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let another = parameters.self_signed(&pki_certificates::generate_key().unwrap()).unwrap();
    let bundle = plane.state_directory().join("trust/etcd.crt");
    let mut file = std::fs::OpenOptions::new().append(true).open(bundle).unwrap();
    file.write_all(another.pem().as_bytes()).unwrap();

    plane
        .until("all members have restarted", Duration::from_secs(90), |now| {
            let members = || now.iter().filter(|it| it.component == "etcd");
            // Judge by state: a running etcd member is briefly unready during a leadership
            // transfer, and a slow response on a busy machine is not a restart.
            let restarts = |it: &&Instance| ![RowState::Running, RowState::Unresponsive].contains(&it.state);
            assert!(members().filter(restarts).count() <= 1, "more than one member is down: {now:#?}");
            members().all(|it| it.ready && it.restarts == 1)
        })
        .await;

    // The API servers' supervisors load the bundle without a restart. The certificate-authority is still down.
    let keeps_running = |it: &Instance| it.pid.is_some() && it.component != "etcd";
    let others: Vec<Instance> = before.into_iter().filter(keeps_running).collect();
    plane.until_ready_without_restarts(&others, Duration::from_secs(30)).await;
    let report = run.stop().await.expect("the checks succeed");
    println!("{}", report.text());
    assert_eq!(report.problems(), [""; 0]);
    // Failures during machine stalls are excused. The report above lists them.
    let excused = report.excused_writes();
    let failed = (report.failed_reads(), report.failed_writes(), report.failed_watches());
    assert_eq!(failed, (0, excused, 0), "requests failed during the restarts");
}
