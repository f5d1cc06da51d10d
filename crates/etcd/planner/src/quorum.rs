//! Quorum arithmetic. Learners never count. No I/O.

/// How many of `voters` must agree.
pub const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// How many of `voters` can fail without loss of quorum.
pub const fn tolerated_losses(voters: usize) -> usize {
    voters.saturating_sub(quorum(voters))
}

/// Whether `serving` members are a quorum of `voters`.
pub const fn has_quorum(serving: usize, voters: usize) -> bool {
    voters > 0 && serving >= quorum(voters)
}

/// Whether the cluster has quorum after one voter is removed. `serving` excludes that voter.
pub(crate) const fn removal_is_safe(serving: usize, voters: usize) -> bool {
    voters > 1 && has_quorum(serving, voters - 1)
}

/// Whether one member's copy of the data may be deleted (`docs/design/etcd.md#last-copy`).
/// `others_serving` counts the other voters that answer a linearizable read. A quorum of them has every
/// acknowledged write, and can give the member a new copy.
#[must_use]
pub(crate) const fn may_delete_copy(others_serving: usize, voters: usize) -> bool {
    has_quorum(others_serving, voters)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn common_cluster_sizes() {
        assert_eq!([1, 2, 3, 4, 5].map(quorum), [1, 2, 2, 3, 3]);
        assert_eq!([1, 2, 3, 4, 5].map(tolerated_losses), [0, 0, 1, 1, 2]);
        assert!(!has_quorum(0, 0) && !removal_is_safe(1, 1) && !removal_is_safe(0, 2));
    }

    proptest! {
        #![proptest_config(crate::proptest_config::config(256))]

        #[test]
        fn two_quorums_always_share_a_voter(voters in 1_usize..100) {
            prop_assert!(2 * quorum(voters) > voters);
        }

        #[test]
        fn removing_a_failed_voter_never_breaks_quorum(voters in 2_usize..100, serving in 0_usize..100) {
            prop_assume!(serving < voters && has_quorum(serving, voters));
            prop_assert!(removal_is_safe(serving, voters));
        }
    }
}
