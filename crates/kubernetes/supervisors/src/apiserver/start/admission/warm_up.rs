//! How long admission policies can fail after /readyz has passed. No I/O.
//!
//! The times follow from intervals in k8s.io/apiserver, which no flag changes.

use std::time::Duration;

use serde_json::Value;

/// The warm-up time for a policy whose parameters must be discovered. Admission caches discovery
/// for 30 s (`pkg/server/options/admission.go`), and the first copy can be incomplete. It then
/// looks up a `paramKind` within 1 s. The rest is for listing the parameters.
pub(super) const PARAMETERS: Duration = Duration::from_secs(35);
/// The warm-up time for a mutating policy. A mutation needs the object's schema. Admission lists
/// the schemas every 5 s (`policy/mutating/patch/typeconverter.go`), from an index that is updated
/// every second.
const MUTATIONS: Duration = Duration::from_secs(8);

/// The kind of an admission policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PolicyKind {
    Validating,
    Mutating,
}

impl PolicyKind {
    pub(super) const ALL: [Self; 2] = [Self::Validating, Self::Mutating];

    pub(super) const fn resource(self) -> &'static str {
        match self {
            Self::Validating => "validatingadmissionpolicies",
            Self::Mutating => "mutatingadmissionpolicies",
        }
    }
}

/// Returns the time for the policies in a `Table`, which is what `kubectl get` prints. A table that
/// is incomplete or has an unknown format gets the longest time.
pub(super) fn warm_up(table: &Value, policy: PolicyKind) -> Duration {
    let is_complete = table["kind"] == "Table" && table["metadata"]["continue"].is_null();
    if !is_complete {
        return PARAMETERS;
    }

    let columns = table["columnDefinitions"].as_array();
    let kind_column = columns.and_then(|all| all.iter().position(|it| it["name"] == "ParamKind"));
    let rows = table["rows"].as_array().into_iter().flatten();
    rows.map(|row| kind_column.and_then(|index| row["cells"][index].as_str()))
        .map(|parameter_kind| warm_up_of_policy(parameter_kind, policy))
        .max()
        .unwrap_or(Duration::ZERO)
}

/// Returns the warm-up time of one policy. `parameter_kind` is `<unset>`, `VERSION/KIND` or
/// `GROUP/VERSION/KIND`, or `None` if the table does not show it.
fn warm_up_of_policy(parameter_kind: Option<&str>, policy: PolicyKind) -> Duration {
    // The core group is in discovery from the start. An unknown kind may be in any group.
    let needs_discovery = parameter_kind.is_none_or(is_outside_core_group);
    if needs_discovery {
        PARAMETERS
    } else if policy == PolicyKind::Mutating {
        MUTATIONS
    } else {
        Duration::ZERO
    }
}

/// Returns whether `parameter_kind` has the form `GROUP/VERSION/KIND`. The core group has no name.
fn is_outside_core_group(parameter_kind: &str) -> bool {
    parameter_kind.matches('/').count() > 1
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn table(kinds: &[&str]) -> Value {
        let rows: Vec<Value> = kinds.iter().map(|kind| json!({"cells": ["a", kind]})).collect();
        json!({"kind": "Table", "columnDefinitions": [{"name": "Name"}, {"name": "ParamKind"}], "rows": rows})
    }

    #[test]
    fn only_mutations_and_parameters_outside_the_core_group_take_time() {
        let times = |kinds: &[&str]| PolicyKind::ALL.map(|policy| warm_up(&table(kinds), policy));
        assert_eq!(times(&[]), [Duration::ZERO; 2]);
        assert_eq!(times(&["<unset>", "v1/ConfigMap"]), [Duration::ZERO, MUTATIONS]);
        assert_eq!(times(&["<unset>", "example.com/v1/Limit"]), [PARAMETERS; 2]);
    }

    #[test]
    fn unknown_policies_get_the_longest_time() {
        for field in ["kind", "metadata", "columnDefinitions"] {
            let mut changed = table(&["<unset>"]);
            changed[field] = json!({"continue": "next"});
            assert_eq!(warm_up(&changed, PolicyKind::Validating), PARAMETERS, "{field}");
        }
    }
}
