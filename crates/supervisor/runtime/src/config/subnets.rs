//! The limits that kube-apiserver and kube-controller-manager put on subnets. No I/O.

use ipnet::IpNet;
use supervisor_flags::flag_value;

use crate::config::error::{ConfigError, ensure};
use crate::config::values::Network;

const SERVICES: &str = "network.serviceSubnets";
const PODS: &str = "network.podSubnets";
/// The host bits of the 8 addresses that the first Service subnet needs.
const MIN_HOST_BITS: u8 = 3;

/// Applies the limits of kube-apiserver's `ServiceIPRange` and `NewIPAllocator`.
pub(crate) fn check_service_subnets(network: &Network) -> Result<(), ConfigError> {
    let subnets = &network.service_subnets;
    check_ranges(SERVICES, subnets)?;

    for subnet in subnets {
        let shortest = if is_v4(subnet) { 2 } else { 64 };
        let problem = format!("{subnet} is too large for kube-apiserver; use /{shortest} or a longer prefix");
        ensure(subnet.prefix_len() >= shortest, SERVICES, problem)?;
    }

    let has_room = subnets.first().is_some_and(|it| it.max_prefix_len() - it.prefix_len() >= MIN_HOST_BITS);
    ensure(has_room, SERVICES, "the first range needs at least 8 addresses; use a range such as 10.96.0.0/16")
}

/// Checks that nodes can get Pod CIDRs, and that Pods can reach Services. `arguments` are those of
/// kube-controller-manager, which can change the size of a node's CIDR.
pub(crate) fn check_pod_subnets(network: &Network, arguments: &[String]) -> Result<(), ConfigError> {
    let Network { service_subnets: services, pod_subnets: pods, .. } = network;
    check_ranges(PODS, pods)?;

    for pod in pods {
        // A Service range inside the Pod range is allowed. kube-controller-manager skips that part.
        let problem =
            format!("{SERVICES} contains {pod}, so no node would get a Pod CIDR; use separate ranges");
        ensure(!services.iter().any(|service| service.contains(pod)), PODS, problem)?;
        check_node_cidrs(pod, arguments)?;
    }

    let service_family = services.first().map(is_v4);
    let reaches_services = pods.iter().any(|pod| Some(is_v4(pod)) == service_family);
    let problem = "Pods could not reach the `kubernetes` Service; add a range with the IP family of the \
                   first Service subnet";
    ensure(pods.is_empty() || reaches_services, PODS, problem)
}

/// Checks that kube-controller-manager can split the range `pod` among the nodes.
fn check_node_cidrs(pod: &IpNet, arguments: &[String]) -> Result<(), ConfigError> {
    let (flag, default) =
        if is_v4(pod) { ("node-cidr-mask-size-ipv4", 24) } else { ("node-cidr-mask-size-ipv6", 64) };
    let general_size = mask_size(arguments, "node-cidr-mask-size");
    let node = mask_size(arguments, flag).or(general_size).unwrap_or(default);

    // kube-controller-manager allows at most 2^16 IPv6 node CIDRs.
    let shortest = if is_v4(pod) { 0 } else { node.saturating_sub(16) };
    let problem = format!(
        "{pod} cannot be split into /{node} node CIDRs; use a prefix from /{shortest} to /{node}, or add \
         --{flag} to controllerManager.extraArgs"
    );
    ensure((shortest..=node).contains(&pod.prefix_len()), PODS, problem)
}

/// Returns the prefix length that `flag` sets for the nodes' CIDRs. The value 0 counts as unset, and so
/// does one that is not a number.
fn mask_size(arguments: &[String], flag: &str) -> Option<u8> {
    flag_value(arguments, flag)?.parse::<u8>().ok().filter(|size| *size != 0)
}

/// Applies the rules that Service and Pod subnets share.
fn check_ranges(key: &str, subnets: &[IpNet]) -> Result<(), ConfigError> {
    let ipv4 = subnets.iter().filter(|it| is_v4(it)).count();
    ensure(ipv4 <= 1 && subnets.len() - ipv4 <= 1, key, "use at most one IPv4 range and one IPv6 range")?;

    for subnet in subnets {
        let first = subnet.network();
        ensure(subnet.addr() == first, key, format!("{subnet} has host bits set; use {}", subnet.trunc()))?;
        let problem = format!("{subnet} is a loopback or multicast range; use a private range");
        ensure(!first.is_loopback() && !first.is_multicast(), key, problem)?;
    }
    Ok(())
}

fn is_v4(subnet: &IpNet) -> bool {
    subnet.addr().is_ipv4()
}
