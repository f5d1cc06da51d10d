//! Builds a strict JSON Schema from a chart's default values and their annotations. No I/O.

use anyhow::{Result, bail};
use serde_json::{Map, Value, json};

use super::annotated::{Annotated, Annotation};

/// Returns the content of values.schema.json. Fails if a value has no description or no known type.
pub(crate) fn schema(annotated: &Annotated) -> Result<Value> {
    let mut schema = object(annotated, "", &annotated.values)?;
    if let Some(schema) = schema.as_object_mut() {
        schema.insert("$schema".to_owned(), json!("http://json-schema.org/draft-07/schema#"));
        schema.insert("title".to_owned(), json!("Values of the chart hosted-control-plane"));
    }
    // Helm passes a parent chart's condition down with the other values.
    schema["properties"]["enabled"] =
        json!({ "type": "boolean", "description": "Condition for a parent chart. This chart ignores it." });
    Ok(schema)
}

fn object(annotated: &Annotated, path: &str, values: &Value) -> Result<Value> {
    let (mut properties, mut required) = (Map::new(), Vec::new());
    for (key, value) in values.as_object().into_iter().flatten() {
        let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        properties.insert(key.clone(), property(annotated, &path, value)?);
        if is_required(annotated, &path, value) {
            required.push(key.as_str());
        }
    }
    let mut schema = json!({ "type": "object", "additionalProperties": false, "properties": properties });
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    Ok(schema)
}

/// Whether templates need the value: a map with non-empty defaults, a list with `minItems`, or `notNull`.
/// Helm removes the default of a key that is set to null, so the schema must require such values.
fn is_required(annotated: &Annotated, path: &str, value: &Value) -> bool {
    let says = |keyword| annotated.annotation(path).is_some_and(|known| known.schema.contains_key(keyword));
    match value {
        Value::Object(_) => !says("like") && !says("open") && !is_empty(value),
        Value::Array(_) => says("minItems"),
        _ => says("notNull"),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().all(is_empty),
        Value::Array(items) => items.is_empty(),
        Value::String(text) => text.is_empty(),
        _ => value.is_null(),
    }
}

fn property(annotated: &Annotated, path: &str, value: &Value) -> Result<Value> {
    let annotation = annotated.annotation(path).cloned().unwrap_or_default();
    if let Some(like) = annotation.schema.get("like").and_then(Value::as_str) {
        if annotated.default(like).is_none() {
            bail!("{path}: `like` refers to {like}, which does not exist");
        }
        return Ok(json!({ "$ref": format!("#/properties/{}", like.replace('.', "/properties/")) }));
    }

    let mut schema = match annotation.schema.get("open") {
        Some(open) => json!({ "type": "object", "additionalProperties": additional(path, open)? }),
        None if value.is_object() => object(annotated, path, value)?,
        None => typed(path, value, &annotation)?,
    };
    if annotation.description.is_empty() && !value.is_object() {
        bail!("{path} has no description; add a `# -- ...` comment above it");
    }

    let Some(keywords) = schema.as_object_mut() else { return Ok(schema) };
    if !annotation.description.is_empty() {
        keywords.insert("description".to_owned(), annotation.description.into());
    }
    if !value.is_object() && !value.is_null() {
        keywords.insert("default".to_owned(), value.clone());
    }
    keywords.extend(
        annotation.schema.into_iter().filter(|(keyword, _)| keyword != "open" && keyword != "notNull"),
    );

    // Helm reports a `propertyNames` error at the path of an unrelated value, so list the keys instead.
    if let Some(names) = keywords.remove("propertyNames") {
        let Some(names) = names["enum"].as_array() else { bail!("{path}: give `propertyNames` an `enum`") };
        let each = keywords.insert("additionalProperties".to_owned(), json!(false));
        let properties = names.iter().filter_map(Value::as_str).map(|name| (name, each.clone()));
        keywords.insert("properties".to_owned(), properties.collect());
    }
    Ok(schema)
}

fn additional(path: &str, open: &Value) -> Result<Value> {
    match open {
        Value::Bool(true) => Ok(json!(true)),
        Value::String(name) => Ok(json!({ "type": name })),
        _ => bail!("{path}: `open` is {open}; set it to true or to the type of the map's values"),
    }
}

fn typed(path: &str, value: &Value, annotation: &Annotation) -> Result<Value> {
    let name = match value {
        Value::String(_) => "string",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::Array(_) if annotation.schema.contains_key("items") => "array",
        _ if annotation.schema.contains_key("type") => return Ok(json!({})),
        _ => bail!(
            "cannot infer the type of {path}; add `schema: {{type: ...}}` or `{{items: ...}}` to value-rules.yaml"
        ),
    };
    Ok(json!({ "type": name }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str, rules: &str) -> Result<Value> {
        schema(&Annotated::parse(text)?.with_rules(rules)?)
    }

    #[test]
    fn maps_reject_unknown_keys_unless_marked_open() {
        let schema = of("a:\n  # -- B.\n  b: 1\n# -- C.\nc: {}\n", "c: {schema: {open: string}}").unwrap();
        assert_eq!(schema["additionalProperties"], false);
        assert_eq!(schema["properties"]["a"]["additionalProperties"], false);
        assert_eq!(schema["properties"]["a"]["properties"]["b"]["type"], "integer");
        assert_eq!(schema["properties"]["c"]["additionalProperties"], json!({ "type": "string" }));
        assert_eq!(schema["properties"]["enabled"]["type"], "boolean");
    }

    #[test]
    fn only_values_that_templates_need_are_required() {
        let values = concat!(
            "a:\n  # -- B.\n  b: 1\n  # -- C.\n  c: [x]\n  # -- D.\n  d: [x]\n",
            "image:\n  # -- T.\n  tag: \"\"\n# -- O.\no: {p: 1}\n# -- L.\nl: {b: 2}\n",
        );
        let rules = concat!(
            "a.c: {schema: {items: {type: string}, minItems: 1}}\na.d: {schema: {items: {type: string}}}\n",
            "o: {schema: {open: true}}\nl: {schema: {like: a}}\n",
        );
        let schema = of(values, rules).unwrap();
        assert_eq!(schema["required"], json!(["a"]));
        assert_eq!(schema["properties"]["a"]["required"], json!(["c"]));
        assert!(schema["properties"]["image"]["required"].is_null());
    }

    #[test]
    fn like_refers_to_an_existing_value() {
        let schema = of("a:\n  # -- B.\n  b: x\n# -- C.\nc: y\n", "c: {schema: {like: a.b}}").unwrap();
        assert_eq!(schema["properties"]["c"]["$ref"], "#/properties/a/properties/b");
        assert!(of("# -- C.\nc: y\n", "c: {schema: {like: a.b}}").is_err());
    }

    #[test]
    fn values_without_description_or_type_are_rejected() {
        assert!(of("a: 1\n", "{}").unwrap_err().to_string().contains("no description"));
        assert!(of("# -- A.\na: []\n", "{}").unwrap_err().to_string().contains("cannot infer"));
        assert!(of("# -- A.\na:\n", "{}").unwrap_err().to_string().contains("cannot infer"));
    }
}
