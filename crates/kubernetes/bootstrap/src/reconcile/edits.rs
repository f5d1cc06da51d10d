//! Decides which edits of a tenant are kept (`docs/design/nodes.md#add-ons`). No I/O.

use serde_json::Value;

/// Returns the path of a variable's value in a workload.
pub(crate) fn variable_path(container: &str, variable: &str) -> String {
    format!(r#".spec.template.spec.containers[name="{container}"].env[name="{variable}"].value"#)
}

/// Returns the paths of the values that a `valueFrom` replaces in the `live` workload. The API server
/// reports no conflict for such a value, but rejects a variable that has both fields.
pub(super) fn replaced_values(live: &Value) -> Vec<String> {
    let mut paths = Vec::new();
    for container in live["spec"]["template"]["spec"]["containers"].as_array().into_iter().flatten() {
        let variables = container["env"].as_array().into_iter().flatten();
        for variable in variables.filter(|it| it["valueFrom"].is_object()) {
            let container_name = container["name"].as_str().unwrap_or_default();
            paths.push(variable_path(container_name, variable["name"].as_str().unwrap_or_default()));
        }
    }
    paths
}

/// Removes each `editable` field from `body` that another field manager has changed. Returns the
/// other `conflicts`, which are to be reverted. Both are paths such as `.spec.replicas`, or
/// `.env[name="A"].value` for a field of a list item.
pub(super) fn give_way(body: &mut Value, editable: &[String], conflicts: Vec<String>) -> Vec<String> {
    let mut reverted = Vec::new();
    for conflict in conflicts {
        match editable.iter().find(|field| is_within(&conflict, field)) {
            Some(field) => remove(body, &field[1..]),
            None => reverted.push(conflict),
        }
    }
    reverted
}

/// Returns whether `path` is `field` or a part of it.
fn is_within(path: &str, field: &str) -> bool {
    path.strip_prefix(field).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Removes the field at `path`, which has no leading dot. Also removes the maps that become empty,
/// because applying an empty map would make Pilothouse its manager.
fn remove(value: &mut Value, path: &str) {
    let Some(fields) = value.as_object_mut() else { return };
    let Some((name, rest)) = path.split_once('.') else { return drop(fields.remove(path)) };

    // A segment such as `env[name="A"]` selects an item of a list.
    if let Some((list, key)) = name.strip_suffix("\"]").and_then(|name| name.split_once("[name=\"")) {
        let items = fields.get_mut(list).and_then(Value::as_array_mut);
        if let Some(item) = items.into_iter().flatten().find(|item| item["name"] == key) {
            remove(item, rest);
        }
    } else if let Some(inner) = fields.get_mut(name) {
        remove(inner, rest);
        if inner.as_object().is_some_and(serde_json::Map::is_empty) {
            fields.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_editable_fields_with_a_conflict_are_given_up() {
        let mut body = json!({"a": {"b": {"c": 1}, "bb": 2, "d": 3}, "e": {"f": 4}});
        let conflicts = [".a.b.c", ".a.bb", ".e.f"].map(str::to_owned).into();
        assert_eq!(give_way(&mut body, &[".a.b", ".a.d", ".e.f"].map(str::to_owned), conflicts), [".a.bb"]);
        assert_eq!(body, json!({"a": {"bb": 2, "d": 3}}));
    }

    #[test]
    fn a_list_item_is_found_by_its_name() {
        let mut body = json!({"env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]});
        let edited = [r#".env[name="B"].value"#.to_owned()];
        assert_eq!(give_way(&mut body, &edited, edited.to_vec()), Vec::<String>::new());
        assert_eq!(body, json!({"env": [{"name": "A", "value": "1"}, {"name": "B"}]}));
    }
}
