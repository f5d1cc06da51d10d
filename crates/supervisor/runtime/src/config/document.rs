//! Settings as the user wrote them, and their merge with the defaults. No I/O.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::config::error::{ConfigError, ensure};
use crate::config::scope::{Scope, is_pod_only};

/// The chart's values.yaml without its comments, which would add 45 kB to every binary.
/// `cargo xtask chart generate` writes the file.
const CHART_VALUES: &str = include_str!("chart-defaults.json");
const PROCESS_VALUES: &str = include_str!("process.yaml");
const PRIVATE_KEY_PREFIX: &str = "AGE-SECRET-KEY-";

/// The keys that a user has set, without defaults.
///
/// `null` empties a list and removes an entry from a map of flags or resources. Anywhere else it
/// selects the default. An empty string also removes a resource, because Argo CD loses `null`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Document(pub Map<String, Value>);

impl Document {
    /// Parses YAML or JSON, and merges its documents like Helm. Errors name `source`, such as the file.
    pub fn parse(text: &str, source: &str) -> Result<Self, ConfigError> {
        let mut merged = Self::default();
        for document in Self::parse_each(text, source)? {
            merged.merge(document);
        }
        Ok(merged)
    }

    /// Like [`Self::parse`], for the content of a file.
    pub fn from_file(content: &[u8], source: &str) -> Result<Self, ConfigError> {
        Self::parse(&base_fs::text(content).map_err(|error| ConfigError::new(source, error))?, source)
    }

    /// Returns each document of YAML or JSON that is not empty.
    pub fn parse_each(text: &str, source: &str) -> Result<Vec<Self>, ConfigError> {
        // Helm reads 0644 as octal.
        let options = serde_saphyr::options! { legacy_octal_numbers: true };
        let parsed: Vec<Value> =
            serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
                // The snippet would quote lines of a file that may hold secrets. The default message
                // recommends options of the library.
                let message =
                    error.without_snippet().render_with_formatter(&serde_saphyr::UserMessageFormatter);
                ConfigError::new(source, format!("invalid YAML: {message}"))
            })?;

        let mut documents = Vec::new();
        for mut document in parsed {
            make_integers(&mut document);
            match document {
                Value::Object(keys) => documents.push(Self(keys)),
                Value::Null => {}
                _ => {
                    return Err(ConfigError::new(
                        source,
                        "expected keys and values, but found a list or a scalar",
                    ));
                }
            }
        }
        Ok(documents)
    }

    /// Returns the default of every key.
    pub fn defaults() -> Result<Self, ConfigError> {
        let mut defaults = Self::parse(CHART_VALUES, "values.yaml")?;
        defaults.merge(Self::parse(PROCESS_VALUES, "process.yaml")?);
        Ok(defaults)
    }

    /// Returns the value of a key such as `etcd.replicas`.
    pub fn get(&self, key: &str) -> Option<&Value> {
        let mut names = key.split('.');
        let section = self.0.get(names.next()?)?;
        names.try_fold(section, |value, name| value.get(name))
    }

    /// Merges `value` into a key such as `etcd.replicas`.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        // `etcd.replicas` becomes `{etcd: {replicas: value}}`, built from the inside out.
        let mut nested: Value = value.into();
        for name in key.rsplit('.') {
            nested = Value::Object(Map::from_iter([(name.to_owned(), nested)]));
        }
        if let Value::Object(keys) = nested {
            self.merge(Self(keys));
        }
    }

    /// Removes a key such as `etcd.replicas`, and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<Value> {
        let mut names = key.split('.');
        let last = names.next_back()?;
        names.try_fold(&mut self.0, |keys, name| keys.get_mut(name)?.as_object_mut())?.remove(last)
    }

    /// Adds the keys of `later`. Maps are merged, and all other values are replaced.
    pub fn merge(&mut self, later: Self) {
        merge(&mut self.0, later.0);
    }

    /// Like [`Self::merge`], but fails if that would cancel the reset of a section.
    pub(crate) fn add(&mut self, later: Self, defaults: &Self) -> Result<(), ConfigError> {
        for key in self.reset_sections(defaults) {
            let problem =
                "this section is both null and given keys; set the keys to reset to null one by one";
            ensure(!later.get(&key).is_some_and(Value::is_object), key, problem)?;
        }
        self.merge(later);
        Ok(())
    }

    /// Returns the sections that are `null`, which resets all of their keys.
    pub fn reset_sections(&self, defaults: &Self) -> Vec<String> {
        reset_sections(&self.0, &defaults.0, "")
    }

    /// Returns the keys that apply only to Pods and differ from their defaults.
    pub fn pod_only_keys(&self) -> Result<Vec<String>, ConfigError> {
        Ok(self.resolve_with(&Self::defaults()?).changed_pod_only_keys)
    }

    /// Returns the first key of this document that does not have `scope`, if any.
    pub(crate) fn key_outside(&self, scope: Scope) -> Option<String> {
        key_outside(&self.0, "", scope)
    }

    /// Returns the document with defaults, and without the keys that apply only to Pods.
    pub(crate) fn resolved(&self) -> Result<Value, ConfigError> {
        reject_private_keys(&self.0, "")?;

        let defaults = Self::defaults()?;
        let Resolved { keys, changed_pod_only_keys } = self.resolve_with(&defaults);

        // These keys have no field in `Config`, so deserialization cannot find a misspelling in them.
        for key in changed_pod_only_keys {
            reject_unknown_keys(self.get(&key), defaults.get(&key), &key)?;
        }
        Ok(keys.into())
    }

    fn resolve_with(&self, defaults: &Self) -> Resolved {
        let mut keys = self.0.clone();
        let mut changed_pod_only_keys = Vec::new();
        resolve_section(&mut keys, &defaults.0, "", &mut changed_pod_only_keys);
        Resolved { keys, changed_pod_only_keys }
    }
}

