//! Merges the user's extra arguments into the supervisor's flags, following a component's rules.

use std::collections::BTreeMap;
use std::fmt;

use crate::reserved::{self, Launcher, Reservation, Reserved};
use crate::version::KubernetesVersion;

/// A rejected extra argument.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum ArgumentError {
    /// Not of the form `--flag`, `--flag=value` or `--flag value`.
    #[error("extra argument {argument:?} is not a flag; write it as --flag=value")]
    NotAFlag {
        /// The argument as given.
        argument: String,
    },
    /// A flag that only the supervisor may set.
    #[error("--{flag} is not allowed as an extra argument: {}", reservation.explain(*launcher))]
    Reserved {
        /// The flag's name without dashes.
        flag: String,
        /// The reason, and the alternative if there is one.
        reservation: Reservation,
        /// Selects the alternative.
        launcher: Launcher,
    },
    /// A `--controllers` of kube-controller-manager that only disables controllers.
    #[error(
        "--controllers={list} enables no controller, because it replaces the default list; write \
         --controllers=*,bootstrapsigner,tokencleaner,{list}"
    )]
    NoControllers { list: String },
    /// A list of cipher suites that no issued certificate can serve.
    #[error(
        "--{flag} has only suites for RSA keys, but the certificates have ECDSA keys, so clients with TLS 1.2 \
         could not connect; add a suite such as TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
    )]
    OnlyRsaSuites { flag: &'static str },
    /// Neither the API servers nor etcd would compact.
    #[error(
        "--etcd-compaction-interval is zero, but etcd does not compact itself, so it would fill up; remove the \
         flag, or add --auto-compaction-retention=5m to etcd.extraArgs"
    )]
    NoCompaction,
    /// An environment variable that stands for a reserved flag.
    #[error("the environment variable {name} is not allowed: {}", reservation.explain(Launcher::CustomChart))]
    ReservedVariable {
        name: String,
        /// The reason, and the alternative if there is one.
        reservation: Reservation,
    },
    /// An environment variable that stands for one of the extra arguments.
    #[error(
        "the environment variable {name} and the extra argument --{flag} set the same flag; remove one of them"
    )]
    Conflict {
        name: String,
        /// The flag's name without dashes.
        flag: String,
    },
}

/// The merge rules of a component. By default, a user's flag replaces the supervisor's.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    /// Reserved flags. A name that ends in `*` is a prefix.
    pub(crate) reserved: &'static [Reserved],
    /// Flags with comma-separated lists, to which the user's entries are added.
    pub(crate) extended: &'static [&'static str],
    /// If the user sets the first flag, the supervisor's second flag is dropped, because the two
    /// conflict.
    pub(crate) supersedes: &'static [(&'static str, &'static str)],
}

impl Rules {
    /// Returns the reservation of `flag`, from this component's tables or from the general one.
    fn reservation(&self, flag: &str) -> Option<Reservation> {
        let mut tables = self.reserved.iter().chain([&reserved::GENERAL]);
        tables.find_map(|table| reserved::find(table, flag))
    }

    /// Fails for the first of the user's flags that is reserved.
    fn reject_reserved(&self, given: &[Flag]) -> Result<(), ArgumentError> {
        for flag in given {
            if let Some(reservation) = self.reservation(&flag.name) {
                return Err(ArgumentError::Reserved {
                    flag: flag.name.clone(),
                    reservation,
                    launcher: Launcher::CustomChart,
                });
            }
        }
        Ok(())
    }

    /// Returns whether one of the user's flags supersedes the supervisor's flag `name`.
    fn is_superseded(&self, name: &str, given: &[Flag]) -> bool {
        self.supersedes.iter().any(|(winner, dropped)| *dropped == name && contains(given, winner))
    }
}

/// One flag of a command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flag {
    /// The name without leading dashes.
    pub name: String,
    /// `None` for a bare `--flag`.
    pub value: Option<String>,
}

impl fmt::Display for Flag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(formatter, "--{}={value}", self.name),
            None => write!(formatter, "--{}", self.name),
        }
    }
}

