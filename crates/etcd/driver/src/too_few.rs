//! A member whose data lists more members than are wanted, so many that those will never be a majority: a control plane that was
//! installed again with fewer of them, or one that lost a member on its way down, which nobody starts again. Pure.
//! Refuses to take members off the list: without a majority nobody can.

use etcd_planner::ListedMember;
use etcd_planner::quorum::{decides, quorum};

use crate::KnownMember;

/// What a person must do, since no wait ends it; none where those that `set` wants can decide.
pub(crate) fn too_few(set: &str, wanted: &[KnownMember], listed: &[ListedMember]) -> Option<String> {
    let is_wanted = |voter: &&&ListedMember| wanted.iter().any(|known| voter.stands_for(&known.wanted()));
    let voters: Vec<&ListedMember> = listed.iter().filter(|member| !member.learner).collect();
    let (there, all) = (voters.iter().filter(is_wanted).count(), voters.len());
    (all > 0 && !decides(there, all)).then(|| {
        format!(
            "its data lists {all} members, of which {} must run, and {set} wants {there}: set its replicas (the chart's \
             etcd.replicas) to {}, and lower them once all are ready",
            quorum(all),
            // The chart takes odd numbers only.
            all | 1
        )
    })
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
            started: true,
            learner: ordinal >= voters,
        };
        members.map(member).collect()
    }

    #[test]
    fn fewer_than_a_majority_of_those_that_the_data_lists_are_told_how_many_there_must_be() {
        let told = |wanted, voters, learners| {
            too_few("StatefulSet tenants/demo-etcd", &known(wanted), &listed(voters, learners))
        };
        assert_eq!(
            told(1, 3, 0).as_deref(),
            Some(
                "its data lists 3 members, of which 2 must run, and StatefulSet tenants/demo-etcd wants 1: set its replicas \
                 (the chart's etcd.replicas) to 3, and lower them once all are ready"
            )
        );
        for (voters, remedy) in [(2, "to 3,"), (4, "to 5,"), (5, "to 5,")] {
            assert!(told(1, voters, 0).is_some_and(|told| told.contains(remedy)), "{voters}");
        }
        for (wanted, voters, learners) in [(1, 1, 0), (3, 3, 0), (3, 5, 0), (5, 3, 0), (1, 1, 2), (3, 0, 0)] {
            assert_eq!(told(wanted, voters, learners), None, "{wanted} of {voters} and {learners}");
        }
    }
}
