//! Reads the phase, the addresses and the conditions of a Pod. No I/O.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Pod, PodCondition};

/// What a Pod's status says about the Pod.
pub trait PodExt {
    /// Returns the phase, such as `Running`.
    fn phase(&self) -> Option<&str>;

    /// Returns the Pod's IP addresses. A dual-stack Pod has two.
    fn addresses(&self) -> Vec<IpAddr>;

    /// Returns the condition of the type `kind`, such as `PodScheduled`.
    fn condition(&self, kind: &str) -> Option<&PodCondition>;

    /// Returns whether the `Ready` condition is true. It can stay true while the Pod terminates.
    fn is_ready(&self) -> bool;

    /// Returns whether Services send new connections to the Pod: it is ready and not terminating.
    fn is_in_service(&self) -> bool;

    /// Returns whether the Pod will never run again. Such a Pod stays in the API, for example after
    /// the kubelet has evicted it.
    fn is_finished(&self) -> bool;
}

impl PodExt for Pod {
    fn phase(&self) -> Option<&str> {
        self.status.as_ref()?.phase.as_deref()
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let listed = self.status.iter().flat_map(|it| it.pod_ips.iter().flatten());
        listed.filter_map(|it| it.ip.parse().ok()).collect()
    }

    fn condition(&self, kind: &str) -> Option<&PodCondition> {
        self.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == kind)
    }

    fn is_ready(&self) -> bool {
        self.condition("Ready").is_some_and(|ready| ready.status == "True")
    }

    fn is_in_service(&self) -> bool {
        self.is_ready() && self.metadata.deletion_timestamp.is_none()
    }

    fn is_finished(&self) -> bool {
        matches!(self.phase(), Some("Succeeded" | "Failed"))
    }
}
