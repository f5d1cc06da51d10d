//! Works out which settings the Nodes depend on (ADR 70). No I/O.
//!
//! A tenant can write any Node. A Node can therefore keep an address or a range in the record, but it
//! cannot add one that the operator has never configured.

use ipnet::IpNet;
use supervisor_runtime::config::HostPort;
use supervisor_runtime::records::NodeSettings;

use super::node::Node;
use crate::bootstrap::node_inputs::Network;

/// Returns the next content of the record, or `None` if there are no Nodes. `join_address` is the
/// address that a joining node gets now.
pub(super) fn used_settings(
    recorded: Option<&NodeSettings>,
    nodes: &[Node],
    network: &Network,
    join_address: Option<&str>,
) -> Option<NodeSettings> {
    if nodes.is_empty() {
        return None;
    }
    let earlier_address = recorded.and_then(|settings| settings.join_address.as_deref());
    // A Node without an annotation may have joined before the address changed.
    let default_address = if nodes.iter().any(Node::needs_address_annotation) {
        earlier_address.or(join_address)
    } else {
        join_address.or(earlier_address)
    };
    let is_known = |address: &&str| {
        [join_address, earlier_address].contains(&Some(address))
            || recorded.is_some_and(|settings| settings.addresses.contains(*address))
    };
    let kubelets = nodes.iter().filter(|node| node.kubelet.is_some());
    let addresses = kubelets.filter_map(|node| node.api_address.as_deref().or(default_address));
    Some(NodeSettings {
        dns_domain: network.dns_domain.clone(),
        pod_subnets: (0..2).map_while(|position| used_range(nodes, &network.pod_subnets, position)).collect(),
        addresses: addresses.filter(is_known).map(str::to_owned).collect(),
        join_address: default_address.map(str::to_owned),
    })
}

/// Returns the smallest range that contains the Nodes' Pod CIDRs at one position of their lists.
fn used_range(nodes: &[Node], subnets: &[IpNet], position: usize) -> Option<IpNet> {
    // Without subnets, every range counts, because allocation can be turned on again.
    let counts =
        |range: &IpNet| subnets.is_empty() || subnets.get(position).is_some_and(|it| it.contains(range));
    let ranges = nodes.iter().filter_map(|node| node.pod_cidrs.get(position).map(IpNet::trunc));
    ranges.filter(counts).reduce(|used, range| {
        let mut larger = std::iter::successors(Some(used), IpNet::supernet);
        larger.find(|candidate| candidate.contains(&range)).unwrap_or(used)
    })
}

/// Returns whether one of the configured `names` covers the host of `address`.
pub(super) fn is_configured(address: &str, names: &[String]) -> bool {
    let Ok(HostPort { host, .. }) = address.parse() else { return false };
    let host = host.to_string();
    let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    // The chart lists its own Services as NAME.NAMESPACE.
    let forms = [Some(host.as_str()), wildcard.as_deref(), host.strip_suffix(".svc")];
    names.iter().any(|name| forms.iter().flatten().any(|form| name.eq_ignore_ascii_case(form)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use supervisor_flags::Release;

    use super::*;

    const OLD: &str = "old.example:443";
    const NEW: &str = "new.example:443";

    fn network() -> Network {
        let pod_subnets = vec!["10.244.0.0/16".parse().unwrap()];
        Network { service_subnets: Vec::new(), pod_subnets, dns_domain: "cluster.local".to_owned() }
    }

    fn node(address: Option<&str>, range: &str) -> Node {
        Node {
            kubelet: Release::parse("1.37.2").ok(),
            api_address: address.map(str::to_owned),
            pod_cidrs: range.parse().into_iter().collect(),
            ..Node::default()
        }
    }

    #[test]
    fn an_address_is_recorded_for_as_long_as_a_node_uses_it() {
        let mut recorded = None;
        for (annotations, join_address, expected) in [
            (&[None][..], OLD, &[OLD][..]),
            (&[None], NEW, &[OLD]),
            (&[Some(OLD)], NEW, &[OLD]),
            (&[Some(OLD), None], NEW, &[NEW, OLD]),
            // A rollback.
            (&[Some(OLD), Some(NEW)], OLD, &[NEW, OLD]),
            (&[Some(OLD), Some("tenant.example:443")], OLD, &[OLD]),
            (&[], OLD, &[]),
        ] {
            let nodes: Vec<_> = annotations.iter().map(|address| node(*address, "")).collect();
            recorded = used_settings(recorded.as_ref(), &nodes, &network(), Some(join_address));
            let addresses: Vec<_> = recorded.iter().flat_map(|settings| &settings.addresses).collect();
            assert_eq!(addresses, expected, "{annotations:?} with {join_address}");
        }
    }

    #[test]
    fn names_cover_hosts() {
        let names =
            ["API.example", "*.wild.example", "demo-kube-apiserver.tenant", "fd00::1"].map(String::from);
        for address in
            ["api.example:1", "a.wild.example:1", "demo-kube-apiserver.tenant.svc:1", "[fd00::1]:1"]
        {
            assert!(is_configured(address, &names), "{address}");
        }
        assert!(!is_configured("a.b.wild.example:1", &names) && !is_configured(OLD, &names));
    }

    proptest! {
        #[test]
        fn a_subnet_contains_the_recorded_range_only_if_it_contains_all_nodes(
            ranges in prop::collection::vec((243..=244_u8, 0..8_u8), 1..5),
            candidate in (0..8_u8, 20..=24_u8),
        ) {
            let nodes: Vec<_> = ranges.iter().map(|(b, c)| node(None, &format!("10.{b}.{c}.0/24"))).collect();
            let used = used_settings(None, &nodes, &network(), None).unwrap().pod_subnets;
            let configured = network().pod_subnets[0];
            prop_assert!(used.iter().all(|range| configured.contains(range)), "the running values stay valid");
            let candidate = format!("10.244.{}.0/{}", candidate.0, candidate.1).parse::<IpNet>().unwrap().trunc();
            let mut allocated = nodes.iter().map(|node| node.pod_cidrs[0]).filter(|it| configured.contains(it));
            prop_assert_eq!(
                used.iter().all(|range| candidate.contains(range)),
                allocated.all(|range| candidate.contains(&range))
            );
        }
    }
}
