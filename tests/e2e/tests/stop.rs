//! A stop at any moment of a start ends everything within its budget and leaves no process behind; the next start goes on with
//! what there is.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

use std::time::Duration;

use base_names::files;
use base_process::ChildEnding;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{ControlPlane, Instance, SMALLEST, assert_nothing_left, eventually};
use tokio::time::Instant;

/// Of everything, from SIGTERM to the last process: kube-apiserver's drain takes most of it.
const BUDGET: Duration = Duration::from_secs(60);
/// What is started, and how many stops must come before everything is ready. The smallest goes through the same steps in less time.
const MOMENTS: [(&[&str], u32); 2] = [(&[], 10), (&SMALLEST, 20)];
/// Starts differ: of each, so many stops may come too late, and there is another one for each.
const TOO_LATE: u32 = 7;
/// Every so many moments a state directory is started again, the first one when there is hardly anything in it.
const STARTED_AGAIN: u32 = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_at_any_moment_of_a_start_leaves_nothing_behind() {
    let mut random =
        std::env::var("PILOTHOUSE_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(|| {
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos() as u64
        });
    println!("PILOTHOUSE_SEED={random}");
    // It brings all binaries into memory, so that the next ones take as long as those that are stopped.
    a_start_takes(&SMALLEST).await;
    for (arguments, moments) in MOMENTS {
        starts_are_stopped(arguments, moments, &mut random).await;
    }
}

async fn starts_are_stopped(arguments: &[&str], moments: u32, random: &mut u64) {
    let mut start = a_start_takes(arguments).await;
    let mut longest = Duration::ZERO;
    let (mut moment, mut too_late) = (0, 0);
    while moment < moments + too_late {
        // One step of SplitMix64: moments differ, and a seed repeats them.
        *random = random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = *random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        // Equal parts of the start get one stop each, somewhere within them; one for another that was too late comes at any time.
        let slot = start / moments;
        let (begins, length) = if moment < moments { (slot * moment, slot) } else { (Duration::ZERO, start) };
        let after = begins + length.mul_f64(((mixed >> 11) as f64) / ((1_u64 << 53) as f64));

        let mut plane = ControlPlane::starting(arguments);
        tokio::time::sleep(after).await;
        let asked = Instant::now();
        let ending = plane.stop().await;
        assert!(
            matches!(ending, ChildEnding::Exited(0 | 130 | 143)),
            "after {after:?}: {ending:?}: {}",
            plane.output()
        );
        assert_nothing_left(&plane.state_directory(), Duration::from_secs(2)).await;
        let took = asked.elapsed();
        assert!(took < BUDGET, "the stop after {after:?} took {took:?}: {}", plane.output());
        let killed = kills(&plane);
        assert!(killed.is_empty(), "the stop after {after:?} took {took:?} and SIGKILL: {killed:#?}");
        if plane.output().contains(READY) {
            // This start was over by then: the moments that are left come within such a one.
            start = start.min(after);
            too_late += 1;
            assert!(too_late <= TOO_LATE, "{too_late} of {} stops hit no start", moment + 1);
        }
        longest = longest.max(took);
        if moment % STARTED_AGAIN == 1 {
            goes_on_with_what_there_is(&mut plane, after).await;
        }
        moment += 1;
    }
    println!("{moments} stops within {start:?}, {too_late} others too late, the longest took {longest:?}");
}

/// Starts it again on what a stop `after` so long left half done.
async fn goes_on_with_what_there_is(plane: &mut ControlPlane, after: Duration) {
    let bundle = plane.state_directory().join(files::TRUST).join(files::CLUSTER_BUNDLE);
    let trusted = std::fs::read(&bundle).ok();
    plane.start();
    plane.until_ready(Duration::from_secs(120)).await;
    println!("started again after {after:?}, with a CA from before: {}", trusted.is_some());
    assert!(trusted.is_none_or(|trusted| trusted == std::fs::read(&bundle).unwrap()), "another CA");
}

/// What `pilothouse up` prints when everything is ready.
const READY: &str = "is ready at https://";

async fn a_start_takes(arguments: &[&str]) -> Duration {
    let began = Instant::now();
    let mut plane = ControlPlane::starting(arguments);
    let announced = async || if plane.output().contains(READY) { Ok(()) } else { Err(plane.output()) };
    eventually("a start", Duration::from_secs(120), announced).await;
    let took = began.elapsed();
    plane.stop().await;
    took
}

/// Lines of all logs that tell of a process that did not end by itself: `pilothouse up` says so of a supervisor, and a
/// supervisor of its child.
fn kills(plane: &ControlPlane) -> Vec<String> {
    let logs = std::fs::read_dir(plane.state_directory().join("instances")).into_iter().flatten().flatten();
    let lines = logs.flat_map(|instance| {
        let log = std::fs::read_to_string(instance.path().join("log")).unwrap_or_default();
        log.lines().map(str::to_owned).collect::<Vec<_>>()
    });
    let told = ["did not end in time and is killed", "SIGKILL sent"];
    lines.filter(|line| told.iter().any(|told| line.contains(told))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_command_leaves_nothing_behind_and_its_data_serves_again() {
    let mut plane = ControlPlane::ready(&["--etcd=5"]).await;
    let client = test_harness::client(&plane.kubeconfig()).await;
    test_harness::create_namespace(&client, "kept").await;
    kill(Pid::from_raw(plane.pid().cast_signed()), Signal::SIGKILL).unwrap();
    assert_nothing_left(&plane.state_directory(), BUDGET).await;

    plane.start();
    plane.until_ready(Duration::from_secs(120)).await;
    let five_vote = |instances: &[Instance]| {
        let mut told = instances.iter().filter_map(|instance| instance.details.get("members"));
        told.any(|members| members == "etcd-0, etcd-1, etcd-2, etcd-3, etcd-4")
    };
    plane.until("etcd's leader lists five voters", Duration::from_secs(30), five_vote).await;
    let client = test_harness::client(&plane.kubeconfig()).await;
    let namespaces: kube::Api<k8s_openapi::api::core::v1::Namespace> = kube::Api::all(client);
    assert!(
        namespaces.get_opt("kept").await.unwrap().is_some(),
        "what was written before the kill is still there"
    );
}
