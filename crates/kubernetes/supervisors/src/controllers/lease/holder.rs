//! Decides whether a Lease belongs to this instance's child, and builds its released form. No I/O.

use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;

/// The longest hostname that Kubernetes uses unchanged in names.
pub(crate) const MAX_HOSTNAME_LENGTH: usize = 63;

/// Returns whether `holder` identifies a process on this host. Kubernetes components use
/// `<hostname>_<uuid>` (cmd/kube-controller-manager/app, cmd/kube-scheduler/app/options,
/// k8s.io/cloud-provider/app).
pub(crate) fn is_held_by_host(holder: &str, own_hostname: &str) -> bool {
    if !(1..=MAX_HOSTNAME_LENGTH).contains(&own_hostname.len()) {
        return false;
    }

    let uuid = holder.strip_prefix(own_hostname).and_then(|rest| rest.strip_prefix('_'));
    // The rest must not contain `_`, or host `a` would match a process on host `a_b`.
    uuid.is_some_and(|uuid| !uuid.is_empty() && !uuid.contains('_'))
}

/// Returns the Lease as client-go releases it: no holder, a duration of one second, and the same
/// transition count.
pub(crate) fn released(lease: &LeaseSpec, now: &MicroTime) -> LeaseSpec {
    LeaseSpec {
        holder_identity: Some(String::new()),
        lease_duration_seconds: Some(1),
        acquire_time: Some(now.clone()),
        renew_time: Some(now.clone()),
        lease_transitions: lease.lease_transitions,
        preferred_holder: None,
        strategy: lease.strategy.clone(),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_whole_own_hostname_counts() {
        let own = "kube-scheduler-1";
        assert!(is_held_by_host("kube-scheduler-1_0a1b-2c", own));

        for other in [
            "kube-scheduler-10_0a1b-2c",
            "kube-scheduler-0_0a1b-2c",
            "kube-scheduler-1",
            "kube-scheduler-1_",
            "kube-scheduler-1_x_0a1b-2c",
            "kube-scheduler-1-0a1b",
            "xkube-scheduler-1_0a1b-2c",
            "",
        ] {
            assert!(!is_held_by_host(other, own), "{other}");
        }

        assert!(!is_held_by_host("_0a1b", ""));
        let too_long = "a".repeat(MAX_HOSTNAME_LENGTH + 1);
        assert!(!is_held_by_host(&format!("{too_long}_0a1b"), &too_long));
    }

    #[test]
    fn a_released_lease_keeps_the_count_of_transitions() {
        let lease = LeaseSpec {
            holder_identity: Some("a_1".into()),
            lease_duration_seconds: Some(15),
            lease_transitions: Some(7),
            ..LeaseSpec::default()
        };
        let now = MicroTime(Timestamp::UNIX_EPOCH);

        let released = released(&lease, &now);
        assert_eq!(released.holder_identity.as_deref(), Some(""));
        assert_eq!(released.lease_duration_seconds, Some(1));
        assert_eq!(released.lease_transitions, Some(7));
    }

    proptest! {
        #[test]
        fn another_replicas_lease_is_never_released(own in "[a-z0-9-]{1,63}", peer in "[a-z0-9-]{1,63}", uuid in "[0-9a-f-]{1,36}") {
            let holder = format!("{peer}_{uuid}");
            prop_assert_eq!(is_held_by_host(&holder, &own), own == peer);
        }

        #[test]
        fn a_longer_hostname_with_the_same_prefix_never_matches(own in "[a-z0-9-]{1,30}", more in "[a-z0-9_-]{1,30}", uuid in "[0-9a-f-]{1,36}") {
            let holder = format!("{own}{more}_{uuid}");
            prop_assert!(!is_held_by_host(&holder, &own));
        }
    }
}
