//! The syntax of `--set` and `--set-json`, which follows Helm's. No I/O.

use serde_json::{Map, Value};

use crate::config::document::Document;
use crate::config::error::{ConfigError, ensure};

/// Parses `a.b=1,c={x,y}`. A backslash escapes the next character.
///
/// A value is a string if its default is one, so a name such as `007` stays as it is.
pub(crate) fn parse_set(mut rest: &str, defaults: &Document) -> Result<Document, ConfigError> {
    let mut document = Document::default();
    loop {
        let path = path(&mut rest, "--set")?;
        let key = path.join(".");
        let value = if let Some(entries) = rest.strip_prefix('{') {
            rest = entries;
            let problem = "write a list as {a,b}, or use --set-json";
            let entries = list(&mut rest).ok_or_else(|| ConfigError::new(&key, problem))?;
            ensure(until(&mut rest, &[',']).0.is_empty(), &key, problem)?;
            entries
        } else {
            match until(&mut rest, &[',']).0 {
                text if text != "null" && defaults.get(&key).is_some_and(Value::is_string) => text.into(),
                text => scalar(text),
            }
        };
        document.add(nested(path, value), defaults)?;
        if rest.is_empty() {
            return Ok(document);
        }
    }
}

/// Parses `a.b=JSON`, or a JSON object.
pub(crate) fn parse_set_json(mut rest: &str) -> Result<Document, ConfigError> {
    let path = if rest.trim_start().starts_with('{') { Vec::new() } else { path(&mut rest, "--set-json")? };
    let key = if path.is_empty() { "--set-json".to_owned() } else { path.join(".") };
    let value = serde_json::from_str(rest)
        .map_err(|error| ConfigError::new(key, format!("invalid JSON: {error}")))?;
    Ok(nested(path, value))
}

fn path(rest: &mut &str, flag: &str) -> Result<Vec<String>, ConfigError> {
    let mut path = Vec::new();
    loop {
        let (name, end) = until(rest, &['.', '=', '[', ',']);
        let is_named = !name.is_empty();
        path.push(name);
        ensure(
            end != Some('['),
            path.join("."),
            "list indexes are not supported; set the whole list, as in {a,b}",
        )?;
        ensure(
            is_named && matches!(end, Some('.' | '=')),
            flag,
            r"expected KEY=VALUE; write a comma in a value as \,",
        )?;
        if end == Some('=') {
            return Ok(path);
        }
    }
}

fn list(rest: &mut &str) -> Option<Value> {
    let mut entries = Vec::new();
    loop {
        let (text, end) = until(rest, &[',', '}']);
        let is_last = end? == '}';
        if !(is_last && text.is_empty() && entries.is_empty()) {
            entries.push(scalar(text));
        }
        if is_last {
            return Some(entries.into());
        }
    }
}

/// Consumes the text up to and including one of `ends`. Returns that text and the end, if any.
fn until(rest: &mut &str, ends: &[char]) -> (String, Option<char>) {
    let (mut characters, mut text) = (rest.chars(), String::new());
    let end = loop {
        match characters.next() {
            Some('\\') => text.push(characters.next().unwrap_or('\\')),
            Some(next) if !ends.contains(&next) => text.push(next),
            end => break end,
        }
    };
    *rest = characters.as_str();
    (text, end)
}

fn scalar(text: String) -> Value {
    match serde_json::from_str(&text) {
        Ok(value @ (Value::Null | Value::Bool(_) | Value::Number(_))) => value,
        _ => text.into(),
    }
}

fn nested(path: Vec<String>, value: Value) -> Document {
    match path.into_iter().rfold(value, |inner, name| Map::from_iter([(name, inner)]).into()) {
        Value::Object(keys) => Document(keys),
        _ => Document::default(),
    }
}
