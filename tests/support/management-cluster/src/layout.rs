//! The names, addresses and paths of a management cluster. No I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The name of the machine that runs the control plane and the bridge.
pub(crate) const HUB: &str = "hub";
/// The API server address for nodes and Pods, and every node's gateway.
pub const HUB_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 90, 0, 1);
/// The prefix length of the subnet of the hub and the nodes.
pub(crate) const HUB_PREFIX: u8 = 24;
/// The router's address on the hub, from which all connections of workers come.
pub(crate) const ROUTER_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 90, 0, 2);
/// The router's address in the workers' /24 subnet.
pub(crate) const WORKER_GATEWAY: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 1);
/// Where workers reach the hosted API: a node port of node 1.
pub const HOSTED_API: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 90, 0, 11), 30443);
/// Cluster DNS.
pub(crate) const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);
/// The DNS domain.
pub(crate) const CLUSTER_DOMAIN: &str = "cluster.local";
/// The storage class of the volume pools.
pub(crate) const STORAGE_CLASS: &str = "local";

/// The IP family of all nodes, Pods and Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Family {
    /// Only IPv4.
    V4,
    /// Only IPv6. Workers, network policies, the fake cloud and Kubernetes 1.33 need IPv4.
    V6,
}

impl Family {
    /// Translates an address of the IPv4 layout. With IPv6, it becomes the end of `fd00::/96`.
    pub(crate) fn address(self, address: Ipv4Addr) -> IpAddr {
        match self {
            Self::V4 => address.into(),
            Self::V6 => Ipv6Addr::from_bits((0xfd00 << 112) | u128::from(address.to_bits())).into(),
        }
    }

    /// Translates an address with its prefix length.
    pub(crate) fn cidr(self, address: Ipv4Addr, prefix: u8) -> String {
        format!("{}/{}", self.address(address), if self == Self::V4 { prefix } else { prefix + 96 })
    }

    pub(crate) fn pod_subnet(self) -> String {
        self.cidr(Ipv4Addr::new(10, 244, 0, 0), 16)
    }

    pub(crate) fn service_subnet(self) -> String {
        self.cidr(Ipv4Addr::new(10, 96, 0, 0), 16)
    }
}

/// A node's number, starting at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeNumber(pub(crate) u8);

impl NodeNumber {
    pub(crate) fn name(self) -> String {
        format!("node-{}", self.0)
    }

    pub(crate) fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 90, 0, 10 + self.0)
    }

    /// The Pods' gateway: the first address of the node's Pod subnet.
    pub(crate) fn pod_gateway(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 244, self.0, 1)
    }

    pub(crate) fn pod_subnet(self, family: Family) -> String {
        family.cidr(Ipv4Addr::new(10, 244, self.0, 0), 24)
    }
}

/// The paths in the state directory.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub(crate) root: PathBuf,
}

impl Layout {
    pub(crate) fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// The cluster's record. The cluster exists if this file does.
    pub(crate) fn record(&self) -> PathBuf {
        self.root.join("management-cluster.json")
    }

    /// The state directory of the control plane.
    pub(crate) fn control_plane(&self) -> PathBuf {
        self.root.join("control-plane")
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.control_plane().join("kubeconfig")
    }

    pub(crate) fn manifests(&self) -> PathBuf {
        self.root.join("manifests")
    }

    pub(crate) fn machine(&self, name: &str) -> MachineLayout {
        MachineLayout { root: self.root.join("machines").join(name) }
    }
}

/// The paths of one machine.
#[derive(Debug, Clone)]
pub(crate) struct MachineLayout {
    pub(crate) root: PathBuf,
}

impl MachineLayout {
    pub(crate) fn specification(&self) -> PathBuf {
        self.root.join("specification.json")
    }

    /// The file with the process identity of the machine's init.
    pub(crate) fn identity(&self) -> PathBuf {
        self.root.join("init.json")
    }

    pub(crate) fn control_socket(&self) -> PathBuf {
        self.root.join("control.socket")
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    pub(crate) fn init_log(&self) -> PathBuf {
        self.logs().join("init.log")
    }

    /// Configuration that the host writes and the machine reads.
    pub(crate) fn configuration(&self) -> PathBuf {
        self.root.join("configuration")
    }

    pub(crate) fn credentials(&self) -> PathBuf {
        self.root.join("credentials")
    }

    /// The host directory that the machine sees as `inside`. It survives a restart.
    pub(crate) fn disk(&self, inside: &str) -> PathBuf {
        self.root.join("disk").join(inside.trim_start_matches('/').replace('/', "-"))
    }

    /// The machine's volume pool, as a host path.
    pub(crate) fn volumes(&self) -> PathBuf {
        self.disk("/var/lib").join(VOLUMES)
    }

    /// One volume of the pool, as a host path.
    pub(crate) fn volume(&self, volume: &str) -> PathBuf {
        self.volumes().join(volume)
    }

    /// The image file of the dedicated volume disk, if there is one.
    pub(crate) fn volume_disk(&self) -> PathBuf {
        self.root.join("volumes.ext4")
    }
}

/// The volume pool's directory below a node's /var/lib.
pub(crate) const VOLUMES: &str = "volumes";

/// The volume pool's path as the node sees it.
pub(crate) fn volumes_inside() -> PathBuf {
    Path::new("/var/lib").join(VOLUMES)
}

/// A volume's path as the node sees it.
pub(crate) fn volume_inside(volume: &str) -> PathBuf {
    volumes_inside().join(volume)
}

/// A volume's name, such as `node-2-volume-5`.
pub(crate) fn volume_name(node: NodeNumber, index: u32) -> String {
    format!("{}-volume-{index}", node.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_share_nothing() {
        let (one, two) = (NodeNumber(1), NodeNumber(2));
        assert_ne!(one.address(), two.address());
        assert_eq!(two.pod_subnet(Family::V4), "10.244.2.0/24");
        let layout = Layout::new("/state");
        assert_ne!(layout.machine("node-1").disk("/var/lib"), layout.machine("node-1").disk("/var/log"));
        assert!(layout.machine(&one.name()).volume("v").starts_with("/state/machines/node-1/disk"));
    }
}
