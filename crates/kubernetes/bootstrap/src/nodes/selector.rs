//! Matches label selectors that were read from the hosted cluster as JSON.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use serde::Deserialize as _;
use serde_json::Value;

/// Returns whether `selector` matches an object with these labels. A missing or malformed selector
/// matches everything, and one with an invalid expression matches nothing.
pub(super) fn selects(selector: &Value, labels: Option<&Value>) -> bool {
    let labels = labels.and_then(|it| BTreeMap::<String, String>::deserialize(it).ok()).unwrap_or_default();
    Selector::try_from(LabelSelector::deserialize(selector).unwrap_or_default())
        .is_ok_and(|it| it.matches(&labels))
}
