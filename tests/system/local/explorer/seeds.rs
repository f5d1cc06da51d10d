//! Runs one seeded plan for breadth, and every saved plan that once found a bug.

use std::collections::HashSet;
use std::mem::discriminant;
use std::path::Path;
use std::time::Duration;

use pki_certificates::RotationTarget;
use test_harness::explorer::{Event, Plan, in_own_namespaces};

/// One long plan is cheaper than several, because setup and checks take longer than the faults. The
/// plan changes when a kind of event is added, so save plans that find bugs in `regressions`.
fn seeded() -> Plan {
    Plan::new(10_960, Duration::from_secs(80))
}

/// The saved plans, sorted by file name.
fn saved() -> Vec<Plan> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("local/explorer/plans");
    let mut files: Vec<_> = directory
        .read_dir()
        .expect("the regressions directory")
        .map(|file| file.expect("a file").path())
        .collect();
    files.sort();
    let read = |file: &Path| Plan::read(&std::fs::read_to_string(file).expect("the plan is readable"));
    let plan =
        |file: &std::path::PathBuf| read(file).unwrap_or_else(|why| panic!("{}: {why}", file.display()));
    files.iter().map(plan).collect()
}

fn holds(plan: &Plan) {
    let outcome = in_own_namespaces(async || test_harness::explorer::run(plan).await);
    println!("{}", outcome.text());
    assert_eq!(outcome.violations(), [""; 0], "{}{}", plan.text(), outcome.report.text());
}

#[test]
fn the_plans_cover_every_kind_of_event() {
    let seeded = seeded();
    let saved = saved();
    let all_steps = saved.iter().chain([&seeded]).flat_map(|plan| &plan.steps);
    let kinds: HashSet<_> = all_steps.map(|step| discriminant(&step.event)).collect();
    // A kind with a frequency of 1 in 1000 is missing from this plan with probability e^-100.
    for step in Plan::new(0, Duration::from_secs(260_000)).steps {
        assert!(kinds.contains(&discriminant(&step.event)), "no plan has: {}", step.event);
    }
    for what in RotationTarget::ALL {
        assert!(seeded.steps.iter().any(|step| step.event == Event::Rotate(what)), "{what:?}");
    }
    // Clock events need dynamically linked binaries, but this plan must test the shipped ones.
    assert!(!seeded.sets_the_clock());
}

#[test]
fn the_seeded_plan_violates_no_invariant() {
    holds(&seeded());
}

#[test]
fn saved_plans_violate_no_invariant() {
    saved().iter().for_each(holds);
}
