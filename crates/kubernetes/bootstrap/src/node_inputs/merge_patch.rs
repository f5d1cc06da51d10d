//! Merges the operator's fields into the configuration of a kubelet or kube-proxy. No I/O.

use serde_json::{Map, Value};

/// Applies `overlay` as a JSON merge patch (RFC 7386): maps are merged, `null` removes a field, and
/// any other value replaces it.
pub(crate) fn merge(base: &mut Value, overlay: &Map<String, Value>) {
    if !base.is_object() {
        *base = Map::new().into();
    }
    let Some(base) = base.as_object_mut() else { return };
    for (field, value) in overlay {
        match value {
            Value::Null => drop(base.remove(field)),
            Value::Object(inner) => merge(base.entry(field).or_insert(Value::Null), inner),
            other => drop(base.insert(field.clone(), other.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_overlay_merges_maps_replaces_lists_and_removes_nulls() {
        let mut base = json!({"a": {"b": 1, "c": 2}, "list": [1, 2], "gone": 1});
        let overlay = json!({"a": {"c": 3}, "list": [3], "gone": null, "new": {"d": 4}});
        merge(&mut base, overlay.as_object().unwrap());
        assert_eq!(base, json!({"a": {"b": 1, "c": 3}, "list": [3], "new": {"d": 4}}));
    }
}
