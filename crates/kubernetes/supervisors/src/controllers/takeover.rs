//! Decides when a standby looks up the leader's Pod, and whether that Pod proves that the leader has
//! exited (`docs/design/supervisors.md#lease-release`). No I/O.
//!
//! A tenant can write the Lease, so its content must not cause arbitrary or unlimited lookups.

use std::time::Duration;

use base_names::timings::LeaseTimings;
use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use k8s_openapi::jiff::SignedDuration;

/// The retry period, at which a leader renews its Lease.
const RENEW_INTERVAL: Duration = LeaseTimings::UPSTREAM.retry_period;
/// The time from one renewal until the next one is overdue.
pub(crate) const OVERDUE_AFTER: Duration = RENEW_INTERVAL.saturating_add(SHORT_INTERVAL);
/// The time from a leader's last renewal until its Pod shows the exit. A leader exits before its next
/// renewal, and a kubelet reports that within about 2 s. Until then, a standby polls at the short
/// interval.
const REPORTED_AFTER: Duration = RENEW_INTERVAL.saturating_add(Duration::from_secs(2));
/// The pause between reads while a renewal is slightly late.
const SHORT_INTERVAL: Duration = Duration::from_millis(250);
/// After this time the Lease has expired, and a release gains nothing.
const LEASE_DURATION: Duration = LeaseTimings::UPSTREAM.duration;
/// A standby earns one lookup in this time, and saves up to [`BURST`] of them
/// (`docs/design/management-cluster.md#api-load`).
const LOOKUP_COST: Duration = Duration::from_secs(60);
const BURST: u32 = 40;

/// Tracks the renewals of another replica. Times are monotonic, from any origin.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    last: Option<Renewal>,
    /// The limit on lookups: each one moves this time [`LOOKUP_COST`] further into the future, and
    /// none is allowed while it is too far ahead.
    earned_at: Duration,
}

/// One version of the Lease.
#[derive(Debug, Clone, Copy)]
struct Renewal {
    version: u64,
    /// When the version was written or, if that is unknown, first seen.
    at: Duration,
}

impl Renewals {
    /// Records a new version that was written `age` ago, and returns the time until the next one is
    /// overdue. Returns `None` for a known version or an implausible age.
    ///
    /// The age compares the clocks of two nodes. It only times the next read, and is no part of the
    /// proof that the leader has exited.
    pub(crate) fn record_fresh_renewal(
        &mut self,
        version: u64,
        age: SignedDuration,
        now: Duration,
    ) -> Option<Duration> {
        let is_new = self.last.is_none_or(|last| last.version != version);
        let age = Duration::try_from(age).ok()?;
        if !is_new || age > RENEW_INTERVAL {
            return None;
        }

        self.last = Some(Renewal { version, at: now.checked_sub(age)? });
        Some(OVERDUE_AFTER.saturating_sub(age))
    }

    /// Records a read of the Lease, and returns for how long it has had this version.
    fn record_read(&mut self, version: u64, now: Duration) -> Duration {
        let changed_at = match self.last {
            Some(last) if last.version == version => last.at,
            _ => now,
        };
        self.last = Some(Renewal { version, at: changed_at });
        now.saturating_sub(changed_at)
    }

    /// Records a read of the Lease, and spends one lookup of the holder's Pod if a renewal is overdue.
    /// Returns the pause after that lookup, or `None` if no renewal is overdue, the Lease has expired,
    /// or the lookups are used up.
    pub(crate) fn try_claim_lookup(&mut self, version: u64, now: Duration) -> Option<Duration> {
        let unchanged = self.record_read(version, now);
        if !(OVERDUE_AFTER..LEASE_DURATION).contains(&unchanged) {
            return None;
        }

        // A slow etcd often delays renewals a little. That must not use up all lookups.
        let is_slightly_late = unchanged < REPORTED_AFTER;
        let burst = if is_slightly_late { BURST / 2 } else { BURST };
        if !self.try_spend_lookup(burst, now) {
            return None;
        }

        Some(if is_slightly_late { SHORT_INTERVAL } else { OVERDUE_AFTER })
    }

    /// Counts one lookup, unless more than `burst` lookups would then be unearned. Returns whether
    /// the lookup is allowed.
    fn try_spend_lookup(&mut self, burst: u32, now: Duration) -> bool {
        let earned_at = self.earned_at.max(now) + LOOKUP_COST;
        if earned_at > now + LOOKUP_COST * burst {
            return false;
        }

        self.earned_at = earned_at;
        true
    }
}

/// Returns the Pod that `holder` names, if it is named like another Pod of the Deployment of `own`.
pub(crate) fn replica_of<'a>(holder: &'a str, own: &str) -> Option<&'a str> {
    let (pod, _uuid) = holder.split_once('_')?;
    let is_sibling = deployment_of(pod)? == deployment_of(own)?;
    (is_sibling && pod != own && base_names::is_dns_label(pod)).then_some(pod)
}

/// Returns the Deployment in a Pod name of the form `DEPLOYMENT-HASH-SUFFIX`.
fn deployment_of(pod: &str) -> Option<&str> {
    pod.rsplitn(3, '-').nth(2)
}

/// Returns whether the kubelet has seen the exit of the run of `container` that holds `lease`.
///
/// A status can be outdated, and a later run may lead by now. The times identify the run. All of them
/// come from the clock of the holder's node.
pub(crate) fn has_exited(pod: &Pod, container: &str, lease: &LeaseSpec) -> bool {
    let statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let states = statuses.filter(|it| it.name == container).flat_map(|it| [&it.state, &it.last_state]);
    let mut exited_runs = states.filter_map(|state| state.as_ref()?.terminated.as_ref());
    exited_runs.any(|run| held_during(run, lease) == Some(true))
}

