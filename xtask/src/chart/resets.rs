//! Builds the chart's table of protections from `# @reset` in values.yaml
//! (`docs/design/settings.md#protections`). No I/O.

use anyhow::{Result, bail};
use serde_json::{Map, json};

use super::annotated::Annotated;

const LOSSES: [&str; 3] = ["data", "access", "secrecy"];
/// The comparisons in `templates/_protections.tpl`.
const CHECKS: [&str; 6] = ["enabled", "custom", "longer", "entries", "flags", "duration"];
/// The check of a value that has a rule of its own.
const OWN_RULE: &str = "rule";

/// Returns each value whose return to the default loses something, with its check.
fn lossy(annotated: &Annotated) -> Result<Vec<(&str, &str)>> {
    let mut found = Vec::new();
    for (key, annotation) in annotated.keys.iter().filter(|(_, it)| !it.description.is_empty()) {
        let words: Vec<_> = annotation.reset.split_whitespace().collect();
        match (annotation.change == "safe", words.as_slice()) {
            (true, []) | (false, ["nothing"]) => {}
            (false, [loss, check])
                if LOSSES.contains(loss) && (CHECKS.contains(check) || *check == OWN_RULE) =>
            {
                found.push((key.as_str(), *check));
            }
            _ => bail!(
                "values.yaml: {key} needs exactly one of `@change safe`, `@reset nothing` and `@reset {} {}|{OWN_RULE}`",
                LOSSES.join("|"),
                CHECKS.join("|")
            ),
        }
    }
    Ok(found)
}

/// Returns the content of protections.json. A template cannot read the defaults from values.yaml.
pub(super) fn protections(annotated: &Annotated) -> Result<String> {
    let rows = lossy(annotated)?.into_iter().filter(|(_, check)| *check != OWN_RULE);
    let rows =
        rows.map(|(key, check)| (key.to_owned(), json!({"check": check, "default": annotated.default(key)})));
    Ok(serde_json::to_string_pretty(&rows.collect::<Map<_, _>>())? + "\n")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// The rules that `changes.yaml` cannot express, each with its source file and test.
    const TESTED_ELSEWHERE: [(&str, &str, &str); 4] = [
        ("etcd.quota", include_str!("../../../crates/etcd/driver/src/rollout.rs"), "fn only_a_lower_quota"),
        (
            "etcd.external.prefix",
            include_str!("../../../tests/system/local/etcd/external.rs"),
            "fn a_wrong_etcd_or_prefix",
        ),
        (
            "restore.url",
            include_str!("../../../tests/system/chart/admission/changes.rs"),
            "fn an_unfinished_restore",
        ),
        (
            "certificateAuthority.rotation.adminKubeconfig",
            include_str!("../../../crates/supervisor/runtime/src/records/settings/protections.rs"),
            "fn a_revocation_outlives",
        ),
    ];

    #[test]
    fn a_value_without_an_answer_is_rejected() {
        for comments in
            ["", "# @change fixed. A.\n", "# @reset data\n", "# @reset data rule\n# @change safe\n"]
        {
            assert!(lossy(&Annotated::parse(&format!("# -- A.\n{comments}a: 1\n")).unwrap()).is_err());
        }
    }

    /// `chart::admission::rules` runs the cases, and also requires a rejection for each row of protections.json.
    #[test]
    fn every_value_has_an_answer_and_every_loss_has_a_test() {
        let values =
            Annotated::parse(include_str!("../../../charts/hosted-control-plane/values.yaml")).unwrap();
        let releases: Map<String, Value> =
            serde_saphyr::from_str(include_str!("../../../tests/system/chart/changes.yaml")).unwrap();
        let cases = releases.values().flat_map(|release| release["cases"].as_array().unwrap());
        let rejected: Vec<_> = cases.filter(|case| case["by"].is_array()).collect();
        let mut untested = lossy(&values).unwrap();
        untested.retain(|(key, _)| !rejected.iter().any(|case| case["set"].get(key).is_some()));
        untested.retain(|(key, _)| {
            !TESTED_ELSEWHERE.iter().any(|(it, file, test)| it == key && file.contains(test))
        });
        assert!(untested.is_empty(), "add a rejected case to changes.yaml for {untested:?}");
    }
}