/// A document that is merged with the defaults.
struct Resolved {
    /// All keys, except those that apply only to Pods.
    keys: Map<String, Value>,
    /// The keys that apply only to Pods, and differ from their defaults.
    changed_pod_only_keys: Vec<String>,
}

/// Turns numbers such as `3.0` and `7e3` into integers. Helm does not tell them apart.
fn make_integers(value: &mut Value) {
    match value {
        Value::Object(keys) => keys.values_mut().for_each(make_integers),
        Value::Array(items) => items.iter_mut().for_each(make_integers),
        Value::Number(number) if number.is_f64() => {
            // A whole `f64` is displayed without a fraction.
            if let Some(integer) = number.as_f64().and_then(|it| it.to_string().parse::<i64>().ok()) {
                *number = integer.into();
            }
        }
        _ => {}
    }
}

fn merge(base: &mut Map<String, Value>, later: Map<String, Value>) {
    for (name, value) in later {
        match (base.entry(name).or_insert(Value::Null), value) {
            (Value::Object(base), Value::Object(later)) => merge(base, later),
            (slot, value) => *slot = value,
        }
    }
}

/// Fills the defaults into the section `parent`, and removes the keys that apply only to Pods.
/// Those that differ from their defaults are added to `pod_only`.
fn resolve_section(
    given: &mut Map<String, Value>,
    defaults: &Map<String, Value>,
    parent: &str,
    pod_only: &mut Vec<String>,
) {
    // A map without defaults takes any key, and `null` removes an entry.
    if defaults.is_empty() && !is_upstream_configuration(parent) {
        given.retain(|_, value| !value.is_null());
    }

    for (name, default) in defaults {
        let key = join(parent, name);
        let value = given.remove(name);
        if is_pod_only(parent, name) {
            if value.is_some_and(|it| it != *default && !it.is_null()) {
                pod_only.push(key);
            }
            continue;
        }

        let mut value = match value {
            Some(Value::Null) if default.is_array() => Value::Array(Vec::new()),
            Some(Value::Null) if is_in_resources(&key) => continue,
            Some(Value::Null) | None => default.clone(),
            Some(value) => value,
        };
        match (&mut value, default) {
            (Value::Object(inner), Value::Object(inner_defaults)) => {
                resolve_section(inner, inner_defaults, &key, pod_only);
            }
            // An empty default marks an optional key, which `Config` reads as `None`.
            (value, _) if *value == "" && *default == "" => *value = Value::Null,
            _ => {}
        }
        given.insert(name.clone(), value);
    }

    if is_in_resources(parent) {
        remove_unset_resources(given);
    }
}