fn contains(flags: &[Flag], name: &str) -> bool {
    flags.iter().any(|flag| flag.name == name)
}

/// Flags in the order in which they are passed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Arguments {
    flags: Vec<Flag>,
}

impl Arguments {
    /// Appends a flag with its value.
    #[expect(clippy::needless_pass_by_value, reason = "callers pass both literals and references")]
    pub(crate) fn set(&mut self, flag: &str, value: impl ToString) -> &mut Self {
        self.flags.push(Flag { name: flag.to_owned(), value: Some(value.to_string()) });
        self
    }

    /// Appends a flag whose value is a file.
    pub(crate) fn file(&mut self, flag: &str, path: &std::path::Path) -> &mut Self {
        self.set(flag, path.display())
    }

    /// Appends `--emulated-version` if the binary emulates an older version.
    pub(crate) fn emulate(mut self, version: KubernetesVersion) -> Self {
        if let Some(emulated) = version.emulated() {
            let (flag, _reservation) = reserved::EMULATION;
            self.set(flag, emulated.series());
        }
        self
    }

    /// Merges the user's extra arguments and renders each flag as `--flag=value`.
    pub(crate) fn join(mut self, user: &[String], rules: &Rules) -> Result<Vec<String>, ArgumentError> {
        let given = parse(user)?;
        rules.reject_reserved(&given)?;

        // Each of the user's flags either extends one of the supervisor's lists, or stands by itself.
        let mut added_entries: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let mut standalone = Vec::new();
        for flag in &given {
            if contains(&self.flags, &flag.name) && rules.extended.contains(&flag.name.as_str()) {
                let entries = flag.value.as_deref().unwrap_or_default().split(',');
                added_entries.entry(flag.name.as_str()).or_default().extend(entries);
            } else {
                standalone.push(flag.clone());
            }
        }

        // A standalone flag replaces the supervisor's flag of the same name.
        self.flags.retain(|own| !contains(&standalone, &own.name) && !rules.is_superseded(&own.name, &given));

        for Flag { name, value } in &mut self.flags {
            if let (Some(entries), Some(value)) = (added_entries.get(name.as_str()), value.as_mut()) {
                *value = union(value, entries);
            }
        }
        self.flags.extend(standalone);
        Ok(self.render())
    }

    fn render(self) -> Vec<String> {
        self.flags.iter().map(Flag::to_string).collect()
    }
}

/// Appends to the comma-separated list `defaults` each of the `user_entries` that it lacks.
fn union(defaults: &str, user_entries: &[&str]) -> String {
    let mut entries: Vec<&str> = defaults.split(',').collect();
    for entry in user_entries {
        if !entry.is_empty() && !entries.contains(entry) {
            entries.push(entry);
        }
    }
    entries.join(",")
}

/// Returns the entries of all comma-separated lists that the user passes with `flag`.
pub fn entries(user: &[String], flag: &str) -> Result<Vec<String>, ArgumentError> {
    let given = parse(user)?;
    let values = given.iter().filter(|it| it.name == flag).filter_map(|it| it.value.as_deref());
    Ok(values.flat_map(|value| value.split(',')).map(|entry| entry.trim().to_owned()).collect())
}

/// Returns the value of the last occurrence of `flag`, which is given without dashes.
///
/// Returns `None` if the flag is absent or has no value, and also if the arguments are malformed.
/// Rendering the command line reports that error.
pub fn flag_value(user: &[String], flag: &str) -> Option<String> {
    let given = parse(user).ok()?;
    given.into_iter().rfind(|it| it.name == flag)?.value
}

