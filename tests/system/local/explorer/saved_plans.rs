//! Replays the plans in tests/system/plans on one machine.

crate::scenarios::plans::plan_tests! {
    test_harness::Place::Local;

    fn certificate_from_the_future;
    fn changes_while_frozen;
    fn every_local_fault;
    fn full_disk_and_stop_during_election;
    fn restore_before_a_revocation;
    fn restore_in_place_across_rotations;
    fn restore_of_an_earlier_timeline;
    fn restores_fill_a_small_volume;
    fn revocation_while_asleep;
    fn rollback_of_a_list_with_a_default;
    fn rollback_of_the_first_join_address;
    fn rotation_rewrites_watched_objects;
    fn service_subnet_changes;
}