/// Returns whether `key` holds the configuration of an upstream component, such as
/// `nodes.kubeletConfiguration`. A `null` must stay there, because it later removes one of the fields
/// that Pilothouse sets.
fn is_upstream_configuration(key: &str) -> bool {
    key.to_lowercase().ends_with("configuration")
}

/// Returns whether `key` is a `resources` section, or lies below one.
fn is_in_resources(key: &str) -> bool {
    key.contains(".resources")
}

/// Removes the entries that are `null` or an empty string, here and one level below.
fn remove_unset_resources(resources: &mut Map<String, Value>) {
    let is_set = |_: &String, value: &mut Value| !value.is_null() && *value != "";
    for amounts in resources.values_mut().filter_map(Value::as_object_mut) {
        amounts.retain(is_set);
    }
    resources.retain(is_set);
}

/// Returns the keys below `parent` that are `null` although their default is a map with entries.
/// `resources` is exempt, because `null` is the regular way to remove them.
fn reset_sections(given: &Map<String, Value>, defaults: &Map<String, Value>, parent: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (name, value) in given {
        if name == "resources" || is_pod_only(parent, name) {
            continue;
        }
        let Some(Value::Object(known)) = defaults.get(name) else { continue };

        match value {
            Value::Null if !known.is_empty() => found.push(join(parent, name)),
            Value::Object(inner) => found.extend(reset_sections(inner, known, &join(parent, name))),
            _ => {}
        }
    }
    found
}

fn key_outside(keys: &Map<String, Value>, parent: &str, scope: Scope) -> Option<String> {
    for (name, value) in keys {
        let key = join(parent, name);
        // A scope also holds for all keys below its key.
        if scope.keys().any(|allowed| allowed == key) {
            continue;
        }

        let Value::Object(inner) = value else { return Some(key) };
        if let Some(outside) = key_outside(inner, &key, scope) {
            return Some(outside);
        }
    }
    None
}

/// Finds misspelled keys in a value that has no type. Maps that take any key are not checked.
fn reject_unknown_keys(given: Option<&Value>, default: Option<&Value>, key: &str) -> Result<(), ConfigError> {
    let (Some(Value::Object(given)), Some(Value::Object(known))) = (given, default) else { return Ok(()) };
    let takes_any_key = known.is_empty()
        || ["global", "resources", "labels", "annotations"].iter().any(|it| key.ends_with(it));
    if takes_any_key {
        return Ok(());
    }

    for (name, value) in given {
        let inner_key = join(key, name);
        ensure(known.contains_key(name), &inner_key, "unknown key; see docs/reference/values.md")?;
        reject_unknown_keys(Some(value), known.get(name), &inner_key)?;
    }
    Ok(())
}

/// Rejects any value that contains an age identity. An identity is easily mistaken for a recipient
/// or a file name. It must not reach a log or a file.
fn reject_private_keys(keys: &Map<String, Value>, parent: &str) -> Result<(), ConfigError> {
    keys.iter().try_for_each(|(name, value)| match value {
        Value::Object(inner) => reject_private_keys(inner, &join(parent, name)),
        _ => ensure(
            !value.to_string().contains(PRIVATE_KEY_PREFIX),
            join(parent, name),
            "this is a private key; keep it in a file, and use `age-keygen -y FILE` to get the public key",
        ),
    })
}

fn join(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}
