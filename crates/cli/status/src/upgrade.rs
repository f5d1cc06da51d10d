//! Summarizes an unfinished Kubernetes upgrade, and the APIs that can break the next one. No I/O.

use std::collections::BTreeSet;

use base_names::Component;
use net_health::DEPRECATED_APIS_DETAIL;

use crate::row::InstanceStatus;

/// Returns the lines that follow the table. They are empty if there is nothing to report.
pub(crate) fn summary(statuses: &[InstanceStatus]) -> String {
    let servers = || statuses.iter().filter(|it| it.component == Component::KubeApiserver);
    // An unready API server may have a rejected version.
    let emulation = servers().filter(|it| it.ready).filter_map(|it| {
        let (binary, emulated) =
            (it.signals.binary_version.as_ref()?, it.signals.kubernetes_version.as_ref()?);
        Some(format!(
            "Kubernetes {binary} emulates {emulated}. Remove emulatedVersion to finish the upgrade. \
             After that, you cannot roll back."
        ))
    });
    let deprecated = servers().filter_map(|it| it.details.get(DEPRECATED_APIS_DETAIL));
    let warnings = deprecated.map(|apis| format!("Warning: clients have requested deprecated APIs: {apis}."));
    // The text comes from the network and could hold terminal escape sequences.
    let lines: BTreeSet<_> = emulation.chain(warnings).map(|it| it.replace(char::is_control, " ")).collect();
    lines.iter().flat_map(|line| ["\n", line.as_str(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_that_agree_share_a_line() {
        let mut server = InstanceStatus::new("pod", Component::KubeApiserver, "Running", "");
        server.signals.kubernetes_version = Some("1.36.3".to_owned());
        server.signals.binary_version = Some("1.37.2".to_owned());
        assert_eq!(summary(std::slice::from_ref(&server)), "");
        server.ready = true;
        server.details.insert(DEPRECATED_APIS_DETAIL.to_owned(), "v1\x1bcomponentstatuses".to_owned());
        assert_eq!(
            summary(&[server.clone(), server]),
            "\nKubernetes 1.37.2 emulates 1.36.3. Remove emulatedVersion to finish the upgrade. \
             After that, you cannot roll back.\n\
             \nWarning: clients have requested deprecated APIs: v1 componentstatuses.\n"
        );
    }
}
