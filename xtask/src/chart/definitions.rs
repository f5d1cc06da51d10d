//! Adds the formats of strings and the upstream types to the chart's schema. No I/O.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// An entry of the chart's formats.yaml, which describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Format {
    pattern: String,
    except: Option<String>,
    expected: Option<String>,
}

type Formats = BTreeMap<String, Format>;

/// The content of upstream-types.json. `tests/support/upstream/configuration-types` describes it.
#[derive(Deserialize)]
struct Types {
    values: BTreeMap<String, String>,
    structs: BTreeMap<String, BTreeMap<String, String>>,
}

/// Completes `schema` with the texts of formats.yaml and upstream-types.json.
pub(super) fn add(schema: &mut Value, formats: &str, types: &str) -> Result<()> {
    let formats: Formats = serde_saphyr::from_str(formats).context("cannot parse formats.yaml")?;
    let types: Types = serde_json::from_str(types).context("cannot parse upstream-types.json")?;

    let mut definitions = Map::new();
    for (key, name) in &types.values {
        // A value with `like` gets its type from the value that it refers to.
        let pointer = format!("/properties/{}", key.replace('.', "/properties/"));
        if let Some(value) = schema.pointer_mut(&pointer).filter(|it| it["$ref"].is_null()) {
            value["$comment"] = json!("upstream type");
            let (object, name) = match name.strip_prefix("[]") {
                Some(item) => (&mut value["items"], item),
                None => (value, name.as_str()),
            };
            types.add_fields(object, name, &mut definitions)?;
        }
    }

    for (name, format) in &formats {
        if let Some(expected) = &format.expected {
            let condition = condition(format, &formats).with_context(|| format!("formats.yaml: {name}"))?;
            // For a `pattern`, Helm prints the expression and the value, which may be a secret. For a
            // `const`, it prints "value must be" and the text. `not` rejects that text itself.
            let rejection = json!({"const": expected, "not": {}});
            definitions.insert(name.clone(), json!({"if": condition, "else": rejection}));
        }
    }

    schema["definitions"] = definitions.into();
    resolve(schema, &formats)
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/definitions/{name}")})
}

fn condition(format: &Format, formats: &Formats) -> Result<Value> {
    let whole = |pattern| anyhow::Ok(format!("^{}$", expand(pattern, formats)?));
    let mut condition = json!({"type": "string", "pattern": whole(&format.pattern)?});
    if let Some(except) = &format.except {
        condition["not"] = json!({"pattern": whole(except)?});
    }
    Ok(condition)
}

/// Returns a pattern as one group, without spaces and with each `<NAME>` replaced.
fn expand(pattern: &str, formats: &Formats) -> Result<String> {
    let mut parts = pattern.split('<');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('>').context("a < has no >")?;
        let inner = formats.get(name).with_context(|| format!("there is no entry {name}"))?;
        expanded += &expand(&inner.pattern, formats)?;
        expanded += rest;
    }
    Ok(format!("(?:{})", expanded.replace(' ', "")))
}

/// Replaces each keyword `is` with a reference to its format. The keyword `or` lists other valid values.
/// An empty default is always valid.
fn resolve(schema: &mut Value, formats: &Formats) -> Result<()> {
    let Some(keywords) = schema.as_object_mut() else { return Ok(()) };
    if let Some(name) = keywords.get("is").and_then(Value::as_str).map(str::to_owned) {
        let exists = formats.get(&name).is_some_and(|it| it.expected.is_some());
        ensure!(exists, "value-rules.yaml names the format {name}; add it to formats.yaml, with `expected`");
        keywords.remove("is");
        // The format has the better message for a wrong type.
        keywords.remove("type");
        let empty = keywords.get("default").filter(|it| *it == "").map(|it| json!([it]));
        if let Some(others) = keywords.remove("or").or(empty) {
            keywords.extend([("if".into(), json!({"enum": others})), ("else".into(), reference(&name))]);
        } else {
            let is_alone = keywords.keys().all(|it| it == "description" || it == "default");
            ensure!(is_alone, "draft 7 ignores the keywords next to `is: {name}`; move them into the format");
            keywords.insert("$ref".to_owned(), reference(&name)["$ref"].take());
        }
    }
    keywords.values_mut().try_for_each(|it| resolve(it, formats))
}

impl Types {
    /// Limits `object` to the fields of a struct. A field that values.yaml describes keeps its schema.
    fn add_fields(&self, object: &mut Value, name: &str, definitions: &mut Map<String, Value>) -> Result<()> {
        object["additionalProperties"] = json!(false);
        let mut fields_by_type = BTreeMap::<&str, Vec<&str>>::new();
        for (field, name) in self.structs.get(name).with_context(|| format!("unknown type {name}"))? {
            if object.pointer(&format!("/properties/{field}")).is_none() {
                fields_by_type.entry(name).or_default().push(field);
            }
        }
        // Helm compiles every subschema in every run, so the fields of one type share one.
        for (name, fields) in fields_by_type {
            let schema = self.schema(name, definitions)?;
            match fields[..] {
                [field] => object["properties"][field] = schema,
                _ => object["patternProperties"][format!("^({})$", fields.join("|"))] = schema,
            }
        }
        Ok(())
    }

    /// Returns the schema of a type. As in Go, null is valid for every type.
    fn schema(&self, name: &str, definitions: &mut Map<String, Value>) -> Result<Value> {
        if let Some(item) = name.strip_prefix("[]") {
            return Ok(json!({"type": ["array", "null"], "items": self.schema(item, definitions)?}));
        }
        if let Some(item) = name.strip_prefix("map[string]") {
            let item = self.schema(item, definitions)?;
            return Ok(json!({"type": ["object", "null"], "additionalProperties": item}));
        }
        Ok(match name {
            "any" => json!(true),
            "duration" => json!({"is": "goDuration", "or": [null]}),
            "string" | "boolean" | "integer" | "number" => json!({"type": [name, "null"]}),
            _ => {
                let (key, mut object) = (name.replace('/', "."), json!({"type": ["object", "null"]}));
                self.add_fields(&mut object, name, definitions)?;
                definitions.insert(key.clone(), object);
                reference(&key)
            }
        })
    }
}