/// Returns whether `run` has acquired `lease` and made its last renewal, or `None` if a fact is
/// missing.
fn held_during(run: &ContainerStateTerminated, lease: &LeaseSpec) -> Option<bool> {
    // A container that the kubelet or the runtime has lost track of is also reported as terminated.
    let was_observed = matches!(run.reason.as_deref()?, "OOMKilled" | "Error" | "Completed");

    // These two times are rounded down to seconds, so the run may have renewed the Lease up to a
    // second after `finished`.
    let started = run.started_at.as_ref()?.0;
    let finished = run.finished_at.as_ref()?.0;

    let acquired = lease.acquire_time.as_ref()?.0;
    let renewed = lease.renew_time.as_ref()?.0;
    let renewed_later = renewed.duration_since(finished) >= SignedDuration::from_secs(1);
    Some(was_observed && (started..finished).contains(&acquired) && !renewed_later)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
    use k8s_openapi::jiff::Timestamp;
    use k8s_openapi::serde_json::{Value, from_value, json};
    use proptest::prelude::*;

    use super::*;

    /// The state of a container that ran from second 10 to second 50.
    fn terminated(reason: &str) -> Value {
        let (started, finished) = ("1970-01-01T00:00:10Z", "1970-01-01T00:00:50Z");
        json!({"terminated": {"exitCode": 137, "reason": reason, "startedAt": started, "finishedAt": finished}})
    }

    /// The times are in milliseconds. The Pod's deletion and phase must not count as proof.
    fn proves(status: &Value, acquired: i64, renewed: i64) -> bool {
        let pod = json!({
            "metadata": {"deletionTimestamp": "1970-01-01T00:00:50Z"},
            "status": {"phase": "Failed", "containerStatuses": [status]},
        });
        let at = |time| Some(MicroTime(Timestamp::from_millisecond(time).unwrap()));
        let lease = LeaseSpec { acquire_time: at(acquired), renew_time: at(renewed), ..LeaseSpec::default() };
        has_exited(&from_value(pod).unwrap(), "main", &lease)
    }

    #[test]
    fn only_an_observed_exit_of_the_holders_container_is_proof() {
        for (status, expected) in [
            (json!({"name": "main", "state": terminated("OOMKilled")}), true),
            (json!({"name": "main", "state": {"waiting": {}}, "lastState": terminated("Error")}), true),
            (json!({"name": "main", "state": terminated("ContainerStatusUnknown")}), false),
            (json!({"name": "main", "state": {"running": {}}}), false),
            (json!({"name": "main", "state": {"waiting": {}}}), false),
            (json!({"name": "sidecar", "state": terminated("Error")}), false),
        ] {
            assert_eq!(proves(&status, 20_000, 50_900), expected, "{status}");
        }
    }

    #[test]
    fn a_forged_holder_selects_no_other_object() {
        let replica = |holder| replica_of(holder, "a-scheduler-5d-x1");
        assert_eq!(replica("a-scheduler-7f-y2_0a"), Some("a-scheduler-7f-y2"));
        for holder in ["a-scheduler-5d-x1_0a", "b-scheduler-7f-y2_0a", "a-scheduler-7f-y2/log_0a", "_", ""] {
            assert_eq!(replica(holder), None, "{holder}");
        }
    }

    #[test]
    fn slow_renewals_leave_lookups_for_an_exit() {
        let mut renewals = Renewals::default();
        for version in 0..100 {
            let renewed = Duration::from_secs(3 * version);
            assert_eq!(renewals.try_claim_lookup(version, renewed), None);
            renewals.try_claim_lookup(version, renewed + OVERDUE_AFTER);
        }

        assert!(renewals.try_claim_lookup(99, Duration::from_secs(297) + REPORTED_AFTER).is_some());
    }

    proptest! {
        #[test]
        fn the_next_read_finds_a_missing_renewal_with_any_clock(age in -5000..5000_i64) {
            let (mut renewals, now) = (Renewals::default(), Duration::from_secs(10));
            let pause = renewals.record_fresh_renewal(1, SignedDuration::from_millis(age), now);
            prop_assert_eq!(pause.is_some(), (0..=2000).contains(&age));
            prop_assert_eq!(renewals.try_claim_lookup(1, now), None);
            let pause = pause.unwrap_or(OVERDUE_AFTER);
            prop_assert!(pause >= SHORT_INTERVAL && renewals.try_claim_lookup(1, now + pause).is_some());
        }

        #[test]
        fn an_outdated_status_proves_nothing_about_a_later_run(later in 50_000..53_000_i64) {
            let status = json!({"name": "main", "state": terminated("Error")});
            prop_assert!(!proves(&status, later, later) && !proves(&status, 20_000, later + 1000));
        }

        #[test]
        fn no_history_exceeds_the_budget(reads in prop::collection::vec((0..2_u64, 0..5000_u64), 0..1000)) {
            let (mut renewals, mut now, mut lookups) = (Renewals::default(), Duration::ZERO, 0);
            for (version, pause) in reads {
                now += Duration::from_millis(pause);
                lookups += u64::from(renewals.try_claim_lookup(version, now).is_some());
                prop_assert!(lookups <= 40 + now.as_secs() / 60);
            }
        }
    }
}
