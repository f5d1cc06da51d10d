//! One run: starts a control plane and load, applies the plan's events and checks the invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pki_certificates::RotationTarget;
use test_load::{Disruption, Report, Settings};
use tokio::time::{Instant, sleep};

use crate::explorer::clock::Clock;
use crate::explorer::contents::same_in_etcd;
use crate::explorer::faults::{ActiveFaults, Targets, apply, small_volume};
use crate::explorer::members::{client_urls, peer_ports};
use crate::explorer::operations::Operations;
use crate::explorer::plan::{INSTANCES, Plan};
use crate::explorer::replicas;
use crate::{LocalPlane, Rotation, START_TIMEOUT, eventually};

/// From the last fault until everything is ready. A member may have to rejoin while API servers
/// start.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Covers the rotations: two rounds of restarts and the certificate reloads.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(300);
/// Short overlaps suffice, because all clients here reload their kubeconfig.
const OVERLAPS: [&str; 2] = [
    "--set=certificateAuthority.rotation.certificateAuthorityOverlap=5s",
    "--set=certificateAuthority.rotation.serviceAccountKeyOverlap=5s",
];
const HEALTH_AGE: Duration = Duration::from_secs(3);
const COMPARE_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of successful requests that shows that the load is running.
const MIN_SUCCESSES: u64 = 100;

/// These certificates are renewed constantly, to expose bugs that only occur during a renewal.
const SHORT_LIVED: [&str; 6] = [
    "etcd-server",
    "etcd-peer",
    "etcd-member-client",
    "apiserver-serving",
    "apiserver-etcd-client",
    "apiserver-front-proxy-client",
];
const LIFETIME: Duration = Duration::from_secs(40);

/// The result of a run.
pub struct Outcome {
    /// The plan that was applied.
    pub plan: Plan,
    /// What the clients observed.
    pub report: Report,
    /// The time from the last event until everything was ready.
    pub recovery_time: Duration,
    /// The number of completed rotations. All CAs count as one.
    pub replaced: u64,
    /// The number of objects that were compared between the API and each etcd member.
    pub objects: usize,
    /// Violations that clients cannot see, such as diverging members or unusable snapshots.
    pub found: Vec<String>,
}

impl Outcome {
    /// All invariant violations.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let mut violations = self.report.problems();
        violations.extend_from_slice(&self.found);
        violations
    }

    /// A one-line summary.
    #[must_use]
    pub fn text(&self) -> String {
        let report = &self.report;
        format!(
            "{}: {} events; {} requests succeeded, {} failed; longest gap of writes {:.1} s, of reads {:.1} s; \
             controllers paused {:.1} s; ready {:.1?} after the last event; \
             {} rotations; {} objects in each member; {} writes lost, {} events missed",
            self.plan.about,
            self.plan.steps.len(),
            report.succeeded(),
            report.failed(),
            report.longest_write_gap.seconds,
            report.longest_read_gap.seconds,
            report.longest_controller_pause(),
            self.recovery_time,
            self.replaced,
            self.objects,
            report.writes.lost.len(),
            report.watches.missed.len()
        )
    }
}

/// Starts a control plane, applies the plan and checks the result.
///
/// # Panics
/// If the control plane is not ready before the plan or does not recover. Its logs are printed.
pub async fn run(plan: &Plan) -> Outcome {
    // Print the plan first, so that it can be replayed after any failure.
    println!("{}", plan.text());
    let (mut plane, clock) = started(plan).await;
    let instances = plane.status().await.expect("the status can be read");
    let names: BTreeSet<&str> = instances.iter().map(|instance| instance.name.as_str()).collect();
    assert_eq!(names, BTreeSet::from(INSTANCES), "plans must name the actual instances");
    let (peer_ports, client_urls) = (peer_ports(&instances), client_urls(&instances));
    let small = small_volume(&plane).await;
    let targets = Targets { peer_ports, client_urls, small, clock };

    let length: Duration = plan.steps.iter().map(|step| step.after).sum();
    let settings = Settings {
        duration: length * 3 + RECOVERY_TIMEOUT * 2 + ROTATION_TIMEOUT,
        check_timeout: RECOVERY_TIMEOUT,
        ..Settings::light(plane.kubeconfig())
    };
    let load = Disruption::start(settings).await.expect("the load begins");
    until_requests_succeed(&load).await;
    let (mut faults, mut requested) = (ActiveFaults::default(), BTreeSet::new());
    let mut operations = Operations::of(plane.state_directory());
    let began = Instant::now();
    for step in &plan.steps {
        // Keep to the plan's timing, even while operator actions are in progress.
        operations.until(Instant::now() + step.after, &mut plane).await;
        println!("{:.1?}: {}", began.elapsed(), step.event);
        load.mark(&step.event.to_string());
        requested.extend(apply(&mut plane, &step.event, &targets, &mut faults, &mut operations).await);
    }
    faults.finish().await;
    operations.up_again(&mut plane).await;
    let last = Instant::now();
    let mut found = operations.finish().await;
    // Health endpoints may still report the state from before the last fault.
    sleep(HEALTH_AGE).await;
    plane.until_ready(RECOVERY_TIMEOUT).await;
    let recovery_time = last.elapsed();
    let replaced = rotated(&plane, &requested).await;
    plane.until_ready(RECOVERY_TIMEOUT).await;
    until_requests_succeed(&load).await;
    let objects = same(&plane, load.namespace(), &targets.client_urls).await.unwrap_or_else(|difference| {
        found.push(format!("the API and etcd differ: {difference}"));
        0
    });
    let report = load.stop().await.expect("the final checks run");
    let difference = agree(&plane, &targets.client_urls).await;
    found.extend(difference.map(|difference| format!("members differ: {difference}")));
    Outcome { plan: plan.clone(), report, recovery_time, replaced, objects, found }
}

