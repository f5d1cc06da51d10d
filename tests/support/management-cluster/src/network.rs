//! Connects the machines: a bridge on the hub, a veth pair to each node and routes to all Pods.
//! No link is ever in the host's network namespace.

use std::fmt::Write as _;
use std::net::Ipv4Addr;

use crate::command::Command;
use crate::error::Result;
use crate::layout::{Family, HUB_ADDRESS, HUB_PREFIX, NodeNumber};
use crate::machine::Machine;

/// The name of the bridge, on the hub and on the router.
pub(crate) const BRIDGE: &str = "hub0";
/// Without its own address, a bridge uses that of one port. The death of that port's machine would
/// then cut off all other machines until their ARP entries expire.
pub(crate) const BRIDGE_MAC: &str = "02:00:00:00:00:01";

/// Creates the bridge and a route to each node's Pods.
pub(crate) async fn prepare_hub(hub: &Machine, nodes: &[NodeNumber], family: Family) -> Result<()> {
    let mut batch = format!(
        "link set lo up\nlink add {BRIDGE} address {BRIDGE_MAC} type bridge\n\
         address add {} dev {BRIDGE}\n\
         link set {BRIDGE} up\n",
        own_address(HUB_ADDRESS, family)
    );
    routes(&mut batch, nodes, family);
    ip(hub, "bridge", &batch).await
}

/// Connects a node to the bridge.
pub(crate) async fn connect(
    hub: &Machine,
    node: &Machine,
    number: NodeNumber,
    all: &[NodeNumber],
    family: Family,
    policies_enforced: bool,
) -> Result<()> {
    plug(hub, node).await?;
    let mut batch = format!(
        "link set lo up\naddress add {} dev eth0\nlink set eth0 up\nroute add default via {}\n",
        own_address(number.address(), family),
        family.address(HUB_ADDRESS)
    );
    if policies_enforced {
        // kubelet's probes come from the Pod gateway address. Cilium admits a node's own
        // connections by mark and source address, and only knows the addresses on eth0.
        let _ = writeln!(batch, "address add {}/32 dev eth0", number.pod_gateway());
    }
    let others: Vec<_> = all.iter().copied().filter(|other| *other != number).collect();
    routes(&mut batch, &others, family);
    ip(node, "network", &batch).await
}

/// Links a machine's `eth0` to the bridge of `hub`.
pub(crate) async fn plug(hub: &Machine, machine: &Machine) -> Result<()> {
    let port = format!("to-{}", machine.name);
    unplug(hub, &port).await?;
    let (machine_pid, hub_pid) = (machine.pid()?.to_string(), hub.pid()?.to_string());
    Command::system("ip")?
        .arguments(["link", "add", "eth0", "netns", &machine_pid, "type", "veth"])
        .arguments(["peer", "name", &port, "netns", &hub_pid])
        .run()
        .await?;
    ip(hub, &port, &format!("link set {port} master {BRIDGE}\nlink set {port} up\n")).await
}

/// Removes the hub's end of an old link. The kernel deletes a dead machine's network with a delay.
async fn unplug(hub: &Machine, port: &str) -> Result<()> {
    let links = hub.in_network("ip")?.arguments(["-oneline", "link", "show"]).run().await?;
    if links.output.contains(&format!(": {port}@")) {
        // The kernel may have just removed it.
        let _gone = hub.in_network("ip")?.arguments(["link", "delete", port]).run().await;
    }
    Ok(())
}

/// An IPv6 address could not be bound during duplicate address detection.
fn own_address(address: Ipv4Addr, family: Family) -> String {
    family.cidr(address, HUB_PREFIX) + if family == Family::V6 { " nodad" } else { "" }
}

fn routes(batch: &mut String, nodes: &[NodeNumber], family: Family) {
    for node in nodes {
        // Writing to a String cannot fail. All nodes share a subnet, so `onlink` is not needed.
        let _ =
            writeln!(batch, "route add {} via {}", node.pod_subnet(family), family.address(node.address()));
    }
}

/// Runs a batch of ip(8) commands. `name` must be unique, because nodes connect concurrently.
pub(crate) async fn ip(machine: &Machine, name: &str, batch: &str) -> Result<()> {
    let file = machine.layout.configuration().join(format!("{name}.ip"));
    base_fs::write_private(&file, batch.as_bytes())?;
    machine.in_network("ip")?.arguments(["-batch".as_ref(), file.as_os_str()]).run().await?;
    Ok(())
}
