//! The NAT router between workers and the management cluster.
//!
//! Workers reach the addresses of the nodes and nothing else. The hub has no route to the workers'
//! subnet, so nothing in the management cluster can open a connection to a worker.

use std::net::{Ipv4Addr, SocketAddr};

use crate::error::Result;
use crate::layout::{HOSTED_API, HUB_PREFIX, Layout, ROUTER_ADDRESS, WORKER_GATEWAY};
use crate::machine::Machine;
use crate::network::{self, BRIDGE, BRIDGE_MAC};
use crate::record::Record;
use crate::specification::{MachineSpecification, PortForward};

const NAT: &str = "add table ip nat; add chain ip nat out { type nat hook postrouting priority srcnat; }; \
                   add rule ip nat out oifname eth0 masquerade";

pub(crate) fn machine(layout: &Layout) -> Machine {
    Machine::new(layout, "router")
}

/// Starts the router. `api_port` on the host's 127.0.0.1 is forwarded to [`HOSTED_API`].
pub(crate) async fn boot(router: &Machine, hub: &Machine, record: &Record, api_port: u16) -> Result<()> {
    let forward = PortForward {
        listen: SocketAddr::new(Ipv4Addr::LOCALHOST.into(), api_port),
        forward: HOSTED_API.into(),
    };
    let specification =
        MachineSpecification { port_forward: Some(forward), ..MachineSpecification::of(router) };
    router.start(&record.init(), &specification).await?;
    network::plug(hub, router).await?;
    let batch = format!(
        "link set lo up\naddress add {ROUTER_ADDRESS}/{HUB_PREFIX} dev eth0\nlink set eth0 up\n\
         link add {BRIDGE} address {BRIDGE_MAC} type bridge\n\
         address add {WORKER_GATEWAY}/24 dev {BRIDGE}\nlink set {BRIDGE} up\n"
    );
    network::ip(router, "network", &batch).await?;
    router.in_network("nft")?.arguments([NAT]).run().await.map(drop)
}

/// Moves the router's outer link to another hub.
pub(crate) async fn reconnect(router: &Machine, hub: &Machine) -> Result<()> {
    // The kernel may have removed the link together with the old hub's network.
    let _gone = router.in_network("ip")?.arguments(["link", "delete", "eth0"]).run().await;
    network::plug(hub, router).await?;
    let batch = format!("address add {ROUTER_ADDRESS}/{HUB_PREFIX} dev eth0\nlink set eth0 up\n");
    network::ip(router, "network", &batch).await
}
