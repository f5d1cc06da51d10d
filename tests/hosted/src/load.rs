//! Clients of a hosted control plane while it is hurt: `disruption`'s load and checker, at home in a node's network.
//! Refuses what must never happen, where it is asked to: a lost write, a missed event, a second leader.

use std::time::Duration;

use management_cluster::ManagementCluster;
use test_harness::eventually;
use test_load::{Disruption, Report, Settings, WorkSummary};

use crate::hosted::Hosted;
use crate::network::NodeNetwork;

/// Successes that show that clients are at work.
const AT_WORK: u64 = 30;
/// Clients give up a silent connection after 8 s and a request after 10 s.
const AT_WORK_LIMIT: Duration = Duration::from_secs(60);

/// A lease that nobody hands on is free after 15 s, and a standby of plain Pods looks every 4.4 s at the latest.
const LEASE_RUNS_OUT: Duration = Duration::from_secs(20);

/// Longer than any change takes, whatever befalls it: clients that went home before could not tell of its end.
const LONGEST: Duration = Duration::from_secs(3600);

/// Seconds without a renewal of a controller's lease. Two processors run three nodes, two control planes and the clients: 1.1 to
/// 2.9 were measured where a lease is handed over, 3.7 once with eight times the load. A renewal that etcd drops takes 6 and more,
/// a lease that runs out 13 and more. As with gaps, what the machine stood still itself does not count.
const LONGEST_PAUSE: f64 = 5.0;
/// Seconds without a read, or without a write, that succeeds. 1.1 at most were measured; an election of etcd, which somebody
/// notices, takes up to two. Who waits for longer has lost a connection without being told.
const LONGEST_GAP: f64 = 3.0;
/// Failed writes for each time that leadership of etcd moves (issue 5).
const FAILED_WRITES: u64 = 2;

/// Load that goes on until it is [ended](Self::end).
pub struct Load {
    /// Before what runs in it: dropped in this order.
    network: NodeNetwork,
    run: Option<Disruption>,
}

impl Load {
    /// Starts on a node, through the Service, what tests can have beside everything else; returns when clients are at work.
    pub async fn start(cluster: &ManagementCluster, node: u8, hosted: &Hosted<'_>) -> Self {
        let light = Settings {
            clients: 4,
            fresh_clients: 1,
            rate: 25.0,
            watches: 5,
            duration: LONGEST,
            ..Settings::light(hosted.kubeconfig())
        };
        Self::start_as(cluster, node, hosted, light).await
    }

    /// Starts as much as `settings` say, through the Service.
    pub async fn start_as(
        cluster: &ManagementCluster,
        node: u8,
        hosted: &Hosted<'_>,
        settings: Settings,
    ) -> Self {
        let network = NodeNetwork::enter(cluster, node);
        let servers = vec![hosted.server().trim_start_matches("https://").to_owned()];
        let settings = Settings { servers, ..settings };
        let run = network.run(Disruption::start(settings)).await.expect("the load begins");
        let load = Self { network, run: Some(run) };
        load.goes_on().await;
        load
    }

    /// Waits until more requests have succeeded.
    pub async fn goes_on(&self) {
        let (before, _) = self.so_far();
        eventually("requests succeed", AT_WORK_LIMIT, async || match self.so_far() {
            (succeeded, _) if succeeded >= before + AT_WORK => Ok(()),
            so_far => Err(so_far),
        })
        .await;
    }

    /// Writes down that something is done now.
    pub fn mark(&self, text: &str) {
        self.run.as_ref().unwrap().mark(text);
    }

    /// Writes down that some clocks of the control plane are wrong by so many seconds for a while.
    pub fn clocks_jump(&self, seconds: i32) {
        self.run.as_ref().unwrap().clocks_jump(seconds);
    }

    /// How many requests succeeded and failed so far.
    #[must_use]
    pub fn so_far(&self) -> (u64, u64) {
        self.run.as_ref().unwrap().so_far()
    }

