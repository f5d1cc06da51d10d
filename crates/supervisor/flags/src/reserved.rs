//! Flags that only a supervisor may set, each with the reason and the setting to use instead. The
//! supervisors, `pilothouse up` and the chart all reject extra arguments from these tables. No I/O.

/// Reserved flags by name. A name that ends in `*` is a prefix.
pub(crate) type Reserved = &'static [(&'static str, Reservation)];

/// What starts a supervisor. Each launcher rejects some keys that the others accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Launcher {
    /// The Pilothouse chart.
    Chart,
    /// A chart that passes the user's keys directly to the supervisor. A supervisor assumes this launcher,
    /// because the others reject a reserved flag before it starts.
    CustomChart,
    /// `pilothouse up`.
    Up,
}

/// Why a flag is reserved, and what to set instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reservation {
    reason: &'static str,
    alternatives: Alternatives,
}

/// The key to set instead of a flag, for each [`Launcher`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Alternatives {
    pub(crate) chart: Option<&'static str>,
    pub(crate) custom_chart: Option<&'static str>,
    pub(crate) up: Option<&'static str>,
}

impl Reservation {
    pub(crate) const fn because(reason: &'static str) -> Self {
        Self { reason, alternatives: Alternatives { chart: None, custom_chart: None, up: None } }
    }

    /// Names the key to set instead. Every launcher must accept it.
    pub(crate) const fn value(self, key: &'static str) -> Self {
        self.values(Alternatives { chart: Some(key), custom_chart: Some(key), up: Some(key) })
    }

    /// Names the key to set instead, if that depends on the launcher.
    pub(crate) const fn values(self, alternatives: Alternatives) -> Self {
        Self { alternatives, ..self }
    }

    /// Returns the key to set instead, if `launcher` has one.
    pub const fn alternative(self, launcher: Launcher) -> Option<&'static str> {
        match launcher {
            Launcher::Chart => self.alternatives.chart,
            Launcher::CustomChart => self.alternatives.custom_chart,
            Launcher::Up => self.alternatives.up,
        }
    }

    /// Returns the reason and the remedy for a user of `launcher`.
    pub fn explain(self, launcher: Launcher) -> String {
        let reason = self.reason;
        let Some(key) = self.alternative(launcher) else { return format!("{reason}; remove it") };

        // A supervisor always assumes a custom chart. But only the supervisor checks etcd's environment,
        // so this message can also reach a user of `pilothouse up`, who cannot set the key.
        if launcher == Launcher::CustomChart && self.alternatives.up.is_none() {
            return format!("{reason}; remove it, and in a custom chart set {key} instead");
        }
        format!("{reason}; set {key} instead")
    }
}

/// The flags that are reserved in every component.
pub(crate) const GENERAL: Reserved = &[("help", EXITS), ("version", EXITS)];
pub(crate) const EXITS: Reservation = Reservation::because("it makes the component exit");
/// The reservation of a flag that names a certificate or key.
pub(crate) const FILE: Reservation = Reservation::because("the supervisor obtains and renews this file");
/// The entry of the components that can emulate an older version.
pub(crate) const EMULATION: (&str, Reservation) = (
    "emulated-version",
    Reservation::because("all components and the version record must follow it").value("emulatedVersion"),
);

/// Returns the reservation of a flag.
pub(crate) fn find(table: &[(&str, Reservation)], flag: &str) -> Option<Reservation> {
    table.iter().find(|(pattern, _)| matches(pattern, flag)).map(|(_, reservation)| *reservation)
}

fn matches(pattern: &str, flag: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => flag.starts_with(prefix),
        None => pattern == flag,
    }
}
