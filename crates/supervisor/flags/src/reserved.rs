//! Flags that only a supervisor may set, each with the reason and the setting to use instead. The
//! supervisors, `pilothouse up` and the chart all reject extra arguments from these tables. No I/O.

/// Reserved flags by name. A name that ends in `*` is a prefix.
pub(crate) type Reserved = &'static [(&'static str, Reservation)];

/// Why a flag is reserved, and what to set instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reservation {
    reason: &'static str,
    value: Option<&'static str>,
}

impl Reservation {
    pub(crate) const fn because(reason: &'static str) -> Self {
        Self { reason, value: None }
    }

    /// Names the key to set instead.
    pub(crate) const fn value(self, value: &'static str) -> Self {
        Self { value: Some(value), ..self }
    }

    /// Returns the key to set instead, if there is one.
    pub const fn alternative(self) -> Option<&'static str> {
        self.value
    }
}

impl std::fmt::Display for Reservation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.value {
            Some(key) => write!(formatter, "{}; set {key} instead", self.reason),
            None => write!(formatter, "{}; remove it", self.reason),
        }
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
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == flag, |it| flag.starts_with(it));
    table.iter().find(|(pattern, _)| matches(pattern)).map(|(_, reservation)| *reservation)
}
