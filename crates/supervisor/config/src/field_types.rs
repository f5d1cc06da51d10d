//! Checks the fields of a kubelet or kube-proxy configuration against upstream's types. No I/O.
//!
//! A wrong type would otherwise fail every `kubeadm join`, and an unknown field would be ignored.

use serde_json::Value;

use crate::config::Config;
use crate::error::{ConfigError, ensure};

/// `tests/support/upstream/configuration-types` generates this file and describes its format.
const TYPES: &str = include_str!("../../../../charts/hosted-control-plane/node-configuration-types.json");

pub(crate) fn check(config: &Config, allow_unknown: bool) -> Result<(), ConfigError> {
    let sections = [
        (&config.nodes.kubelet_configuration, "nodes.kubeletConfiguration"),
        (&config.addons.kube_proxy.configuration, "addons.kubeProxy.configuration"),
    ];
    sections.into_iter().filter(|(fields, _)| !fields.is_empty()).try_for_each(|(fields, key)| {
        let has_type = fields.contains_key("apiVersion") || fields.contains_key("kind");
        ensure(!has_type, key, "remove apiVersion and kind, which cannot be changed")?;
        let types: Value = TYPES.parse().map_err(|error| ConfigError::new(key, error))?;
        check_value(&fields.clone().into(), &types[key], key, allow_unknown)
    })
}

fn check_value(value: &Value, expected: &Value, key: &str, allow_unknown: bool) -> Result<(), ConfigError> {
    let (is_valid, problem) = match (value, expected) {
        (Value::Null, _) => return Ok(()),
        (Value::Object(fields), Value::Object(known)) => {
            return fields.iter().try_for_each(|(name, value)| {
                let expected = known.get(name).unwrap_or(&expected["*"]);
                check_value(value, expected, &format!("{key}.{name}"), allow_unknown)
            });
        }
        (Value::Array(items), Value::Array(_)) => {
            return items.iter().try_for_each(|item| check_value(item, &expected[0], key, allow_unknown));
        }
        (_, Value::Object(_)) => (false, "use a map"),
        (_, Value::Array(_)) => (false, "use a list"),
        _ => match expected.as_str() {
            None => (allow_unknown, "unknown field; correct its spelling, or set allowUntestedKubernetes"),
            Some("string") => (value.is_string(), "use a string, and put a number in quotes"),
            Some("boolean") => (value.is_boolean(), "use true or false"),
            Some("integer") => (value.is_i64(), "use a whole number"),
            Some("number") => (value.is_number(), "use a number"),
            Some("duration") => (value.as_str().is_some_and(is_go_duration), "use a duration such as 1h30m"),
            Some(_) => return Ok(()),
        },
    };
    ensure(is_valid, key, problem)
}

fn is_go_duration(text: &str) -> bool {
    let is_numeric = |it: char| it.is_ascii_digit() || it == '.';
    let mut units = text.split(is_numeric).filter(|it| !it.is_empty());
    let mut numbers = text.split(|it| !is_numeric(it)).filter(|it| !it.is_empty());
    text == "0"
        || text.starts_with(is_numeric)
            && !text.ends_with(is_numeric)
            && units.all(|unit| ["ns", "us", "ms", "s", "m", "h"].contains(&unit))
            && numbers.all(|number| number.parse::<f32>().is_ok())
}
