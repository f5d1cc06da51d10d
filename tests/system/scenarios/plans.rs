//! Replays the explorer's plans. Those in tests/system/plans have each found a bug.

use test_harness::explorer::{Options, Plan, explore};
use test_harness::{Place, repository_root};

pub(crate) fn assert_holds(plan: &Plan, place: Place) {
    let outcome = explore(plan, place, &Options::default());
    assert_eq!(outcome.violations, [""; 0], "in step {} of {}", outcome.steps + 1, plan.text());
    assert_eq!(outcome.steps, plan.steps.len());
}

/// Replays each saved plan that is not meant for another place.
pub(crate) fn assert_saved_plans_hold(place: Place) {
    let directory = repository_root().join("tests/system/plans");
    let mut files: Vec<_> = directory.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    for file in files {
        let plan = Plan::read(&std::fs::read_to_string(&file).unwrap());
        let plan = plan.unwrap_or_else(|why| panic!("{}: {why}", file.display()));
        if plan.place.is_none_or(|only| only == place) {
            assert_holds(&plan, place);
        }
    }
}
