//! Injects packet loss between one etcd member and its peers. Client traffic is not affected.

use base_names::ports;

use crate::hosted::inspect::{HostedPlane, node_of};
use crate::hosted::pods::PodView;
use crate::nft_drop_rule;

const TABLE: &str = "between-members";

/// Active packet loss on one node.
#[derive(Debug)]
#[must_use = "packets are dropped until `remove` is called"]
pub struct PacketLoss {
    node: u8,
}

impl PacketLoss {
    /// Drops `percent` of the peer packets to and from `member`. 100 partitions the member.
    pub async fn inject(plane: &HostedPlane<'_>, member: &PodView, percent: u32) -> Self {
        let (node, address) = (node_of(member), member.address.as_deref().expect("the Pod has an IP"));
        let nft = async |line: &str| {
            plane.cluster.node_exec(node, "nft", line.split(' ')).await.unwrap();
        };
        nft(&format!("add table inet {TABLE}")).await;
        nft(&format!("add chain inet {TABLE} forward {{ type filter hook forward priority 0 ; }}")).await;
        for (end, port) in [("saddr", "sport"), ("saddr", "dport"), ("daddr", "sport"), ("daddr", "dport")] {
            let which = format!("ip {end} {address} tcp {port} {}", ports::ETCD_PEER);
            nft(&format!("add rule inet {TABLE} forward {which} {}", nft_drop_rule(percent))).await;
        }
        Self { node }
    }

    /// Stops dropping packets.
    pub async fn remove(self, plane: &HostedPlane<'_>) {
        plane.cluster.node_exec(self.node, "nft", ["delete", "table", "inet", TABLE]).await.unwrap();
    }
}
