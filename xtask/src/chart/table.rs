//! Builds the reference page of the chart's values. No I/O.

use serde_json::Value;

use super::annotated::Annotated;

const HEADER: &str = "\
# Helm values

<!-- Generated from values.yaml by `cargo xtask chart generate`. Do not edit. -->

These are the values of the [hosted-control-plane chart](../../charts/hosted-control-plane/README.md).
Durations are written like `30s`, `5m`, `1h30m` or `7d`.

The `pods` values apply to all control plane Pods. Each component has a `pod` value with the same
keys. Non-empty values there override `pods`, and maps such as labels are merged.

| Value | Default | Description |
|---|---|---|
";

/// Returns the content of docs/reference/values.md.
pub(crate) fn page(annotated: &Annotated) -> String {
    HEADER.to_owned() + &rows(annotated)
}

/// Returns a table row for each key that has a description.
pub(super) fn rows(annotated: &Annotated) -> String {
    let described = annotated.keys.iter().filter(|(_, of)| !of.description.is_empty());
    let rows = described.map(|(path, annotation)| {
        let default = annotated.default(path).map_or_else(String::new, rendered);
        let description = annotation.description.replace('|', "\\|");
        format!("| `{path}` | {default} | {description} |\n")
    });
    rows.collect()
}

fn rendered(value: &Value) -> String {
    if value.is_null() { String::new() } else { format!("`{value}`") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_described_values_and_escapes_pipes() {
        let page = page(&Annotated::parse("# -- One | two.\na: 1\nb: {}\n").unwrap());
        assert_eq!(page.strip_prefix(HEADER), Some("| `a` | `1` | One \\| two. |\n"));
    }
}
