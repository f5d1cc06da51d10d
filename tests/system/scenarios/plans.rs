//! Replays the explorer's plans. Those in tests/system/plans have each found a bug.

use std::collections::BTreeMap;

use test_harness::explorer::{Options, Plan, explore};
use test_harness::{Place, repository_root};

pub(crate) fn assert_holds(plan: &Plan, place: Place) {
    let outcome = explore(plan, place, &Options::default());
    assert_eq!(outcome.violations, [""; 0], "in step {} of {}", outcome.steps + 1, plan.text());
    assert_eq!(outcome.steps, plan.steps.len());
}

/// Returns the saved plans that are not meant for another place, by the names of their tests.
pub(crate) fn saved(place: Place) -> BTreeMap<String, Plan> {
    let files = repository_root().join("tests/system/plans").read_dir().unwrap();
    let plans = files.map(|entry| {
        let file = entry.unwrap().path();
        let plan = Plan::read(&std::fs::read_to_string(&file).unwrap());
        let plan = plan.unwrap_or_else(|why| panic!("{}: {why}", file.display()));
        (file.file_stem().unwrap().to_string_lossy().replace('-', "_"), plan)
    });
    plans.filter(|(_, plan)| plan.place.is_none_or(|only| only == place)).collect()
}

/// Defines a test for each named plan, and one that fails if a saved plan is not named.
macro_rules! plan_tests {
    ($place:expr; $($(#[$attribute:meta])* fn $name:ident;)*) => {
        use $crate::scenarios::plans::{assert_holds, saved};

        $(
            #[test]
            $(#[$attribute])*
            fn $name() {
                assert_holds(&saved($place)[stringify!($name)], $place);
            }
        )*

        #[test]
        fn every_plan_has_a_test() {
            let mut tests = [$(stringify!($name)),*];
            tests.sort_unstable();
            let plans: Vec<_> = saved($place).into_keys().collect();
            assert_eq!(plans, tests, "name each plan of tests/system/plans in {}", file!());
        }
    };
}
pub(crate) use plan_tests;
