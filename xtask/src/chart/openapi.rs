//! Converts the Kubernetes OpenAPI document into one strict JSON Schema per kind. No I/O.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};

/// The prefix of references, in both the document and the schemas.
const DEFINITIONS: &str = "#/definitions/";

/// Returns a schema for each kind, keyed by the file name that kubeconform expects.
pub(crate) fn schemas(document: &Value) -> Result<BTreeMap<String, Value>> {
    let definitions =
        document["definitions"].as_object().context("the OpenAPI document has no definitions")?;
    let mut schemas = BTreeMap::new();
    for (name, definition) in definitions {
        for kind in definition["x-kubernetes-group-version-kind"].as_array().into_iter().flatten() {
            let part = |key: &str| kind[key].as_str().unwrap_or_default().to_lowercase();
            let group = part("group");
            let group = group.split('.').next().filter(|group| !group.is_empty());
            let file = match group {
                Some(group) => format!("{}-{group}-{}.json", part("kind"), part("version")),
                None => format!("{}-{}.json", part("kind"), part("version")),
            };
            schemas.insert(file, standalone(name, definitions));
        }
    }
    Ok(schemas)
}

/// Returns a schema with the definition and all definitions that it references.
fn standalone(name: &str, definitions: &Map<String, Value>) -> Value {
    let mut reached = BTreeMap::new();
    let mut pending = vec![name.to_owned()];
    while let Some(name) = pending.pop() {
        let Some(definition) = definitions.get(&name).filter(|_| !reached.contains_key(&name)) else {
            continue;
        };
        let closed = closed(&name, definition);
        references(&closed, &mut pending);
        reached.insert(name, closed);
    }
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "$ref": format!("{DEFINITIONS}{name}"),
        "definitions": reached,
    })
}

/// Makes a definition reject unknown fields, and allows numbers where Kubernetes does.
fn closed(name: &str, definition: &Value) -> Value {
    if name.ends_with(".util.intstr.IntOrString") || name.ends_with(".api.resource.Quantity") {
        return json!({ "type": ["string", "integer", "number"] });
    }
    let mut definition = definition.clone();
    if let Some(keywords) = definition.as_object_mut() {
        keywords.retain(|keyword, _| !keyword.starts_with("x-kubernetes") && keyword != "description");
        if keywords.contains_key("properties") {
            keywords.insert("additionalProperties".to_owned(), json!(false));
        }
    }
    definition
}

fn references(value: &Value, into: &mut Vec<String>) {
    match value {
        Value::Object(keywords) => {
            let target = keywords.get("$ref").and_then(Value::as_str);
            into.extend(target.and_then(|target| target.strip_prefix(DEFINITIONS)).map(str::to_owned));
            keywords.values().for_each(|value| references(value, into));
        }
        Value::Array(values) => values.iter().for_each(|value| references(value, into)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_is_strict_and_contains_only_referenced_definitions() {
        let document = json!({ "definitions": {
            "io.k8s.api.apps.v1.Deployment": {
                "type": "object",
                "properties": { "spec": { "$ref": "#/definitions/spec" } },
                "x-kubernetes-group-version-kind": [{ "group": "apps", "kind": "Deployment", "version": "v1" }],
            },
            "spec": { "type": "object", "properties": { "port": { "$ref": "#/definitions/a.util.intstr.IntOrString" } } },
            "a.util.intstr.IntOrString": { "type": "string" },
            "other": { "type": "object" },
        }});
        let schemas = schemas(&document).unwrap();
        let deployment = &schemas["deployment-apps-v1.json"];
        assert_eq!(deployment["$ref"], "#/definitions/io.k8s.api.apps.v1.Deployment");
        assert_eq!(deployment["definitions"]["spec"]["additionalProperties"], false);
        assert_eq!(deployment["definitions"]["a.util.intstr.IntOrString"]["type"][1], "integer");
        assert!(deployment["definitions"].get("other").is_none());
    }
}
