//! Replays the plans in tests/system/plans in Pods.

crate::scenarios::plans::plan_tests! {
    test_harness::Place::Hosted;

    #[ignore = "long: also runs on one machine"]
    fn changes_while_frozen;
    fn mistakes_with_one_member;
    #[ignore = "long: also runs on one machine"]
    fn restore_before_a_revocation;
    #[ignore = "long: also runs on one machine"]
    fn restore_in_place_across_rotations;
    #[ignore = "long: also runs on one machine"]
    fn restore_of_an_earlier_timeline;
    #[ignore = "long: also runs on one machine"]
    fn restores_fill_a_small_volume;
    #[ignore = "long: also runs on one machine"]
    fn revocation_while_asleep;
    fn service_subnet_changes_without_lookup;
    #[ignore = "long: also runs on one machine"]
    fn service_subnet_changes;
    fn update_of_the_only_member;
}
