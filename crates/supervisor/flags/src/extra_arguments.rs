//! Checks the user's extra arguments against the reserved flags of a component.

use std::collections::BTreeMap;

use base_names::Component;

use crate::argument::{ArgumentError, Flag, parse};
use crate::reserved::{GENERAL, Launcher, Reservation, Reserved, find};
use crate::{apiserver, controller_manager, etcd, konnectivity, leader_elected, scheduler};

/// Returns the reserved flags of a component, by name or by prefix and `*`. A component without an
/// upstream binary has none.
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
pub fn check_extra_arguments(
    component: Component,
    user: &[String],
    launcher: Launcher,
) -> Result<(), ArgumentError> {
    let reserved: Vec<_> = reserved_flags(component).into_iter().collect();
    for Flag { name: flag, .. } in parse(user)? {
        if let Some(reservation) = find(&reserved, &flag) {
            return Err(ArgumentError::Reserved { flag, reservation, launcher });
        }
    }
    Ok(())
}
