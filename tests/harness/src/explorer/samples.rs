//! The changes of values that plans choose from, each with its class in the chart. No I/O.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;

use crate::{Place, Values};

const VALUE_RULES: &str = include_str!("../../../../charts/hosted-control-plane/value-rules.yaml");

static TABLE: LazyLock<Table> =
    LazyLock::new(|| serde_saphyr::from_str(include_str!("samples.yaml")).expect("samples.yaml is valid"));
static CLASSES: LazyLock<BTreeMap<String, Class>> = LazyLock::new(|| classes(VALUE_RULES));

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Table {
    samples: Vec<Sample>,
    unworkable: Vec<Values>,
    #[cfg_attr(not(test), expect(dead_code, reason = "a unit test compares it with the chart"))]
    not_explored: BTreeMap<String, Vec<String>>,
}

/// What a change of a value does to a running cluster, from the least to the most restricted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Safe,
    Conditional,
    OneWay,
    Fixed,
}

/// Who rejects a forbidden change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Forbidden {
    /// `helm upgrade` or `pilothouse up`.
    ByHelm,
    /// The processes too, so that it is also rejected without the chart's lookups.
    Always,
}

/// One change of values.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Sample {
    pub(super) set: Values,
    place: Option<Place>,
    forbidden: Option<Forbidden>,
    forbidden_with_nodes: Option<Forbidden>,
}

/// Returns values that the chart accepts, but with which a Pod cannot run.
pub(super) fn unworkable() -> &'static [Values] {
    &TABLE.unworkable
}

impl Sample {
    /// Returns what rejects the sample, or `None` if it must be applied.
    pub(super) fn forbidden(&self, has_nodes: bool) -> Option<Forbidden> {
        self.forbidden.or(self.forbidden_with_nodes.filter(|_| has_nodes))
    }

    /// Returns the samples that work in `place`.
    pub(super) fn all(place: Place) -> impl Iterator<Item = &'static Self> {
        TABLE.samples.iter().filter(move |sample| sample.place.is_none_or(|only| only == place))
    }

    /// Returns the most restricted class of the sample's keys.
    pub(super) fn class(&self) -> Class {
        let class_of = |key: &String| {
            let found = CLASSES.iter().find(|(known, _)| is_within(key, known));
            *found.unwrap_or_else(|| panic!("the chart has no value {key}")).1
        };
        self.set.keys().map(class_of).max().expect("a sample sets a key")
    }
}

/// Whether `key` is `parent` or a key below it.
fn is_within(key: &str, parent: &str) -> bool {
    key.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Reads the class of each value from the chart's value-rules.yaml.
fn classes(rules: &str) -> BTreeMap<String, Class> {
    let rules: BTreeMap<String, serde_json::Value> = serde_saphyr::from_str(rules).expect("valid YAML");
    let class = |(path, rule): (String, serde_json::Value)| {
        let class = match rule["change"].as_str()? {
            "safe" => Class::Safe,
            // The explorer gives no consent, so it cannot go back.
            "conditional" if rule["needsConsent"] == true => Class::OneWay,
            "conditional" => Class::Conditional,
            "one-way" => Class::OneWay,
            "fixed" => Class::Fixed,
            other => panic!("unknown class {other}"),
        };
        Some((path, class))
    };
    rules.into_iter().filter_map(class).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_of_the_chart_has_a_sample_or_a_reason() {
        let has_sample = |key: &str| {
            TABLE.samples.iter().flat_map(|sample| sample.set.keys()).any(|set| is_within(set, key))
        };
        let has_reason = |key: &str| {
            let in_any_section = key.split_once('.').map_or_default(|(_, rest)| format!("*.{rest}"));
            let mut entries = TABLE.not_explored.values().flatten();
            entries.any(|entry| is_within(key, entry) || is_within(&in_any_section, entry))
        };
        let missing: Vec<_> = CLASSES.keys().filter(|key| !has_sample(key) && !has_reason(key)).collect();
        assert!(missing.is_empty(), "add these keys to samples.yaml: {missing:?}");
        println!(
            "{} of {} keys have a sample",
            CLASSES.keys().filter(|key| has_sample(key)).count(),
            CLASSES.len()
        );
        assert_eq!(CLASSES["nameOverride"], Class::Fixed);
    }

    #[test]
    fn safe_samples_are_allowed_and_fixed_ones_are_forbidden() {
        for sample in &TABLE.samples {
            match sample.class() {
                Class::Safe => assert_eq!(sample.forbidden(true), None, "{sample:?}"),
                Class::Fixed => assert_ne!(sample.forbidden, None, "{sample:?}"),
                Class::Conditional | Class::OneWay => {}
            }
        }
    }
}
