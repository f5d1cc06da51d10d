//! Lists the hosts that kube-apiserver must reach without `HTTPS_PROXY`. No I/O.

use std::net::IpAddr;

use supervisor_runtime::probes::api_servers::url_host;

/// The private IP ranges. Go matches them only with URLs that have an IP address as their host.
const PRIVATE: &str = "10.0.0.0/8,100.64.0.0/10,172.16.0.0/12,192.168.0.0/16,fc00::/7";

/// Returns entries for `NO_PROXY`: the hosts of the `etcd_endpoints`, the `bind_address` at which
/// kube-apiserver connects to itself, and the private IP ranges.
///
/// kube-apiserver addresses kubelets and aggregated APIs by IP. Since 1.37, it does the same for
/// webhooks that name a Service, so `.svc` does not match them. `network.podSubnets` would miss
/// nodes, Pods in the host network, and network plugins that have their own ranges.
pub(crate) fn direct_hosts(etcd_endpoints: &[String], bind_address: IpAddr) -> String {
    etcd_endpoints
        .iter()
        .filter_map(|url| url_host(url))
        .chain([bind_address.to_string(), PRIVATE.to_owned()])
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_and_the_private_ranges_are_listed() {
        let endpoints = ["https://etcd.example:2379", "https://[fd00::5]:2379"].map(str::to_owned);
        assert_eq!(
            direct_hosts(&endpoints, [192, 0, 2, 2].into()),
            format!("etcd.example,fd00::5,192.0.2.2,{PRIVATE}")
        );
    }
}
