//! Lists the hosts that kube-apiserver must reach without `HTTPS_PROXY`. No I/O.

use std::net::IpAddr;

use supervisor_runtime::probes::api_servers::url_host;

/// The private IPv4 ranges, as first two bytes and prefix length. Pod networks lie within them.
const PRIVATE: [([u8; 2], u32); 4] = [([10, 0], 8), ([100, 64], 10), ([172, 16], 12), ([192, 168], 16)];

/// Returns entries for `NO_PROXY`: the hosts of the `etcd_endpoints`, and the other API servers.
///
/// API servers forward requests to each other's Pod IPs during an upgrade. Those IPs are not known
/// in advance, so this lists the network around the API server's `own` address.
pub(crate) fn direct_hosts(etcd_endpoints: &[String], own: IpAddr) -> String {
    etcd_endpoints
        .iter()
        .filter_map(|url| url_host(url))
        .chain([network_around(own)])
        .collect::<Vec<_>>()
        .join(",")
}

/// Returns a CIDR around `address`: its private range, or else a /16, or a /48 for IPv6. The host
/// bits stay set, because Go ignores them.
fn network_around(address: IpAddr) -> String {
    let IpAddr::V4(address) = address else { return format!("{address}/48") };
    let contains = |([first, second], length): &([u8; 2], u32)| {
        (address.to_bits() ^ u32::from_be_bytes([*first, *second, 0, 0])).leading_zeros() >= *length
    };
    format!("{address}/{}", PRIVATE.into_iter().find(contains).map_or(16, |(_, length)| length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_and_the_pod_network_are_listed() {
        let endpoints = ["https://etcd.example:2379", "https://[fd00::5]:2379"].map(str::to_owned);
        assert_eq!(direct_hosts(&endpoints, [172, 20, 1, 2].into()), "etcd.example,fd00::5,172.20.1.2/12");
        for network in ["10.244.0.7/8", "100.96.0.1/10", "172.32.0.1/16", "fd00:1::7/48"] {
            assert_eq!(network_around(network.split('/').next().unwrap().parse().unwrap()), network);
        }
    }
}
