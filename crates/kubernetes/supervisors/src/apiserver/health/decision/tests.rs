//! The decision for one child. The table of faults tests it together with the other processes.

use HealthResponse::{BadCertificate, Healthy, Other, TimedOut, Unreachable};
use proptest::prelude::*;

use super::*;

const POLL: Observation = Observation::Poll { is_busy: false, etcd_is_single: false };

fn failing(checks: &[&str]) -> HealthResponse {
    HealthResponse::Failing(checks.iter().map(ToString::to_string).collect())
}

/// Returns the decision after a ready child has given these responses for `seconds`.
fn after(seconds: u64, responses: &[HealthResponse; 3]) -> Decision {
    after_polls(&POLL, seconds, responses)
}

fn after_polls(poll: &Observation, seconds: u64, [readyz, object, livez]: &[HealthResponse; 3]) -> Decision {
    let mut health = ApiServerHealth::default();
    let decide = |second| {
        let now = Duration::from_secs(second);
        let response = match health.observe(poll.clone(), now).probe.unwrap() {
            _ if second < 2 => &Healthy,
            Probe::Readyz => readyz,
            Probe::Object => object,
            Probe::Livez => livez,
        };
        health.observe(Observation::Response(response.clone()), now)
    };

    (0..2 + seconds).map(decide).collect::<Vec<_>>().pop().unwrap()
}

#[test]
fn only_etcd_gets_a_grace_period_and_only_own_checks_fail_liveness() {
    let (etcd, refused) = (|| failing(&["etcd-readiness"]), || Unreachable("refused".into()));

    // The time, the responses, and whether the child is ready and alive.
    for (seconds, responses, expected) in [
        (6, [etcd(), Other(504), Healthy], [true, true]),
        (7, [etcd(), Other(504), Healthy], [false, true]),
        (7, [etcd(), Other(403), Healthy], [false, true]),
        (60, [etcd(), Other(404), Healthy], [true, true]),
        (60, [failing(&["etcd-override-0"]), Healthy, failing(&["etcd-override-0"])], [false, true]),
        (60, [Healthy, Other(403), Healthy], [true, true]),
        (1, [failing(&["etcd", "shutdown"]), Healthy, Healthy], [false, true]),
        (1, [Other(401), Other(401), Other(401)], [false, true]),
        (1, [refused(), refused(), refused()], [false, false]),
        (60, [failing(&["poststarthook/a"]), Healthy, failing(&["poststarthook/a"])], [false, true]),
        (8, [failing(&["log"]), Healthy, failing(&["log"])], [false, false]),
        (700, [Healthy, Healthy, failing(&["loopback-serving-certificate"])], [false, false]),
    ] {
        let Decision { ready, alive, .. } = after(seconds, &responses);
        assert_eq!([ready.passed(), alive.passed()], expected, "{seconds} s of {responses:?}");
    }
}

#[test]
fn requests_wait_for_the_only_etcd_member_until_they_would_time_out() {
    let poll = Observation::Poll { is_busy: false, etcd_is_single: true };
    for (seconds, failed, is_ready) in [
        (7, &["etcd"][..], true),
        (60, &["etcd"], true),
        (61, &["etcd"], false),
        (7, &["etcd", "etcd-override-0"], false),
        (7, &["etcd", "shutdown"], false),
    ] {
        let decision = after_polls(&poll, seconds, &[failing(failed), Other(504), Healthy]);
        assert_eq!(
            [decision.ready.passed(), decision.awaits_etcd],
            [is_ready; 2],
            "{seconds} s of {failed:?}"
        );
        assert_eq!(decision.serving, Serving::No);
    }
}

#[test]
fn a_rejected_probe_is_no_hang() {
    for rejection in [Other(401), Other(403), BadCertificate("certificate expired".into())] {
        let decision = after(600, &[rejection.clone(), rejection.clone(), rejection.clone()]);
        assert!(decision.alive.passed() && !decision.restart, "{rejection:?}: {decision:?}");
        assert!(!decision.ready.passed(), "{rejection:?}");
    }
}

fn history(responses: Vec<HealthResponse>) -> impl Strategy<Value = Vec<(Observation, u64)>> {
    let observation = prop_oneof![
        any::<[bool; 2]>()
            .prop_map(|[is_busy, etcd_is_single]| Observation::Poll { is_busy, etcd_is_single }),
        any::<bool>().prop_map(|etcd_stalls| Observation::Waited { etcd_stalls }),
        prop::sample::select(responses).prop_map(Observation::Response),
        Just(Observation::Replica { found: false }),
    ];
    prop::collection::vec((observation, 0..4000_u64), 0..200)
}

/// Returns the decisions for the possible part of `history`, and checks that at most one probe is open.
fn decisions(history: impl IntoIterator<Item = (Observation, u64)>) -> Vec<Decision> {
    let (mut health, mut now, mut is_open) = (ApiServerHealth::default(), Duration::ZERO, false);
    let observe = |(seen, milliseconds)| {
        now += Duration::from_millis(milliseconds);
        if matches!(seen, Observation::Response(_)) && !std::mem::take(&mut is_open) {
            return None;
        }
        let decision = health.observe(seen, now);
        assert!(decision.probe.is_none() || !std::mem::replace(&mut is_open, true));
        Some(decision)
    };

    history.into_iter().filter_map(observe).collect()
}

proptest! {
    #[test]
    fn delays_never_remove_the_last_replica(history in history(vec![Healthy, TimedOut])) {
        let start = [(POLL, 0), (Observation::Response(Healthy), 0)];
        let all = decisions(start.into_iter().chain(history));
        prop_assert!(all[1..].iter().all(|it| it.ready.passed() && !it.restart));
    }

    #[test]
    fn a_child_that_has_never_passed_is_not_ready(
        history in history(vec![failing(&["etcd"]), Other(404), Other(504), TimedOut]),
    ) {
        prop_assert!(decisions(history).iter().all(|it| !it.ready.passed() && it.serving == Serving::No));
    }
}
