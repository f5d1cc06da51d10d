//! Decides which tests of `local` and `hosted` run together. No I/O.

use self::Group::{Alone, Parallel, SharedCluster};

/// The groups run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    /// Several tests at a time.
    Parallel,
    /// One test at a time, with `TestNodes::shared` and this number of nodes.
    SharedCluster(u8),
    /// Nothing else uses the CPUs, not even an idle cluster.
    Alone,
}

/// The longest prefix of a test's name decides. A test without a row runs alone.
pub(super) const TABLE: &[(&str, Group)] = &[
    ("local::", Parallel),
    // These bound a time, a rate or the number of failed requests.
    ("local::controllers::", Alone),
    ("local::etcd::history::", Alone),
    ("local::etcd::leader::", Alone),
    ("local::etcd::membership::frozen_majority", Alone),
    ("local::etcd::membership::learner_is_not_killed", Alone),
    ("local::etcd::only_member::", Alone),
    ("local::etcd::quorum::api_servers_fail_over", Alone),
    ("local::etcd::space::a_large_leader", Alone),
    ("local::etcd::space::members_are_defragmented", Alone),
    ("local::explorer::load_generator::", Alone),
    ("local::explorer::network::", Alone),
    ("local::health::clock::jumps::", Alone),
    ("local::health::false_alarms::", Alone),
    ("local::health::idle::", Alone),
    ("local::health::keepalive::", Alone),
    ("local::health::probes::", Alone),
    ("local::health::slowness::", Alone),
    ("local::health::stall::", Alone),
    ("local::health::storage::", Alone),
    ("local::keys::ca_rotation::", Alone),
    ("local::keys::certificates::", Alone),
    ("local::keys::key_rotation::", Alone),
    ("local::keys::security::", Alone),
    ("local::keys::trust::", Alone),
    ("local::lifecycle::admission_policies::", Alone),
    ("local::lifecycle::hibernation::a_frozen_api_server", Alone),
    ("local::lifecycle::hibernation::every_request_wakes", Alone),
    ("local::lifecycle::hibernation::only_clients", Alone),
    ("local::supervisors_in_cluster::konnectivity::", Alone),
    ("local::supervisors_in_cluster::restart_lease::", Alone),
    ("local::workers::join::outage::", Alone),
    ("local::workers::join::zone_loss::", Alone),
    // Their faults must hit a short window.
    ("local::explorer::saved_plans::certificate_from_the_future", Alone),
    ("local::explorer::saved_plans::every_local_fault", Alone),
    ("local::explorer::saved_plans::full_disk", Alone),
    ("local::lifecycle::stop::a_stop_at_any_point", Alone),
    // These saturate the CPUs or the disk.
    ("local::lifecycle::fresh_clone::", Alone),
    ("local::backup::large_objects::", Alone),
    ("local::etcd::kine::large_creates", Alone),
    ("local::etcd::real_size::", Alone),
    ("local::etcd::space::slow_defragmentation", Alone),
    ("local::health::list_burst::", Alone),
    ("local::health::real_size::", Alone),
    ("local::lifecycle::hibernation::twenty_frozen", Alone),
    ("local::workers::join::burst::", Alone),
    ("local::workers::join::large_objects::", Alone),
    // These call `TestNodes::shared`.
    ("hosted::backup::restore::the_backup_commands", SharedCluster(1)),
    ("hosted::backup::restore::the_migration_guide", SharedCluster(1)),
    ("hosted::causes::", SharedCluster(1)),
    ("hosted::changes::", SharedCluster(1)),
    ("hosted::commands::", SharedCluster(1)),
    ("hosted::etcd::full::", SharedCluster(1)),
    ("hosted::etcd::only_copy::", SharedCluster(1)),
    ("hosted::etcd::rollback::", SharedCluster(1)),
    ("hosted::explorer::saved_plans::", SharedCluster(1)),
    ("hosted::hibernation::a_kubelet_keeps", SharedCluster(1)),
    ("hosted::keys::scoped_kubeconfigs::", SharedCluster(1)),
    ("hosted::keys::security::", SharedCluster(1)),
    ("hosted::readme::workers_join", SharedCluster(1)),
    ("hosted::remote_access::the_command", SharedCluster(1)),
    ("hosted::resize::", SharedCluster(1)),
    ("hosted::routes::load_balancer::", SharedCluster(1)),
    ("hosted::address_hints::wrong_or_missing", SharedCluster(3)),
    ("hosted::sizes::a_rollout", SharedCluster(3)),
    ("hosted::sizes::the_allowed", SharedCluster(1)),
    ("hosted::takeover::", SharedCluster(1)),
    ("hosted::user_access::", SharedCluster(1)),
    ("hosted::workers::a_rollout", SharedCluster(1)),
    ("hosted::workers::ca_rotation::", SharedCluster(1)),
    ("hosted::workers::upstream_tests", SharedCluster(1)),
    ("hosted::backup::recovery::", SharedCluster(3)),
    ("hosted::causes::a_drain", SharedCluster(3)),
    ("hosted::etcd::a_rollout_stops", SharedCluster(3)),
    ("hosted::etcd::crashing_update::", SharedCluster(3)),
    ("hosted::etcd::etcd_scales_down", SharedCluster(3)),
    ("hosted::etcd::volumes::the_guide", SharedCluster(3)),
    ("hosted::etcd::placement::", SharedCluster(3)),
    ("hosted::etcd::scaling_to_one_member", SharedCluster(3)),
    ("hosted::etcd::the_last_departing", SharedCluster(3)),
    ("hosted::http_proxy::", SharedCluster(3)),
    ("hosted::keys::ca_rotation::", SharedCluster(3)),
    ("hosted::tenants::", SharedCluster(3)),
    // This plan throttles the disk of a node.
    ("hosted::explorer::saved_plans::restores_fill_a_small_volume", Alone),
];

pub(super) fn group_of(test: &str) -> Group {
    let rows = TABLE.iter().filter(|(prefix, _)| test.starts_with(prefix));
    rows.max_by_key(|(prefix, _)| prefix.len()).map_or(Alone, |(_, group)| *group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_decides() {
        let tests = ["local::etcd::a", "local::etcd::leader::a", "hosted::resize::a", "hosted::ipv6::a"];
        assert_eq!(tests.map(group_of), [Parallel, Alone, SharedCluster(1), Alone]);
    }
}
