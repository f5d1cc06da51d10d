//! One setting of the old cluster, and its comparison with the new control plane's values. No I/O.

use serde_json::{Value, json};

/// A setting that an import would change unless a value keeps it.
#[derive(Debug)]
pub(crate) struct Setting {
    /// The name in messages and in `acceptedChanges`.
    pub(crate) name: String,
    /// The location in the chart's values.
    pub(crate) path: Vec<String>,
    pub(crate) old: Value,
    pub(crate) kind: Kind,
    /// Why no value is proposed, and what the operator can do.
    pub(crate) obstacle: Option<String>,
}

/// How a setting is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The value must be equal.
    Field,
    /// The list must contain the setting.
    Item,
    /// The list must have a flag of this name. The values are not compared: they can be private, so
    /// etcd's supervisor, which checks the snapshot, does not get them.
    Flag,
    /// The list must have an authenticator that keeps the users' names.
    Authenticator,
    /// No value corresponds to the setting.
    Lost,
}

impl Setting {
    /// A setting at the path `parent`, followed by the keys in `rest`. `parent` is split at its dots,
    /// but the keys in `rest` may contain dots.
    pub(crate) fn field(parent: &str, rest: &[String], old: Value) -> Self {
        let path: Vec<_> = parent.split('.').map(str::to_owned).chain(rest.iter().cloned()).collect();
        Self { name: printable(&path.join(".")), path, old, kind: Kind::Field, obstacle: None }
    }

    pub(crate) fn item(list: &str, old: &str) -> Self {
        Self { kind: Kind::Item, ..Self::field(list, &[], old.into()) }
    }

    pub(crate) fn flag(list: &str, flag: &str, value: &str, obstacle: Option<String>) -> Self {
        let name = printable(&format!("{list}.{flag}"));
        Self { name, kind: Kind::Flag, obstacle, ..Self::item(list, &format!("--{flag}={value}")) }
    }

    pub(crate) fn authenticator(old: Value) -> Self {
        Self { kind: Kind::Authenticator, ..Self::field("apiServer.jwtAuthenticators", &[], old) }
    }

    /// A setting that no value can keep. `old` is null if the old value is unknown.
    pub(crate) fn lost(name: &str, old: Value, obstacle: &str) -> Self {
        Self { kind: Kind::Lost, obstacle: Some(obstacle.to_owned()), ..Self::field(name, &[], old) }
    }

    /// Returns what `values` have in the place of this setting, which may be null.
    pub(crate) fn value_in<'a>(&self, values: &'a Value) -> &'a Value {
        self.path.iter().fold(values, |value, key| &value[key])
    }

    /// Describes the change that `values` make, if any.
    pub(crate) fn change(&self, values: &Value) -> Option<String> {
        let new = self.value_in(values);
        if self.is_kept_by(new) {
            return None;
        }

        // The old kube-proxy keeps running with its own configuration unless ours replaces it.
        if self.name.starts_with("addons.") && values["addons"]["kubeProxy"]["enabled"] != true {
            return None;
        }

        let Self { name, old, .. } = self;
        let description = match (&self.obstacle, self.kind) {
            (Some(obstacle), _) if old.is_null() => format!("{name} {obstacle}"),
            (Some(obstacle), _) => format!("{name} would lose {old} ({obstacle})"),
            (None, Kind::Field) if new.is_null() => format!("{name} would change from {old} to the default"),
            (None, Kind::Field) => format!("{name} would change from {old} to {new}"),
            (None, Kind::Authenticator) => {
                format!("{name} would rename or lose the users and groups of {old}")
            }
            (None, _) => format!("{name} would lose {old}"),
        };
        Some(printable(&description))
    }

    fn is_kept_by(&self, new: &Value) -> bool {
        match self.kind {
            Kind::Field => *new == self.old,
            Kind::Item => items(new).contains(&self.old),
            Kind::Flag => items(new).iter().any(|it| flag_name(it) == flag_name(&self.old)),
            Kind::Authenticator => items(new).iter().any(|it| keeps_users(&self.old, it)),
            Kind::Lost => false,
        }
    }
}

/// Whether the authenticator `new` admits the users of `old` under the same conditions and names.
fn keeps_users(old: &Value, new: &Value) -> bool {
    let is_same =
        |pointer: &str| old.pointer(pointer).map_or("", text) == new.pointer(pointer).map_or("", text);
    let is_included = |pointer: &str| {
        let list = |it: &Value| it.pointer(pointer).and_then(Value::as_array).cloned().unwrap_or_default();
        list(old).iter().all(|item| list(new).contains(item))
    };

    let names = ["username/claim", "username/prefix", "groups/claim", "groups/prefix"];
    is_same("/issuer/url")
        && names.iter().all(|name| is_same(&format!("/claimMappings/{name}")))
        && is_included("/issuer/audiences")
        && is_included("/claimValidationRules")
}

/// Returns `--name` for the argument `--name=value`.
fn flag_name(argument: &Value) -> &str {
    text(argument).split('=').next().unwrap_or_default()
}

/// Returns the chart values that keep all settings without an obstacle.
pub(crate) fn keeping_values(settings: &[Setting]) -> Value {
    // Start without Pod subnets, because the chart's default could overlap the old Service subnets.
    let mut values = json!({"network": {"podSubnets": []}});
    for setting in settings.iter().filter(|it| it.obstacle.is_none()) {
        // No path is a prefix of another, so each level is an object or missing.
        let place = setting.path.iter().fold(&mut values, |value, key| &mut value[key]);
        match (setting.kind, place) {
            (Kind::Field, place) => *place = setting.old.clone(),
            (_, Value::Array(list)) => list.push(setting.old.clone()),
            (_, place) => *place = json!([setting.old]),
        }
    }
    values
}

/// The items of a list. Any other value has none.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The text of a string. It is empty for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Keeps text from the old cluster on one line, so that it cannot leave a YAML comment.
pub(crate) fn printable(text: &str) -> String {
    text.replace(|it: char| it.is_control() || it.is_whitespace(), " ")
}
