//! The settings of the watch caches with `lowPower`.
//!
//! Each cache wakes kube-apiserver once per second, even if it is empty. Without a cache, a watch has no
//! bookmarks, so its client lists again after a compaction. Resources that are numerous, large or often
//! changed in a small cluster therefore keep their cache.

use crate::feature_gates::beta_gate;
use crate::version::KubernetesVersion;

/// Pauses a slow watch instead of closing it, at the cost of a 100 ms timer in each cache.
const STALL_RESUME: &str = "WatchCacheStallResume";
/// The minor versions in which that gate is known to be beta. A later version may lock or remove it, and
/// would then reject the flag.
const STALL_RESUME_MINORS: &[u32] = &[38];

/// The resources whose watch cache is turned off. kube-apiserver ignores a resource that its
/// version does not have.
const UNCACHED: &[&str] = &[
    "limitranges",
    "persistentvolumeclaims",
    "persistentvolumes",
    "podtemplates",
    "replicationcontrollers",
    "resourcequotas",
    "mutatingadmissionpolicies.admissionregistration.k8s.io",
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingadmissionpolicies.admissionregistration.k8s.io",
    "validatingadmissionpolicybindings.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "apiservices.apiregistration.k8s.io",
    "controllerrevisions.apps",
    "daemonsets.apps",
    "statefulsets.apps",
    "horizontalpodautoscalers.autoscaling",
    "cronjobs.batch",
    "certificatesigningrequests.certificates.k8s.io",
    "clustertrustbundles.certificates.k8s.io",
    "podcertificaterequests.certificates.k8s.io",
    "flowschemas.flowcontrol.apiserver.k8s.io",
    "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io",
    "ingressclasses.networking.k8s.io",
    "ingresses.networking.k8s.io",
    "ipaddresses.networking.k8s.io",
    "networkpolicies.networking.k8s.io",
    "servicecidrs.networking.k8s.io",
    "runtimeclasses.node.k8s.io",
    "poddisruptionbudgets.policy",
    "clusterrolebindings.rbac.authorization.k8s.io",
    "rolebindings.rbac.authorization.k8s.io",
    "roles.rbac.authorization.k8s.io",
    "deviceclasses.resource.k8s.io",
    "devicetaintrules.resource.k8s.io",
    "resourceclaims.resource.k8s.io",
    "resourceclaimtemplates.resource.k8s.io",
    "resourceslices.resource.k8s.io",
    "priorityclasses.scheduling.k8s.io",
    "csidrivers.storage.k8s.io",
    "csinodes.storage.k8s.io",
    "csistoragecapacities.storage.k8s.io",
    "storageclasses.storage.k8s.io",
    "volumeattachments.storage.k8s.io",
    "volumeattributesclasses.storage.k8s.io",
    "storageversionmigrations.storagemigration.k8s.io",
];

/// Returns the value of `--watch-cache-sizes`.
pub(crate) fn low_power_sizes() -> String {
    UNCACHED.iter().map(|resource| format!("{resource}#0")).collect::<Vec<_>>().join(",")
}

/// Returns the argument that turns [`STALL_RESUME`] off, unless the `user_gates` decide on it.
/// kube-apiserver merges repeated `--feature-gates`.
pub(crate) fn low_power_gate(version: KubernetesVersion, user_gates: &[String]) -> Option<String> {
    let has_gate = STALL_RESUME_MINORS.contains(&version.effective().minor());
    // kube-apiserver rejects a mix of gates with and without the prefix.
    let prefix = if user_gates.iter().any(|it| it.starts_with("kube:")) { "kube:" } else { "" };
    (has_gate && beta_gate(STALL_RESUME, user_gates).is_none())
        .then(|| format!("--feature-gates={prefix}{STALL_RESUME}=false"))
}
