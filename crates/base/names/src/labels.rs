//! Labels and selectors for objects that are created at run time. They match the chart's labels.

use std::collections::BTreeMap;

use crate::{Component, ReleaseObjects};

/// The label for the chart's name.
pub const NAME: &str = "app.kubernetes.io/name";
/// The label for the release name, which identifies the control plane.
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// The label for the component that a Pod or workload runs.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// The annotation on a hosted cluster's Node with the fingerprint of the CA that it has moved to.
pub const NODE_AUTHORITY: &str = "pilothouse.io/certificate-authority";
/// The annotation on a hosted cluster's Node with the `HOST:PORT` at which it reaches the API servers.
pub const NODE_API_ADDRESS: &str = "pilothouse.io/api-address";
/// The annotation with which `pilothouse fence` keeps a release from starting.
pub const FENCE: &str = "pilothouse.io/fence";
/// The label on the workloads of a release whose Helm value `paused` is set.
pub const PAUSED: &str = "pilothouse.io/paused";
/// The annotation on etcd's StatefulSet that holds the Helm value `etcd.version`.
pub const ETCD_VERSION: &str = "pilothouse.io/etcd-version";
/// The annotation on etcd's StatefulSet that names the preflight Job, which tests its Pod template.
pub const PREFLIGHT_JOB: &str = "pilothouse.io/preflight-job";
/// The value of [`NAME`] on every object of the Pilothouse chart.
pub const CHART: &str = "hosted-control-plane";

/// Returns the recommended Kubernetes labels, except the version label, which changes on upgrades.
/// Without a release, [`INSTANCE`] is omitted.
pub fn recommended(release: Option<&ReleaseObjects>, component: Component) -> BTreeMap<String, String> {
    [
        (NAME, Some(CHART)),
        (INSTANCE, release.map(ReleaseObjects::release)),
        (COMPONENT, Some(component.name())),
        ("app.kubernetes.io/part-of", Some("pilothouse")),
        ("app.kubernetes.io/managed-by", Some("pilothouse")),
    ]
    .into_iter()
    .filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())))
    .collect()
}

/// Returns a label selector for the Pods of `components` in a release.
pub fn selector(release: &ReleaseObjects, components: &[Component]) -> String {
    let names: Vec<&str> = components.iter().map(|component| component.name()).collect();
    format!("{INSTANCE}={},{COMPONENT} in ({})", release.release(), names.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selector_matches_the_release_and_its_components() {
        let selected = selector(&ReleaseObjects::of("demo"), &[Component::Etcd, Component::KubeApiserver]);
        let labels = "app.kubernetes.io/instance=demo,app.kubernetes.io/component in (etcd,kube-apiserver)";
        assert_eq!(selected, labels);
    }
}
