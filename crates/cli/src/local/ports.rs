//! Assigns each control plane a block of consecutive ports, and each listener a port in it. No I/O.

use base_names::Component;
use serde::{Deserialize, Serialize};

/// The number of ports in a block. The current components use 108 of them.
pub(crate) const BLOCK_SIZE: u16 = 200;
/// The blocks lie above the common service ports and below the node ports, which start at 30000.
pub(crate) const LOWEST: u16 = 20_000;
pub(crate) const HIGHEST: u16 = 29_999;
const BLOCKS: u16 = (HIGHEST - LOWEST + 1) / BLOCK_SIZE;
/// Every instance reserves one port for each [`PortUse`], whether it listens there or not.
const PORTS_PER_INSTANCE: u32 = 4;

/// Returns the largest number of replicas of a component. A block reserves ports for them all.
pub(crate) fn max_replicas(component: Component) -> u32 {
    match component {
        Component::Etcd => 5,
        Component::KubeApiserver => 8,
        _ if component.has_child() => 4,
        _ => 1,
    }
}

/// The purpose of a port. The value is the port's offset among the ports of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PortUse {
    /// The supervisor's health endpoints.
    Health,
    /// The component's main TLS endpoint.
    Secure,
    /// etcd's peer endpoint.
    EtcdPeer,
    /// etcd's HTTP endpoint for health and metrics.
    EtcdHttp,
}

impl PortUse {
    /// The listeners of a component: the health endpoints, then the ports of its descriptor.
    pub(crate) fn of(component: Component) -> impl Iterator<Item = Self> {
        let all = [Self::Health, Self::Secure, Self::EtcdPeer, Self::EtcdHttp];
        all.into_iter().take(1 + component.descriptor().ports.len())
    }
}

/// The consecutive ports of one control plane. The API server proxy has a separate port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PortBlock {
    first: u16,
}

impl PortBlock {
    /// Returns all blocks, starting with the one that a control plane of this name prefers.
    pub fn candidates(name: &str) -> impl Iterator<Item = Self> {
        // FNV-1a gives the same result on every machine and with every compiler.
        let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        let preferred = (hash % u64::from(BLOCKS)) as u16;
        (0..BLOCKS).map(move |step| Self { first: LOWEST + (preferred + step) % BLOCKS * BLOCK_SIZE })
    }

    /// Returns all ports of the block.
    pub fn ports(self) -> impl Iterator<Item = u16> {
        self.first..self.first + BLOCK_SIZE
    }

    /// Returns the port on which the supervisor of an API server accepts clients if hibernation is on.
    /// It is the slot of [`PortUse::EtcdPeer`], which an API server does not need.
    pub(crate) fn wake_port(self, ordinal: u32) -> u16 {
        self.port(Component::KubeApiserver, ordinal, PortUse::EtcdPeer)
    }

    /// Returns the port of the proxy through which components reach the API servers without waking them.
    /// It is the first API server's slot of [`PortUse::EtcdHttp`], which is also unused.
    pub(crate) fn internal_proxy_port(self) -> u16 {
        self.port(Component::KubeApiserver, 0, PortUse::EtcdHttp)
    }

    /// Returns whether two blocks share a port.
    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.first.abs_diff(other.first) < BLOCK_SIZE
    }

    /// Returns a port of an instance. `ordinal` must be below the component's maximum replica count.
    ///
    /// Components are laid out in the order of [`Component::ALL`]. etcd stores its peer URLs in its
    /// data, so inserting a component before etcd requires a new state directory format version.
    pub fn port(self, component: Component, ordinal: u32, port_use: PortUse) -> u16 {
        let earlier = Component::ALL.into_iter().take_while(|other| *other != component);
        let slot = earlier.map(max_replicas).sum::<u32>() + ordinal;
        self.first + (slot * PORTS_PER_INSTANCE) as u16 + port_use as u16
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_listener_has_its_own_port_in_the_block() {
        let block = PortBlock::candidates("local").next().unwrap();
        let mut seen = HashSet::new();
        for component in Component::ALL {
            assert_eq!(PortUse::of(component).count(), 1 + component.descriptor().ports.len(), "{component}");
            for ordinal in 0..max_replicas(component) {
                for port_use in PortUse::of(component) {
                    let port = block.port(component, ordinal, port_use);
                    assert!(block.ports().any(|known| known == port), "BLOCK_SIZE is too small");
                    assert!(seen.insert(port), "{component} {ordinal} {port_use:?}");
                }
            }
        }
    }

    #[test]
    fn the_peer_ports_of_etcd_do_not_move() {
        let block = PortBlock { first: LOWEST };
        assert_eq!(
            [0, 4].map(|member| block.port(Component::Etcd, member, PortUse::EtcdPeer)),
            [20_006, 20_022]
        );
    }

    proptest! {
        #[test]
        fn every_block_is_a_candidate_once_and_below_the_node_ports(name in "[a-z][a-z0-9-]{0,39}") {
            let blocks: Vec<_> = PortBlock::candidates(&name).collect();
            let firsts: HashSet<_> = blocks.iter().map(|block| block.first).collect();
            prop_assert_eq!(firsts.len(), usize::from(BLOCKS));
            prop_assert!(blocks.iter().all(|block| block.ports().all(|port| (LOWEST..=HIGHEST).contains(&port))));
        }
    }
}
