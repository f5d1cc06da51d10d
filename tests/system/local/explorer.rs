//! The explorer on one machine, and the faults and the load that it uses. These tests need root.

mod load_generator;
mod network;

use test_harness::Place;

use crate::scenarios::plans::assert_saved_plans_hold;

#[test]
fn saved_plans_violate_no_invariant() {
    assert_saved_plans_hold(Place::Local);
}