    /// Ends it, reads everything back, and tells what clients noticed of `what`.
    pub async fn end(self, what: &str) -> Report {
        let report = self.report().await;
        let within = |work: &WorkSummary| format!("{} within {:.1} s", work.name, work.longest_wait);
        let worked: Vec<String> = report.work.iter().map(within).collect();
        println!(
            "{what}: longest gap of reads {:.1} s, of writes {:.1} s; {} requests failed, {} were told to retry, {} \
             succeeded; {} breaks of watches, the longest {:.1} s, {} relists; controllers paused {:.1} s, and did what \
             they were asked to: {}",
            report.longest_gap_of_reads.seconds,
            report.longest_gap_of_writes.seconds,
            report.failed(),
            report.told_to_retry(),
            report.succeeded(),
            report.watch_breaks(),
            report.watches.longest_break,
            report.watches.relists,
            report.longest_controller_pause(),
            worked.join(", "),
        );
        let text = report.text();
        let beginnings = ["  failed", "  told to retry", "the machine"];
        let worth_it = |line: &&str| beginnings.iter().any(|beginning| line.starts_with(beginning));
        text.lines().filter(worth_it).for_each(|line| println!("{line}"));
        assert_eq!(report.broken_promises(), [""; 0], "{what}: {text}");
        report
    }

    /// Ends it, reads everything back, and tells nothing but what happened.
    pub async fn report(mut self) -> Report {
        tokio::join!(self.goes_on(), self.until_renewed());
        let run = self.run.take().unwrap();
        self.network.run(run.stop()).await.expect("what happened is checked")
    }

    /// A pause of the controllers is measured up to the load's end: were that sooner than theirs, no limit of it could be passed.
    async fn until_renewed(&self) {
        let run = self.run.as_ref().unwrap();
        let before = run.renewed();
        let renewed = eventually("every lease is renewed", LONGEST, async || {
            let now = run.renewed();
            before.iter().find(|(name, at)| now.get(*name) == Some(*at)).map_or(Ok(()), Err)
        });
        let _the_report_tells = tokio::time::timeout(LEASE_RUNS_OUT, renewed).await;
    }
}

/// Where leadership of etcd moved so often: no read and no watch failed, few writes, and nobody stood still for long.
pub fn leadership_moved(report: &Report, moves: u64) {
    only_writes_failed(report, FAILED_WRITES * moves);
    goes_on(report);
}

/// Where the leader of etcd was killed: who reads or watches goes on at another member, and a client loses no more than the write that
/// was on its way. On a machine without processor time twenty clients lost nine (docs/hosted-measurements.md).
pub fn leader_killed(report: &Report) {
    only_writes_failed(report, clients(report) + excused(report));
}

fn only_writes_failed(report: &Report, most: u64) {
    assert_eq!((report.failed_reads(), report.failed_watches()), (0, 0), "{}", report.text());
    assert!(report.failed_writes() <= most, "more than {most} writes failed: {}", report.text());
}

/// Not one request failed, as where etcd is left alone, but for writes that the machine itself kept from it. That holds for
/// watches, too: when their API server ends, another one is there to begin them again.
pub fn nothing_failed(report: &Report) {
    let failed = (report.failed_reads(), report.failed_writes(), report.failed_watches());
    assert_eq!(failed, (0, excused(report), 0), "{}", report.text());
}

/// Failed writes that the machine is to blame for: one of each client, which waits while the machine stands still. More than that are
/// not the machine's alone.
fn excused(report: &Report) -> u64 {
    report.failed_in_standstills.min(clients(report))
}

fn clients(report: &Report) -> u64 {
    (report.load.clients + report.load.fresh_clients) as u64
}

/// And neither clients nor controllers stood still for long.
pub fn nobody_waited(report: &Report) {
    nothing_failed(report);
    goes_on(report);
}

fn goes_on(report: &Report) {
    for gap in [report.longest_gap_of_reads, report.longest_gap_of_writes] {
        assert!(gap.without_standstills < LONGEST_GAP, "{gap:?}: {}", report.text());
    }
    assert!(report.longest_controller_pause_without_standstills() <= LONGEST_PAUSE, "{}", report.text());
}

