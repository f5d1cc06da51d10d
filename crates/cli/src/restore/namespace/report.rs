//! Describes the plan for a namespace to the operator. No I/O.

use std::collections::BTreeMap;

use super::object::{Fate, Object, Obstacle};
use super::plan::Plan;

/// The number of objects of one resource, by their [`Fate`].
#[derive(Default)]
struct Counts {
    created: usize,
    existing: usize,
    left_out: usize,
    blocked: usize,
}

/// Returns what the restore creates, what it keeps, and what cannot come back.
pub(super) fn preview(plan: &Plan) -> String {
    let sections = [table(plan), differences(plan), obstacles(plan), encryption_notice(plan)];
    let shown: Vec<String> = sections.into_iter().filter(|section| !section.is_empty()).collect();
    shown.join("\n")
}

/// Lists the objects that cannot come back, under their causes. The text is empty if there are none.
pub(super) fn obstacles(plan: &Plan) -> String {
    let mut blocked: BTreeMap<&Obstacle, Vec<String>> = BTreeMap::new();
    for object in &plan.objects {
        if let Fate::Blocked(obstacle) = &object.fate {
            blocked.entry(obstacle).or_default().push(title(object));
        }
    }

    let causes = blocked.iter().map(|(obstacle, objects)| format!("{}: {obstacle}", objects.join(", ")));
    list("These objects cannot come back:", causes)
}

fn table(plan: &Plan) -> String {
    let mut resources: BTreeMap<&str, Counts> = BTreeMap::new();
    for object in all(plan) {
        let counts = resources.entry(&object.resource).or_default();
        match object.fate {
            Fate::Missing => counts.created += 1,
            Fate::Exists | Fate::Differs => counts.existing += 1,
            Fate::LeftOut => counts.left_out += 1,
            Fate::Blocked(_) => counts.blocked += 1,
        }
    }

    let mut lines = vec!["CREATE  KEEP  SKIP  CANNOT  RESOURCE\n".to_owned()];
    for (resource, Counts { created, existing, left_out, blocked }) in &resources {
        lines.push(format!("{created:>6}  {existing:>4}  {left_out:>4}  {blocked:>6}  {resource}\n"));
    }
    if resources.values().any(|counts| counts.left_out > 0) {
        lines.push(
            "\nControllers and nodes make the skipped objects again, unless they were being deleted.\n"
                .into(),
        );
    }
    lines.concat()
}

fn differences(plan: &Plan) -> String {
    let differing = all(plan).filter(|object| object.fate == Fate::Differs);
    list("These objects differ from the backup, and stay as they are:", differing.map(title))
}

fn encryption_notice(plan: &Plan) -> String {
    let count = all(plan).filter(|object| object.fate == Fate::Missing && object.needs_rotation).count();
    if count == 0 {
        return String::new();
    }
    format!(
        "Notice: {count} objects come back as plain text or with a local key.\n  That is less than \
         apiServer.encryption asks for. Rotate the encryption key after the restore.\n"
    )
}

fn all(plan: &Plan) -> impl Iterator<Item = &Object> {
    plan.objects.iter().chain([&plan.namespace])
}

fn title(object: &Object) -> String {
    format!("{}/{}", object.resource, object.name)
}

/// Returns `heading` and one line for each item, or nothing if there are no items.
fn list(heading: &str, items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { String::new() } else { format!("{heading}\n  {}\n", items.join("\n  ")) }
}