/// Parses `--flag=value`, `--flag value`, `--flag` and Go's single-dash forms into names and values.
pub fn parse(user: &[String]) -> Result<Vec<Flag>, ArgumentError> {
    let mut flags: Vec<Flag> = Vec::new();
    for argument in user {
        let Some(stripped) = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')) else {
            // `--flag value`: a word without a dash belongs to the flag before it.
            match flags.last_mut() {
                Some(previous) if previous.value.is_none() => previous.value = Some(argument.clone()),
                _ => return Err(ArgumentError::NotAFlag { argument: argument.clone() }),
            }
            continue;
        };

        let (name, value) = match stripped.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (stripped, None),
        };
        let starts_like_a_name = name.starts_with(|first: char| first.is_ascii_alphanumeric());
        if !starts_like_a_name {
            return Err(ArgumentError::NotAFlag { argument: argument.clone() });
        }

        // Kubernetes binaries accept `_` for `-`, which must not bypass the reserved flags.
        flags.push(Flag { name: name.replace('_', "-"), value });
    }
    Ok(flags)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const RULES: Rules = Rules {
        reserved: &[
            &[("etcd-servers", Reservation::because("it is ours").value("etcd.external.endpoints"))],
            &[("oidc-*", reserved::FILE)],
        ],
        extended: &["enable-admission-plugins"],
        supersedes: &[("authorization-config", "authorization-mode")],
    };

    fn defaults() -> Arguments {
        let mut arguments = Arguments::default();
        arguments
            .set("etcd-servers", "https://a")
            .set("enable-admission-plugins", "NodeRestriction")
            .set("authorization-mode", "Node,RBAC")
            .set("profiling", false);
        arguments
    }

    fn join(user: &[&str]) -> Result<Vec<String>, ArgumentError> {
        defaults().join(&user.iter().map(ToString::to_string).collect::<Vec<_>>(), &RULES)
    }

    #[test]
    fn user_flags_replace_defaults_and_keep_their_order() {
        let argv = join(&[
            "--profiling=true",
            "--v=4",
            "--runtime-config",
            "api/all=true",
            "--feature-gates=A=true",
        ]);
        assert_eq!(
            argv.unwrap(),
            [
                "--etcd-servers=https://a",
                "--enable-admission-plugins=NodeRestriction",
                "--authorization-mode=Node,RBAC",
                "--profiling=true",
                "--v=4",
                "--runtime-config=api/all=true",
                "--feature-gates=A=true",
            ]
        );
    }

    #[test]
    fn lists_are_extended_and_superseded_flags_are_dropped() {
        let argv = join(&[
            "--enable-admission-plugins=PodNodeSelector,NodeRestriction",
            "--authorization-config=/a",
        ]);
        assert_eq!(
            argv.unwrap(),
            [
                "--etcd-servers=https://a",
                "--enable-admission-plugins=NodeRestriction,PodNodeSelector",
                "--profiling=false",
                "--authorization-config=/a",
            ]
        );
    }

    #[test]
    fn reserved_flags_are_rejected_in_every_spelling() {
        for spelling in [
            "--etcd-servers=x",
            "--etcd_servers=x",
            "-etcd-servers=x",
            "--etcd-servers",
            "--oidc-client-id=x",
        ] {
            std::assert_matches!(join(&[spelling]), Err(ArgumentError::Reserved { .. }), "{spelling}");
        }
        assert_eq!(
            join(&["--etcd-servers=x"]).unwrap_err().to_string(),
            "--etcd-servers is not allowed as an extra argument: it is ours; set etcd.external.endpoints instead"
        );
    }

    #[test]
    fn arguments_that_are_not_flags_are_rejected() {
        for words in [&["word"][..], &["--"], &["--v=2", "word"], &["-"], &["--=x"], &["--v", "2", "3"]] {
            std::assert_matches!(join(words), Err(ArgumentError::NotAFlag { .. }), "{words:?}");
        }
    }

    proptest! {
        #[test]
        fn a_reserved_flag_survives_any_user_arguments(user in proptest::collection::vec("-{0,3}[a-z_-]{0,14}(=[a-z,]{0,4})?", 0..5)) {
            if let Ok(argv) = defaults().join(&user, &RULES) {
                prop_assert_eq!(argv.iter().filter(|argument| argument.starts_with("--etcd-servers")).count(), 1);
                prop_assert!(argv.iter().all(|argument| argument.starts_with("--")));
            }
        }
    }
}
