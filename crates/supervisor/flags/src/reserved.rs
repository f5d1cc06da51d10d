//! Flags that only a supervisor may set, each with the reason and the setting to use instead. The
//! supervisors, `pilothouse up` and the chart all reject extra arguments from these tables. No I/O.

use std::collections::BTreeMap;

use base_names::Component;

use crate::argument::{ArgumentError, parse};
use crate::{apiserver, controller_manager, etcd, konnectivity, leader_elected, scheduler};

/// Reserved flags by name. A name that ends in `*` is a prefix.
pub(crate) type Reserved = &'static [(&'static str, Reservation)];

/// The way in which a user configures a component. A remedy must name a setting that exists there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interface {
    /// The values of the Helm chart.
    Chart,
    /// The flags of `pilothouse up`.
    Up,
    /// The flags of a supervisor, for example in a custom chart.
    Supervisor,
}

/// Why a flag is reserved, and what to set instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reservation {
    reason: &'static str,
    value: Option<&'static str>,
    up: Option<&'static str>,
    supervisor: Option<&'static str>,
}

impl Reservation {
    pub(crate) const fn because(reason: &'static str) -> Self {
        Self { reason, value: None, up: None, supervisor: None }
    }

    /// Names the chart's value to set instead.
    pub(crate) const fn value(self, value: &'static str) -> Self {
        Self { value: Some(value), ..self }
    }

    /// Names the flag of `pilothouse up` to set instead.
    pub(crate) const fn up(self, flag: &'static str) -> Self {
        Self { up: Some(flag), ..self }
    }

    /// Names the supervisor's flag to set instead.
    pub(crate) const fn supervisor(self, flag: &'static str) -> Self {
        Self { supervisor: Some(flag), ..self }
    }

    /// Names a flag that both `pilothouse up` and the supervisor have.
    pub(crate) const fn flag(self, flag: &'static str) -> Self {
        self.up(flag).supervisor(flag)
    }

    /// Returns the setting to use instead, if the interface has one.
    #[must_use]
    pub const fn alternative(self, interface: Interface) -> Option<&'static str> {
        match interface {
            Interface::Chart => self.value,
            Interface::Up => self.up,
            Interface::Supervisor => self.supervisor,
        }
    }

    /// Returns the reason and the remedy.
    #[must_use]
    pub fn explain(self, interface: Interface) -> String {
        let reason = self.reason;
        match (self.alternative(interface), interface) {
            (Some(flag), Interface::Supervisor) => format!("{reason}; set the supervisor's {flag} instead"),
            (Some(setting), _) => format!("{reason}; set {setting} instead"),
            (None, _) => format!("{reason}; remove it"),
        }
    }
}

/// The flags that are reserved in every component.
pub(crate) const GENERAL: Reserved = &[("help", EXITS), ("version", EXITS)];
pub(crate) const EXITS: Reservation = Reservation::because("it makes the component exit");
/// The reservation of a flag that names a certificate or key.
pub(crate) const FILE: Reservation = Reservation::because("the supervisor obtains and renews this file");

/// Returns the reserved flags of a component, by name or by prefix and `*`.
#[must_use]
pub fn reserved_flags(component: Component) -> BTreeMap<&'static str, Reservation> {
    let tables: &[Reserved] = match component {
        Component::Etcd => etcd::RULES.reserved,
        Component::KubeApiserver => apiserver::RULES.reserved,
        Component::KubeControllerManager => controller_manager::RULES.reserved,
        Component::KubeScheduler => scheduler::RULES.reserved,
        Component::Konnectivity => konnectivity::RULES.reserved,
        Component::CloudControllerManager => &[leader_elected::RESERVED],
        _ => return BTreeMap::new(),
    };
    tables.iter().copied().flatten().chain(GENERAL).copied().collect()
}

/// Checks a component's extra arguments without rendering its command line.
pub fn check_extra_arguments(component: Component, user: &[String]) -> Result<(), ArgumentError> {
    let reserved: Vec<_> = reserved_flags(component).into_iter().collect();
    parse(user)?.into_iter().try_for_each(|(flag, _value)| match find(&reserved, &flag) {
        Some(reservation) => Err(ArgumentError::Reserved { flag, reservation }),
        None => Ok(()),
    })
}

/// Returns the reservation of a flag.
pub(crate) fn find(table: &[(&str, Reservation)], flag: &str) -> Option<Reservation> {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == flag, |it| flag.starts_with(it));
    table.iter().find(|(pattern, _)| matches(pattern)).map(|(_, reservation)| *reservation)
}
