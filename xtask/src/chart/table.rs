//! Builds the reference page of the chart's values. No I/O.

use std::fmt::Write as _;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::annotated::{Annotated, Annotation};

const HEADER: &str = "\
# Helm values

<!-- Generated from values.yaml by `cargo xtask chart generate`. Do not edit. -->

These are the values of the [hosted-control-plane chart](../../charts/hosted-control-plane/README.md).
Durations are written like `30s`, `5m`, `1h30m` or `7d`.

The `pods` values apply to all control plane Pods. Each component has a `pod` value with the same
keys. Non-empty values there override `pods`, and maps such as labels are merged.

The column *Change* says what a change, a removal or a rollback does to a running cluster:

| Class | Meaning |
|---|---|
| safe | The change is applied. Going back undoes it. |
| conditional | The change is applied if the cluster's state allows it. |
| one-way | Going back does not undo the change, or only one direction is allowed. |
| fixed | The value cannot change once the cluster uses it. |

A change that its class does not allow is [rejected](../how-to/change-values.md#if-a-change-is-rejected).
For some losses, `helm upgrade` asks for your [consent](../how-to/change-values.md#accept-a-loss). A rollback or Argo CD does not ask.

| Value | Default | Description | Change |
|---|---|---|---|
";

const CLASSES: [&str; 4] = ["safe", "conditional", "one-way", "fixed"];

/// Returns the content of docs/reference/values.md. Fails if a value has no class of change.
pub(crate) fn page(annotated: &Annotated) -> Result<String> {
    let mut page = HEADER.to_owned();
    for (path, annotation) in described(annotated) {
        let change = change(annotation).with_context(|| format!("values.yaml: {path}"))?;
        writeln!(page, "{} {change} |", cells(annotated, path, annotation))?;
    }
    Ok(page)
}

/// Returns a table row for each key that has a description.
pub(super) fn rows(annotated: &Annotated) -> String {
    described(annotated).map(|(path, annotation)| cells(annotated, path, annotation) + "\n").collect()
}

fn described(annotated: &Annotated) -> impl Iterator<Item = &(String, Annotation)> {
    annotated.keys.iter().filter(|(_, annotation)| !annotation.description.is_empty())
}

fn cells(annotated: &Annotated, path: &str, annotation: &Annotation) -> String {
    let default = annotated.default(path).map_or_else(String::new, rendered);
    format!("| `{path}` | {default} | {} |", annotation.description.replace('|', "\\|"))
}

fn change(annotation: &Annotation) -> Result<String> {
    let (class, rule) = annotation.change.split_once(". ").unwrap_or((&annotation.change, ""));
    ensure!(
        CLASSES.contains(&class),
        "add `# @change CLASS` above the key, with one of {}",
        CLASSES.join(", ")
    );
    ensure!(rule.is_empty() == (class == "safe"), "state a rule after every class except `safe`");
    Ok(if rule.is_empty() { class.to_owned() } else { format!("**{class}.** {rule}") })
}

fn rendered(value: &Value) -> String {
    if value.is_null() { String::new() } else { format!("`{value}`") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_described_values_and_escapes_pipes() {
        let values = "# -- One | two.\n# @change fixed. It is\n#   stored.\na: 1\nb: {}\n";
        let page = page(&Annotated::parse(values).unwrap()).unwrap();
        assert_eq!(
            page.strip_prefix(HEADER),
            Some("| `a` | `1` | One \\| two. | **fixed.** It is stored. |\n")
        );
    }

    #[test]
    fn every_value_has_a_class_of_change() {
        let values = include_str!("../../../charts/hosted-control-plane/values.yaml");
        page(&Annotated::parse(values).unwrap()).unwrap();
        for change in ["", "# @change harmless\n", "# @change fixed\n"] {
            let annotated = Annotated::parse(&format!("# -- A.\n{change}a: 1\n")).unwrap();
            assert_eq!(page(&annotated).unwrap_err().to_string(), "values.yaml: a");
        }
    }
}
