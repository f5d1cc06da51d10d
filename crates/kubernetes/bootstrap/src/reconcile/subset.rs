//! Compares a live object with a desired one. Extra fields are ignored, because the server adds
//! defaults and other clients add labels. No I/O.

use serde_json::Value;

/// Returns whether `live` has every field of `desired` with the same value. Lists must match in
/// length and order.
pub(crate) fn contains_fields(live: &Value, desired: &Value) -> bool {
    match (live, desired) {
        (Value::Object(live), Value::Object(desired)) => desired
            .iter()
            .all(|(field, wanted)| live.get(field).is_some_and(|found| contains_fields(found, wanted))),
        (Value::Array(live), Value::Array(desired)) => {
            live.len() == desired.len()
                && live.iter().zip(desired).all(|(found, wanted)| contains_fields(found, wanted))
        }
        (live, desired) => live == desired,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn added_fields_are_ignored_and_changed_fields_are_not() {
        let desired = json!({ "metadata": { "name": "a" }, "rules": [{ "verbs": ["get"] }] });
        let mut live = json!({
            "metadata": { "name": "a", "uid": "1", "labels": { "x": "y" } },
            "rules": [{ "verbs": ["get"], "apiGroups": [""] }],
        });

        assert!(contains_fields(&live, &desired));
        live["rules"][0]["verbs"] = json!(["get", "list"]);
        assert!(!contains_fields(&live, &desired));
        live["rules"] = json!([]);
        assert!(!contains_fields(&live, &desired));
    }

    proptest! {
        #[test]
        fn every_value_contains_itself_and_the_empty_object(keys in proptest::collection::btree_map("[a-z]{1,4}", 0_i64..9, 0..6)) {
            let (value, nothing) = (json!(keys), json!({}));
            prop_assert!(contains_fields(&value, &value));
            prop_assert!(contains_fields(&value, &nothing));
        }
    }
}
