//! Decides what is outstanding before a change is complete. No I/O.

use base_names::Component;
use cli_status::{ControlPlaneStatus, InstanceStatus};
use pki_certificates::{DesiredKeys, PublishedGenerations, RotationTarget};

/// Describes the instances and etcd members that are not as specified.
///
/// An unobserved generation, an outdated revision, and a missing or terminating Pod each have a row
/// that is not ready.
pub(super) fn rollout(status: &ControlPlaneStatus) -> Vec<String> {
    let mut lines = Vec::new();
    for it in &status.instances {
        if !it.ready {
            let seen = it.last_observation.iter().find(|seen| **seen != it.reason);
            let seen = seen.map(|seen| format!(" (last seen: {seen})")).unwrap_or_default();
            lines.push(format!("{}: {}{seen}", it.name, it.reason));
        } else if let Some(problem) = it.rejected_files.first() {
            lines.push(format!("{}: {problem}", it.name));
        } else if it.signals.restart_pending {
            lines.push(format!("{}: a restart is pending", it.name));
        } else if it.component == Component::CertificateAuthority && applied(it).is_none() {
            // The number appears after the first report of all rotations.
            lines.push(format!("{}: has not reported its keys yet", it.name));
        }
    }
    for component in Component::ALL {
        let (ready, desired) =
            (status.of(component).filter(|it| it.ready).count(), status.desired(component));
        if ready > desired {
            lines.push(format!("{component}: scaling down from {ready} to {desired} Pods"));
        }
    }
    // With an external etcd, the size is 0.
    let size = status.desired(Component::Etcd);
    let mut leaders = status.of(Component::Etcd).filter(|it| it.signals.leader == Some(true));
    match leaders.find_map(|it| it.signals.members.zip(it.signals.voters)) {
        None if size > 0 => lines.push("etcd: no leader reports the members".to_owned()),
        Some((members, voters)) if (members, voters) != (size, size) => {
            lines
                .push(format!("etcd: has {members} members, of which {voters} vote, and should have {size}"));
        }
        _ => {}
    }
    lines
}

/// Describes the rotations that run, or that the certificate authority has yet to notice.
pub(super) fn rotations(status: &ControlPlaneStatus, requested: DesiredKeys) -> Vec<String> {
    let unfinished = |target: RotationTarget| {
        let mut reports = status.instances.iter().flat_map(|it| &it.rotations);
        let it = reports
            .find(|it| it.key_set == target.name() && (it.in_progress || it.key < requested.of(target)))?;
        let awaited = it.waiting_for.as_deref().unwrap_or("the next stage");
        Some(format!("rotation of the {}: {}; waiting for {awaited}", target.plural(), it.stage))
    };
    RotationTarget::ALL.into_iter().filter_map(unfinished).collect()
}

/// Returns the sequence number that the admin kubeconfig should have.
pub(super) fn admin_number(status: &ControlPlaneStatus, requested: DesiredKeys) -> u64 {
    status.of(Component::CertificateAuthority).filter_map(applied).fold(requested.admin_kubeconfig, u64::max)
}

/// Describes the instances that have not applied or stored the revocation of earlier numbers.
pub(super) fn revocation(status: &ControlPlaneStatus, number: u64) -> Vec<String> {
    let affected = status.of(Component::ClusterBootstrap).chain(status.of(Component::EtcdBackup));
    let behind = affected.filter(|it| it.ready && applied(it).unwrap_or(1) < number);
    behind
        .map(|it| format!("{}: does not have admin kubeconfig number {number} yet: {}", it.name, it.reason))
        .collect()
}

fn applied(instance: &InstanceStatus) -> Option<u64> {
    instance.key_generations.get(PublishedGenerations::ADMIN_KUBECONFIG).copied()
}

#[cfg(test)]
mod tests {
    use net_health::{RotationStatus, Signals};
    use proptest::prelude::*;

    use super::*;

    fn ready(components: &[Component]) -> ControlPlaneStatus {
        let row = |it: &Component| InstanceStatus {
            ready: true,
            ..InstanceStatus::new(it.name(), *it, "Running", "")
        };
        ControlPlaneStatus {
            instances: components.iter().map(row).collect(),
            replicas: components.iter().map(|it| (*it, 1)).collect(),
        }
    }

    proptest! {
        #[test]
        fn etcd_is_complete_only_at_its_size(size in 1..3_usize, extra in 0..2_usize, members in 1..4_usize, voters in 1..3_usize, leads: bool) {
            let mut status = ready(&vec![Component::Etcd; size + extra]);
            status.replicas.truncate(size);
            status.instances[0].signals = Signals { leader: Some(leads), members: Some(members), voters: Some(voters), ..Signals::default() };
            prop_assert_eq!(rollout(&status).is_empty(), leads && extra == 0 && members == size && voters == size);
        }
    }

    #[test]
    fn ready_pods_are_not_enough_and_etcd_can_be_external() {
        let after = |change: fn(&mut ControlPlaneStatus)| {
            let mut status = ready(&[Component::KubeApiserver]);
            change(&mut status);
            rollout(&status).concat()
        };
        assert_eq!(after(|_| ()), "");
        assert_eq!(
            after(|it| it.instances.push(InstanceStatus::new(
                "api",
                Component::KubeApiserver,
                "Updating",
                "not observed"
            ))),
            "api: not observed"
        );
        assert!(after(|it| it.instances[0].rejected_files.push("tls.crt".into())).contains("tls.crt"));
        assert!(after(|it| it.replicas.clear()).contains("from 1 to 0 Pods"));
        assert!(after(|it| it.instances[0].signals.restart_pending = true).contains("restart"));
    }

    #[test]
    fn a_rotation_counts_before_the_authority_has_noticed_it() {
        let mut status = ready(&[Component::CertificateAuthority]);
        assert!(rollout(&status)[0].contains("has not reported"));
        for (key, in_progress, requested, count) in
            [(1, false, 0, 0), (1, false, 2, 1), (2, true, 0, 1), (2, false, 2, 0)]
        {
            let key_set = RotationTarget::Encryption.name().to_owned();
            status.instances[0].rotations = vec![RotationStatus {
                key_set,
                key,
                generation: 1,
                in_progress,
                stage: String::new(),
                waiting_for: None,
            }];
            assert_eq!(
                rotations(&status, DesiredKeys::default().with(RotationTarget::Encryption, requested)).len(),
                count
            );
        }
    }

    #[test]
    fn a_revocation_must_be_bound_and_backed_up() {
        let mut status =
            ready(&[Component::CertificateAuthority, Component::ClusterBootstrap, Component::EtcdBackup]);
        for (index, left) in [2, 1, 0].into_iter().enumerate() {
            status.instances[index]
                .key_generations
                .insert(PublishedGenerations::ADMIN_KUBECONFIG.to_owned(), 2);
            assert_eq!(revocation(&status, admin_number(&status, DesiredKeys::default())).len(), left);
        }
    }
}
