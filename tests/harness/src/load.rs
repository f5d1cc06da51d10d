//! Runs `test-load` against a control plane, and asserts on the disruption that it observes.

use std::path::PathBuf;
use std::time::Duration;

use base_names::timings::REQUEST_TIMEOUT;
use management_cluster::ManagementCluster;
use test_load::{Disruption, Report, Settings, WorkSummary};

use crate::hosted::HostedApi;
use crate::network::NetworkNamespace;
use crate::{Plane, eventually};

/// The number of successful requests that counts as progress.
const PROGRESS_REQUESTS: u64 = 30;
/// Clients time out an unresponsive connection after 8 s, and a request after 10 s.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// A lease expires after 15 s, and a standby polls it at least every 4.4 s.
const LEASE_EXPIRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Longer than any change takes with any fault, so that the load covers the whole change.
const MAX_LOAD_DURATION: Duration = Duration::from_secs(3600);

/// The longest allowed time without a renewal of a controller's lease, excluding stalls.
///
/// A leader stops up to 2 s after its last renewal, and a standby polls at least every 4.4 s. The exit
/// and the release get 1.8 s. An expired lease takes at least 13 s.
const MAX_PAUSE_SECONDS: f64 = 8.2;
/// The same for a lease that keeps its leader. A renewal is due after 2 s, and one that etcd drops
/// takes at least 5 s more.
const MAX_PAUSE_OF_ONE_LEADER_SECONDS: f64 = 6.0;
/// The longest allowed time until a controller processes a new object, excluding stalls.
///
/// The slowest documented case takes 7.2 s (both controllers rolled), or 12.2 s on a machine that
/// is 1.7 times slower. An expired lease takes at least 13 s, plus 1.6 s to fill the caches.
const MAX_CONTROLLER_WAIT_SECONDS: f64 = 12.5;
/// The longest allowed time without a successful read or write, excluding stalls.
///
/// The longest measured gap was 1.1 s, and an etcd election takes up to 2 s. A longer gap means
/// that a connection was lost silently.
const MAX_GAP_SECONDS: f64 = 3.0;

/// Load that runs until [`Self::finish`] or [`Self::report`] is called.
pub struct Load {
    /// The clients' network, unless it is the test's. Declared first, so that the runtime is dropped
    /// before the run.
    network: Option<NetworkNamespace>,
    run: Option<Disruption>,
}

impl Load {
    /// Starts a light load that outlasts faults and restarts. Returns once requests succeed.
    pub async fn on(plane: &impl Plane) -> Self {
        Self::on_with(plane, light(plane.admin_kubeconfig().await)).await
    }

    /// Like [`Self::on`], with clients that wait for as long as kube-apiserver does.
    pub async fn patient(plane: &impl Plane) -> Self {
        let settings = light(plane.admin_kubeconfig().await);
        Self::on_with(plane, Settings { request_timeout: REQUEST_TIMEOUT, ..settings }).await
    }

    async fn on_with(plane: &impl Plane, settings: Settings) -> Self {
        let address =
            eventually("the API has an address", PROGRESS_TIMEOUT, async || plane.api_address().await).await;
        let settings = Settings {
            servers: vec![address.socket.to_string()],
            check_timeout: 2 * PROGRESS_TIMEOUT,
            ..settings
        };
        Self::start_in(address.enter().unwrap(), settings).await
    }

    /// Starts a light load from `node` through the Service. Returns once requests succeed.
    pub async fn start(cluster: &ManagementCluster, node: u8, hosted: &HostedApi<'_>) -> Self {
        Self::start_with(cluster, node, hosted, light(hosted.kubeconfig())).await
    }

    /// Like [`Self::start`], with custom settings.
    pub async fn start_with(
        cluster: &ManagementCluster,
        node: u8,
        hosted: &HostedApi<'_>,
        settings: Settings,
    ) -> Self {
        let network = NetworkNamespace::enter(cluster, node);
        let servers = vec![hosted.server().trim_start_matches("https://").to_owned()];
        Self::start_in(Some(network), Settings { servers, ..settings }).await
    }

    async fn start_in(network: Option<NetworkNamespace>, settings: Settings) -> Self {
        let run = run_in(network.as_ref(), Disruption::start(settings)).await.expect("the load starts");
        let load = Self { network, run: Some(run) };
        load.wait_for_progress().await;
        load
    }

