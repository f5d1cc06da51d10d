//! The explorer in Pods.

mod saved_plans;

use test_harness::Place;
use test_harness::explorer::Plan;

use crate::scenarios::plans::assert_holds;

/// Set `PILOTHOUSE_SEED` for other faults.
#[test]
#[ignore = "long: about 35 minutes"]
fn every_change_completes_despite_random_faults() {
    let seed =
        std::env::var("PILOTHOUSE_SEED").map_or(1, |seed| seed.parse().expect("PILOTHOUSE_SEED is a number"));
    assert_holds(&Plan::every_change(seed), Place::Hosted);
}