/// And no watch had to list again, after which no event is demanded of the time before. For several API servers: where there is one
/// only, all watches go to a successor that knows nothing from before its own start.
pub fn nothing_noticed(report: &Report) {
    nobody_waited(report);
    assert_eq!(report.watches.relists, 0, "{}", report.text());
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use test_load::model::{LeaseSummary, Operation, OperationSummary};

    use super::*;

    /// Whether a report of two clients is refused in which nothing happened but this.
    fn refuses(judge: fn(&Report), happened: impl FnOnce(&mut Report)) -> bool {
        let mut report = Report::default();
        (report.load.clients, report.load.fresh_clients) = (1, 1);
        happened(&mut report);
        catch_unwind(AssertUnwindSafe(|| judge(&report))).is_err()
    }

    /// The same where so many requests failed, so many of them while the machine stood still.
    fn refuses_failures(judge: fn(&Report), operation: Operation, times: u64, in_standstills: u64) -> bool {
        refuses(judge, |report| {
            let failed = [("HTTP 500".to_owned(), times)].into();
            report.operations.insert(operation, OperationSummary { failed, ..OperationSummary::default() });
            report.failed_in_standstills = in_standstills;
        })
    }

    #[test]
    fn any_request_that_failed_is_a_failure_but_for_writes_that_the_machine_is_to_blame_for() {
        assert!(!refuses(nothing_failed, |_| ()));
        for operation in Operation::ALL {
            assert!(refuses_failures(nothing_failed, operation, 1, 0), "{operation:?}");
            let of_the_machine = refuses_failures(nothing_failed, operation, 1, 1);
            assert_eq!(of_the_machine, !operation.changes(), "{operation:?}");
        }
        assert!(!refuses_failures(nothing_failed, Operation::Write, 2, 2));
        assert!(refuses_failures(nothing_failed, Operation::Write, 3, 3), "more than there are clients");
    }

    #[test]
    fn a_new_leader_of_etcd_costs_few_writes_and_nothing_else() {
        let moved: fn(&Report) = |report| leadership_moved(report, 1);
        for judge in [moved, leader_killed] {
            assert!(refuses_failures(judge, Operation::Read, 1, 0));
            assert!(refuses_failures(judge, Operation::Watch, 1, 0));
            assert!(!refuses_failures(judge, Operation::Write, 2, 0));
            assert!(refuses_failures(judge, Operation::Write, 3, 0));
        }
        assert!(refuses_failures(moved, Operation::Write, 3, 1));
        assert!(!refuses_failures(leader_killed, Operation::Write, 3, 1), "the machine stood still as well");
    }

    #[test]
    fn who_waits_for_long_notices_it_though_nothing_failed() {
        who_waits_for_long_notices_it(nothing_noticed);
        who_waits_for_long_notices_it(|report| leadership_moved(report, 1));
    }

    fn who_waits_for_long_notices_it(judge: fn(&Report)) {
        let noticed = |gap_of_reads, gap_of_writes, pause| {
            refuses(judge, |report| {
                report.longest_gap_of_reads.without_standstills = gap_of_reads;
                report.longest_gap_of_writes.without_standstills = gap_of_writes;
                let lease = LeaseSummary::default();
                report.leases = vec![LeaseSummary { longest_pause_without_standstills: pause, ..lease }];
            })
        };
        assert!(!noticed(2.9, 2.9, 2.9));
        assert!(noticed(3.0, 0.2, 1.1) && noticed(0.2, 3.0, 1.1) && noticed(0.2, 0.2, 13.2));
    }

    #[test]
    fn a_watch_that_had_to_list_again_is_noticed() {
        assert!(!refuses(nothing_noticed, |_| ()));
        assert!(refuses(nothing_noticed, |report| report.watches.relists = 1));
        assert!(!refuses(nobody_waited, |report| report.watches.relists = 1));
    }
}
