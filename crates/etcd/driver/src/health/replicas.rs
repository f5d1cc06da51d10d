//! Detects a StatefulSet with too few replicas to ever form a quorum. This happens after a
//! reinstall with fewer members, or if a Pod is lost during a scale-down. No I/O.

use etcd_planner::ListedMember;
use etcd_planner::quorum::{has_quorum, quorum};

use crate::cluster::{KnownMember, count_voters};

/// Instructions for the operator, or `None` if the `desired` members of `set` can form a quorum.
pub(super) fn too_few_replicas(
    set: &str,
    desired: &[KnownMember],
    listed: &[ListedMember],
) -> Option<String> {
    let is_desired_voter =
        |member: &&ListedMember| !member.learner && desired.iter().any(|known| known.is(member));
    let available = listed.iter().filter(is_desired_voter).count();
    let voters = count_voters(listed);
    if voters == 0 || has_quorum(available, voters) {
        return None;
    }

    // Rounds up to an odd number, because the chart accepts no other.
    let replicas = voters | 1;
    Some(format!(
        "no quorum: the cluster has {voters} members and needs {}, but {set} runs only {available}; set \
         etcd.replicas={replicas}, and scale down once all members are ready",
        quorum(voters)
    ))
}

#[cfg(test)]
mod tests {
    use etcd_planner::MemberId;

    use super::*;

    fn known(count: u32) -> Vec<KnownMember> {
        let member = |ordinal| KnownMember {
            name: format!("demo-etcd-{ordinal}"),
            peer_url: format!("https://demo-etcd-{ordinal}.demo-etcd-peers.tenants.svc:2380"),
            client_url: String::new(),
            health_url: None,
        };
        (0..count).map(member).collect()
    }

    fn listed(voters: u32, learners: u32) -> Vec<ListedMember> {
        let members = known(voters + learners).into_iter().zip(0..);
        let member = |(known, ordinal): (KnownMember, u32)| ListedMember {
            id: MemberId(ordinal.into()),
            name: known.name,
            peer_urls: vec![known.peer_url],
            client_urls: Vec::new(),
            started: true,
            learner: ordinal >= voters,
        };
        members.map(member).collect()
    }

    #[test]
    fn names_the_replica_count_that_restores_the_quorum() {
        let check = |desired, voters, learners| {
            too_few_replicas("StatefulSet tenants/demo-etcd", &known(desired), &listed(voters, learners))
        };
        assert_eq!(
            check(1, 3, 0).as_deref(),
            Some(
                "no quorum: the cluster has 3 members and needs 2, but StatefulSet tenants/demo-etcd runs only 1; set \
                 etcd.replicas=3, and scale down once all members are ready"
            )
        );
        for (voters, remedy) in [(2, "=3,"), (4, "=5,"), (5, "=5,")] {
            assert!(check(1, voters, 0).is_some_and(|text| text.contains(remedy)), "{voters}");
        }
        for (desired, voters, learners) in [(1, 1, 0), (3, 3, 0), (3, 5, 0), (5, 3, 0), (1, 1, 2), (3, 0, 0)]
        {
            assert_eq!(check(desired, voters, learners), None, "{desired} of {voters} and {learners}");
        }
    }
}