    /// Returns the namespace that the load writes to.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.run.as_ref().unwrap().namespace()
    }

    /// Waits until more requests have succeeded.
    pub async fn wait_for_progress(&self) {
        let (before, _) = self.request_counts();
        eventually("requests succeed", PROGRESS_TIMEOUT, async || match self.request_counts() {
            (succeeded, _) if succeeded >= before + PROGRESS_REQUESTS => Ok(()),
            counts => Err(counts),
        })
        .await;
    }

    /// Adds a label at the current time to the report.
    pub fn mark(&self, text: &str) {
        self.run.as_ref().unwrap().mark(text);
    }

    /// Pauses or resumes the clients.
    pub fn set_paused(&self, paused: bool) {
        self.run.as_ref().unwrap().set_paused(paused);
    }

    /// Records that some clocks in the control plane are temporarily off by `seconds`.
    pub fn record_clock_jump(&self, seconds: i32) {
        self.run.as_ref().unwrap().record_clock_jump(seconds);
    }

    /// Returns the numbers of successful and failed requests so far.
    #[must_use]
    pub fn request_counts(&self) -> (u64, u64) {
        self.run.as_ref().unwrap().request_counts()
    }

    /// Stops the load and prints a summary labeled `what`.
    ///
    /// Panics on a consistency violation, or if the machine stalled so much that the run is
    /// invalid.
    pub async fn finish(self, what: &str) -> Report {
        let report = self.report().await;

        let within = |work: &WorkSummary| format!("{} within {:.1} s", work.name, work.longest_wait);
        let worked: Vec<String> = report.work.iter().map(within).collect();
        println!(
            "{what}: longest read gap {:.1} s, write gap {:.1} s; {} requests failed, {} retryable, {} \
             succeeded; {} watch breaks, longest {:.1} s, {} relists; controllers paused {:.1} s and \
             processed new objects: {}",
            report.longest_read_gap.seconds,
            report.longest_write_gap.seconds,
            report.failed(),
            report.retryable(),
            report.succeeded(),
            report.watch_breaks(),
            report.watches.longest_break,
            report.watches.relists,
            report.longest_controller_pause(),
            worked.join(", "),
        );

        let text = report.text();
        let prefixes = ["  failed", "  retryable", "the machine"];
        let is_detail = |line: &&str| prefixes.iter().any(|prefix| line.starts_with(prefix));
        text.lines().filter(is_detail).for_each(|line| println!("{line}"));

        assert_eq!(report.problems(), [""; 0], "{what}: {text}");
        report
    }

    /// Stops the load and returns the report, without printing or asserting anything.
    pub async fn report(mut self) -> Report {
        tokio::join!(self.wait_for_progress(), self.until_controllers_work());
        let run = self.run.take().unwrap();
        run_in(self.network.as_ref(), run.stop()).await.expect("the final checks succeed")
    }

    /// Waits until every controller has renewed its lease and processed another object.
    ///
    /// Pauses and waits are measured only until the load stops, so stopping earlier would hide
    /// them.
    async fn until_controllers_work(&self) {
        let run = self.run.as_ref().unwrap();
        let (renewed, processed) = (run.renewed(), run.processed_probes());
        let working = eventually("every controller works", MAX_LOAD_DURATION, async || {
            let (renewed_now, processed_now) = (run.renewed(), run.processed_probes());
            let paused = renewed.keys().find(|name| renewed_now.get(*name) == renewed.get(*name));
            let idle = processed.keys().find(|name| processed_now.get(*name) == processed.get(*name));
            paused.or(idle).map_or(Ok(()), Err)
        });
        // After a timeout, the report shows the long pause or wait.
        let _timed_out = tokio::time::timeout(LEASE_EXPIRY_TIMEOUT, working).await;
    }
}

/// A load that leaves CPU time for test nodes.
fn light(kubeconfig: PathBuf) -> Settings {
    Settings {
        clients: 4,
        fresh_clients: 1,
        rate: 25.0,
        watches: 5,
        duration: MAX_LOAD_DURATION,
        ..Settings::light(kubeconfig)
    }
}

async fn run_in<T: Send + 'static>(
    network: Option<&NetworkNamespace>,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    match network {
        Some(network) => network.run(work).await,
        None => tokio::spawn(work).await.unwrap(),
    }
}

/// Asserts that a crash of the etcd leader failed at most the in-flight write of each client.
///
/// On a CPU-starved machine, nine writes of twenty clients failed.
pub fn assert_leader_crash(report: &Report) {
    let clients = (report.load.clients + report.load.fresh_clients) as u64;
    let max = clients + report.excused_writes();
    assert_eq!((report.failed_reads(), report.failed_watches()), (0, 0), "{}", report.text());
    assert!(report.failed_writes() <= max, "more than {max} writes failed: {}", report.text());
}

/// Asserts that no request failed, except for writes that a machine stall explains.
///
/// This includes watches, which must restart on another API server when theirs exits.
pub fn assert_no_failures(report: &Report) {
    let failed = (report.failed_reads(), report.failed_writes(), report.failed_watches());
    assert_eq!(failed, (0, report.excused_writes(), 0), "{}", report.text());
}

/// Asserts that a planned change of etcd failed no request, not even during a stall, and caused no long delay.
pub fn assert_planned_etcd_change(report: &Report) {
    let failed = (report.failed_reads(), report.failed_writes(), report.failed_watches());
    assert_eq!(failed, (0, 0, 0), "{}", report.text());
    assert_short_delays(report);
}

/// Asserts that no request failed, and that neither clients nor controllers had a long delay.
pub fn assert_no_delays(report: &Report) {
    assert_no_failures(report);
    assert_short_delays(report);
}

