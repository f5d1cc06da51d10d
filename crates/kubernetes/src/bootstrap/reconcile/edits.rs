//! Decides which edits of a tenant are kept (ADR 63). No I/O.

use serde_json::Value;

/// Removes each `editable` field from `body` that another field manager has changed. Returns the
/// other `conflicts`, which are to be reverted. Both are paths such as `.spec.replicas`.
pub(super) fn give_way(body: &mut Value, editable: &[&str], mut conflicts: Vec<String>) -> Vec<String> {
    conflicts.retain(|conflict| {
        let covers = |field: &&&str| {
            conflict.strip_prefix(**field).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        editable.iter().find(covers).map(|field| remove(body, &field[1..])).is_none()
    });
    conflicts
}

/// Also removes the maps that become empty, because applying one would claim it.
fn remove(value: &mut Value, path: &str) {
    let Some(fields) = value.as_object_mut() else { return };
    let Some((name, rest)) = path.split_once('.') else { return drop(fields.remove(path)) };
    if let Some(inner) = fields.get_mut(name) {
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
        assert_eq!(give_way(&mut body, &[".a.b", ".a.d", ".e.f"], conflicts), [".a.bb"]);
        assert_eq!(body, json!({"a": {"bb": 2, "d": 3}}));
    }
}
