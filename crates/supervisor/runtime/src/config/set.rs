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
        let path = take_path(&mut rest, "--set")?;
        let key = path.join(".");
        let value = take_value(&mut rest, &key, defaults)?;
        document.add(nested(path, value), defaults)?;
        if rest.is_empty() {
            return Ok(document);
        }
    }
}

/// Consumes the value of `key`, and the comma after it.
fn take_value(rest: &mut &str, key: &str, defaults: &Document) -> Result<Value, ConfigError> {
    if let Some(after_brace) = rest.strip_prefix('{') {
        *rest = after_brace;
        let problem = "write a list as {a,b}, or use --set-json";
        let entries = take_list(rest).ok_or_else(|| ConfigError::new(key, problem))?;
        let (trailing, _) = take_until(rest, &[',']);
        ensure(trailing.is_empty(), key, problem)?;
        return Ok(entries);
    }

    let (text, _) = take_until(rest, &[',']);
    if text != "null" && defaults.get(key).is_some_and(Value::is_string) {
        return Ok(text.into());
    }
    Ok(scalar(text))
}

/// Parses `a.b=JSON`, or a JSON object.
pub(crate) fn parse_set_json(mut rest: &str) -> Result<Document, ConfigError> {
    let is_object = rest.trim_start().starts_with('{');
    let path = if is_object { Vec::new() } else { take_path(&mut rest, "--set-json")? };
    let key = if path.is_empty() { "--set-json".to_owned() } else { path.join(".") };
    let value = serde_json::from_str(rest)
        .map_err(|error| ConfigError::new(key, format!("invalid JSON: {error}")))?;
    Ok(nested(path, value))
}

/// Consumes a key and its `=`. Returns the names between the dots.
fn take_path(rest: &mut &str, flag: &str) -> Result<Vec<String>, ConfigError> {
    let mut path = Vec::new();
    loop {
        let (name, end) = take_until(rest, &['.', '=', '[', ',']);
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

/// Consumes the entries of a list and its `}`. Returns `None` if that brace is missing.
fn take_list(rest: &mut &str) -> Option<Value> {
    let mut entries = Vec::new();
    loop {
        let (text, end) = take_until(rest, &[',', '}']);
        let is_last = end? == '}';
        let is_empty_list = is_last && text.is_empty() && entries.is_empty();
        if !is_empty_list {
            entries.push(scalar(text));
        }
        if is_last {
            return Some(entries.into());
        }
    }
}

/// Consumes the text up to and including one of `ends`. Returns that text and the end, if any.
fn take_until(rest: &mut &str, ends: &[char]) -> (String, Option<char>) {
    let mut characters = rest.chars();
    let mut text = String::new();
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

/// Reads `null`, a boolean or a number as such, and any other text as a string.
fn scalar(text: String) -> Value {
    match serde_json::from_str(&text) {
        Ok(value @ (Value::Null | Value::Bool(_) | Value::Number(_))) => value,
        _ => text.into(),
    }
}

/// Returns the document that has only `value`, at `path`. With an empty path, `value` is the whole
/// document, and must be an object.
fn nested(path: Vec<String>, value: Value) -> Document {
    match path.into_iter().rfold(value, |inner, name| Map::from_iter([(name, inner)]).into()) {
        Value::Object(keys) => Document(keys),
        _ => Document::default(),
    }
}