fn assert_short_delays(report: &Report) {
    for gap in [report.longest_read_gap, report.longest_write_gap] {
        assert!(gap.without_stalls < MAX_GAP_SECONDS, "{gap:?}: {}", report.text());
    }
    for lease in &report.leases {
        let bound = if lease.tenures.len() > 1 { MAX_PAUSE_SECONDS } else { MAX_PAUSE_OF_ONE_LEADER_SECONDS };
        assert!(lease.longest_pause_without_stalls <= bound, "{}", report.text());
    }
    assert_controllers_resumed(report);
}

/// Asserts that the controllers processed every new object sooner than a lease could have expired.
pub fn assert_controllers_resumed(report: &Report) {
    let wait = report.longest_wait_for_controllers_without_stalls();
    assert!(
        wait <= MAX_CONTROLLER_WAIT_SECONDS,
        "a controller took {wait} s to process an object, more than {MAX_CONTROLLER_WAIT_SECONDS} s: {}",
        report.text()
    );
}

/// Like [`assert_no_delays`], and also asserts that no watch had to relist.
///
/// This needs several API servers. With one, all watches move to a server with an empty cache.
pub fn assert_no_disruption(report: &Report) {
    assert_no_delays(report);
    assert_eq!(report.watches.relists, 0, "{}", report.text());
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use test_load::model::{LeaseSummary, Operation, OperationSummary};

    use super::*;

    /// Returns whether the assertion fails for an otherwise empty report of two clients.
    fn rejects(assertion: fn(&Report), happened: impl FnOnce(&mut Report)) -> bool {
        let mut report = Report::default();
        (report.load.clients, report.load.fresh_clients) = (1, 1);
        happened(&mut report);
        catch_unwind(AssertUnwindSafe(|| assertion(&report))).is_err()
    }

    /// Like `rejects`, with `times` failed requests, of which stalls explain `in_stalls`.
    fn rejects_failures(assertion: fn(&Report), operation: Operation, times: u64, in_stalls: u64) -> bool {
        rejects(assertion, |report| {
            let failed = [("HTTP 500".to_owned(), times)].into();
            report.operations.insert(operation, OperationSummary { failed, ..OperationSummary::default() });
            report.failed_in_stalls = in_stalls;
        })
    }

    #[test]
    fn only_writes_during_a_stall_are_excused() {
        assert!(!rejects(assert_no_failures, |_| ()));
        for operation in Operation::ALL {
            assert!(rejects_failures(assert_no_failures, operation, 1, 0), "{operation:?}");
            let during_stall = rejects_failures(assert_no_failures, operation, 1, 1);
            assert_eq!(during_stall, !operation.is_write(), "{operation:?}");
        }
        assert!(!rejects_failures(assert_no_failures, Operation::Write, 2, 2));
        assert!(rejects_failures(assert_no_failures, Operation::Write, 3, 3), "more than there are clients");
    }

    #[test]
    fn only_a_crash_of_the_etcd_leader_may_fail_a_few_writes() {
        for operation in Operation::ALL {
            assert!(rejects_failures(assert_planned_etcd_change, operation, 1, 1), "{operation:?}");
        }

        assert!(rejects_failures(assert_leader_crash, Operation::Read, 1, 0));
        assert!(rejects_failures(assert_leader_crash, Operation::Watch, 1, 0));
        assert!(!rejects_failures(assert_leader_crash, Operation::Write, 2, 0));
        assert!(rejects_failures(assert_leader_crash, Operation::Write, 3, 0));
        assert!(!rejects_failures(assert_leader_crash, Operation::Write, 3, 1), "a stall explains one");
    }

    #[test]
    fn a_slow_machine_passes_and_an_expired_lease_fails() {
        let waited = |seconds| {
            let work = WorkSummary { longest_wait_without_stalls: seconds, ..WorkSummary::default() };
            rejects(assert_no_disruption, |report| report.work = vec![work])
        };
        assert!(!waited(7.2 * 1.7) && waited(13.0));
    }

    #[test]
    fn a_long_delay_fails_without_a_failed_request() {
        rejects_long_delays(assert_no_disruption);
        rejects_long_delays(assert_planned_etcd_change);
    }

    fn rejects_long_delays(assertion: fn(&Report)) {
        let is_rejected = |gap_of_reads, gap_of_writes, pause| {
            rejects(assertion, |report| {
                report.longest_read_gap.without_stalls = gap_of_reads;
                report.longest_write_gap.without_stalls = gap_of_writes;
                let lease = LeaseSummary::default();
                report.leases = vec![LeaseSummary { longest_pause_without_stalls: pause, ..lease }];
            })
        };
        assert!(!is_rejected(2.9, 2.9, 2.9));
        assert!(is_rejected(0.2, 0.2, 7.0), "etcd has dropped a renewal");
        assert!(is_rejected(3.0, 0.2, 1.1) && is_rejected(0.2, 3.0, 1.1) && is_rejected(0.2, 0.2, 13.2));
    }

    #[test]
    fn a_relist_counts_as_disruption() {
        assert!(!rejects(assert_no_disruption, |_| ()));
        assert!(rejects(assert_no_disruption, |report| report.watches.relists = 1));
        assert!(!rejects(assert_no_delays, |report| report.watches.relists = 1));
    }
}