/// Starts the control plane. libfaketime is only loaded for plans that have clock events.
async fn started(plan: &Plan) -> (LocalPlane, Option<Clock>) {
    let lifetimes = SHORT_LIVED
        .map(|profile| format!("--set=certificateAuthority.lifetimes.{profile}={}s", LIFETIME.as_secs()));
    let flags: Vec<&str> = lifetimes.iter().map(String::as_str).chain(OVERLAPS).collect();
    let mut plane = LocalPlane::planned(&flags);
    let clock = plan.sets_the_clock().then(|| Clock::next_to(&plane.state_directory()));
    if let Some(clock) = &clock {
        let environment = clock.environment();
        plane.set_environment(&environment.each_ref().map(|(name, value)| (name.as_str(), value.as_str())));
    }
    plane.start();
    plane.until_ready(START_TIMEOUT).await;
    (plane, clock)
}

/// Waits until all requested rotations have finished, and returns their number. Clock jumps do not
/// extend the timeout, because rotations only count the time that they observed passing.
async fn rotated(plane: &LocalPlane, requested: &BTreeSet<RotationTarget>) -> u64 {
    let reported = eventually("all rotations finish", ROTATION_TIMEOUT, async || {
        let reported = plane.rotations().await;
        let finished = |what: RotationTarget| {
            let finished = |it: &Rotation| !it.in_progress && (it.key > 1 || !requested.contains(&what));
            reported.get(what.name()).is_some_and(finished)
        };
        if RotationTarget::ALL.into_iter().all(finished) {
            Ok(reported)
        } else {
            Err(format!("{reported:#?}"))
        }
    })
    .await;
    reported.values().map(|rotation| rotation.key - 1).sum()
}

/// Compares the members. Retries, since a member may lag or be compacting.
async fn agree(plane: &LocalPlane, client_urls: &BTreeMap<String, String>) -> Option<String> {
    let endpoints: Vec<String> = client_urls.values().cloned().collect();
    again(async || replicas::agree(&plane.state_directory(), &endpoints).await).await.err()
}

/// Compares the API with etcd. Retries, since an API server may be restarting. That cannot hide a
/// loss.
async fn same(
    plane: &LocalPlane,
    namespace: &str,
    client_urls: &BTreeMap<String, String>,
) -> Result<usize, String> {
    let (kubeconfig, state) = (plane.kubeconfig(), plane.state_directory());
    again(async || same_in_etcd(&kubeconfig, namespace, &state, client_urls).await).await
}

async fn again<T>(mut check: impl AsyncFnMut() -> Result<T, String>) -> Result<T, String> {
    let until = Instant::now() + COMPARE_TIMEOUT;
    loop {
        match check().await {
            Err(_difference) if Instant::now() < until => sleep(Duration::from_secs(1)).await,
            reported => return reported,
        }
    }
}

async fn until_requests_succeed(load: &Disruption) {
    let (before, _) = load.request_counts();
    eventually("requests succeed", PROGRESS_TIMEOUT, async || match load.request_counts() {
        (succeeded, _) if succeeded >= before + MIN_SUCCESSES => Ok(()),
        so_far => Err(so_far),
    })
    .await;
}
