//! The default images of the add-ons, each with the evidence that it is published
//! (`docs/design/management-cluster.md#portable-defaults`).
//!
//! kube-proxy has the cluster's version. The chart has the defaults of the control plane's images.
//! Its `cluster-bootstrap/deployment.yaml` repeats these tags for mirrors, and a test compares them.

/// An image that another project publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Image {
    /// The registry host and the path.
    pub repository: &'static str,
    /// The tag.
    pub tag: &'static str,
}

/// The cluster's DNS server, as kubeadm 1.37.2 installs it: `cmd/kubeadm/app/constants/constants.go`.
pub const CORE_DNS: Image = Image { repository: "registry.k8s.io/coredns/coredns", tag: "v1.14.6" };
/// The konnectivity agent, as Kubernetes 1.37.2 names it in
/// `cluster/gce/addons/konnectivity-agent/konnectivity-agent-ds.yaml`.
pub const KONNECTIVITY_AGENT: Image =
    Image { repository: "registry.k8s.io/kas-network-proxy/proxy-agent", tag: "v0.36.0" };
/// The Docker Official Image of a long-term `haproxy` branch, for which Docker Hub lists 3.2.27. The
/// tag follows the patch releases.
pub const HAPROXY: Image = Image { repository: "docker.io/library/haproxy", tag: "3.2-alpine" };
