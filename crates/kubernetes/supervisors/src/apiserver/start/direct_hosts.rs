//! Lists the hosts that kube-apiserver must reach without `HTTPS_PROXY`. No I/O.

use std::net::IpAddr;

/// The private IP ranges. Go matches them only with URLs that have an IP address as their host.
const PRIVATE: &str = "10.0.0.0/8,100.64.0.0/10,172.16.0.0/12,192.168.0.0/16,fc00::/7";

/// Returns entries for `NO_PROXY`: the `bind_address` at which kube-apiserver connects to itself, and the
/// private IP ranges.
///
/// kube-apiserver addresses kubelets and aggregated APIs by IP. Since 1.37, it does the same for
/// webhooks that name a Service, so `.svc` does not match them. `network.podSubnets` would miss
/// nodes, Pods in the host network, and network plugins that have their own ranges.
pub(crate) fn direct_hosts(bind_address: IpAddr) -> String {
    format!("{bind_address},{PRIVATE}")
}
