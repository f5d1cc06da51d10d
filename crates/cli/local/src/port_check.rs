//! Whether the ports of a plan are free, and who has those that are not.
//! Refuses to take a port: between this look and a listener's bind somebody else may; then the listener tells.

use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::UnixListener;

use crate::plan::Plan;
use crate::ports::PortBlock;

/// Why nobody of ours can listen where the plan says.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    /// Somebody else listens there.
    #[error("{address} is wanted for {wanted_by} and taken by {holder}; {remedy}")]
    Taken {
        /// The address that is wanted.
        address: SocketAddr,
        /// Who wants it: an instance, or the front.
        wanted_by: String,
        /// The process that has it, as far as `/proc` tells.
        holder: String,
        /// What can be done about it.
        remedy: &'static str,
    },
    /// This machine does not have the address, or this user may not have the port.
    #[error("cannot listen on {address} for {wanted_by}; {remedy}")]
    Refused {
        /// The address that is wanted.
        address: SocketAddr,
        /// Who wants it.
        wanted_by: String,
        /// What can be done about it.
        remedy: &'static str,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// Whether all listeners of the plan can have their ports; if not, what is in the way of the first.
pub(crate) fn all_free(plan: &Plan) -> Result<(), PortError> {
    for address in &plan.front {
        check(*address, "the API server", FRONT_REMEDY)?;
    }
    for instance in &plan.instances {
        for (_, address) in &instance.listeners {
            // Both are free now; the front would be first, and the instance would wait for ever.
            if plan.front.contains(address) {
                return Err(PortError::Taken {
                    address: *address,
                    wanted_by: instance.name.clone(),
                    holder: "the port for clients".to_owned(),
                    remedy: "give another --port",
                });
            }
            check(*address, &instance.name, INSTANCE_REMEDY)?;
        }
    }
    Ok(())
}

fn check(address: SocketAddr, wanted_by: &str, if_taken: &'static str) -> Result<(), PortError> {
    let Err(source) = TcpListener::bind(address) else { return Ok(()) };
    let wanted_by = wanted_by.to_owned();
    let remedy = match source.kind() {
        io::ErrorKind::AddrInUse => {
            let holder = holder(address.port()).unwrap_or_else(|| "another process".to_owned());
            return Err(PortError::Taken { address, wanted_by, holder, remedy: if_taken });
        }
        // As after a move to another network: the address is remembered.
        io::ErrorKind::AddrNotAvailable => {
            "give --advertise-address an address that this machine has now, or `none` to serve 127.0.0.1 only"
        }
        io::ErrorKind::PermissionDenied => "give a --port that this user may listen on, such as 6443",
        _ => "give another --port or --advertise-address",
    };
    Err(PortError::Refused { address, wanted_by, remedy, source })
}

/// Keeps a block for this process until it ends: two that choose at the same moment choose different ones. It is an
/// abstract Unix socket, which belongs to the network namespace as ports do and vanishes with the process.
#[derive(Debug)]
pub(crate) struct Reservation {
    _socket: UnixListener,
}

impl Reservation {
    /// Reserves a block; none if somebody else has it.
    pub(crate) fn take(block: PortBlock) -> Option<Self> {
        let name = format!("pilothouse-port-block-{}", block.ports().next()?);
        let address = std::os::unix::net::SocketAddr::from_abstract_name(name).ok()?;
        UnixListener::bind_addr(&address).ok().map(|socket| Self { _socket: socket })
    }
}

/// The first wholly free block of those that no neighbour has, and that nobody else is choosing now.
pub(crate) fn free_block(name: &str, neighbours: &[PortBlock]) -> Option<(PortBlock, Reservation)> {
    PortBlock::candidates(name)
        .filter(|block| !neighbours.iter().any(|neighbour| neighbour.overlaps(*block)))
        .filter_map(|block| Reservation::take(block).map(|reservation| (block, reservation)))
        .find(|(block, _)| block.ports().all(|port| is_free(SocketAddr::new(crate::plan::LOOPBACK, port))))
}

const FRONT_REMEDY: &str = "end that process, or give another --port";
const INSTANCE_REMEDY: &str = "end that process: the ports of a control plane were chosen when it was made";

fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

/// Who listens on a port, as far as we may look.
fn holder(port: u16) -> Option<String> {
    let inodes: Vec<String> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| listening_inodes(&table, port))
        .collect();
    let links: Vec<String> = inodes.iter().map(|inode| format!("socket:[{inode}]")).collect();
    let processes = fs::read_dir("/proc").ok()?.flatten();
    processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()).find_map(|pid| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
        let holds = descriptors
            .flatten()
            .filter_map(|descriptor| fs::read_link(descriptor.path()).ok())
            .any(|target| links.iter().any(|link| target.as_os_str() == link.as_str()));
        holds.then(|| {
            let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            format!("{} (process id {pid})", name.trim())
        })
    })
}

/// The inodes of the sockets that listen on a port, from `/proc/net/tcp`: column 2 is the local address in hexadecimal
/// digits, column 4 the state (0A: listening), column 10 the inode.
fn listening_inodes(table: &str, port: u16) -> Vec<String> {
    let suffix = format!(":{port:04X}");
    table
        .lines()
        .skip(1)
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .filter(|columns| columns.get(1).is_some_and(|local| local.ends_with(&suffix)))
        .filter(|columns| columns.get(3) == Some(&"0A"))
        .filter_map(|columns| columns.get(9).map(|inode| (*inode).to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::paths::StatePaths;
    use crate::plan::{Blueprint, Extras, LOOPBACK};
    use crate::settings::Requested;

    #[test]
    fn the_holder_of_a_port_is_named() {
        let listener = TcpListener::bind((LOOPBACK, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        assert!(!is_free(address));
        let holder = holder(address.port()).unwrap();
        assert!(holder.contains(&format!("process id {}", std::process::id())), "{holder}");
        drop(listener);
        assert!(is_free(address));
    }

    #[test]
    fn a_block_with_a_taken_port_and_a_neighbours_block_are_passed_over() {
        let blocks: Vec<PortBlock> = PortBlock::candidates("port-check-test").collect();
        let last_port = blocks[0].ports().last().unwrap();
        let _held = TcpListener::bind((LOOPBACK, last_port));
        let (found, _reservation) = free_block("port-check-test", &[blocks[1]]).unwrap();
        assert!(found != blocks[0] && found != blocks[1]);
    }

    #[test]
    fn two_that_choose_at_the_same_moment_choose_different_blocks() {
        let (first, reservation) = free_block("port-reservation-test", &[]).unwrap();
        let (second, _reservation) = free_block("port-reservation-test", &[]).unwrap();
        assert_ne!(first, second);
        drop(reservation);
        assert!(Reservation::take(first).is_some(), "it is free again once nobody has it");
    }

    #[test]
    fn the_message_names_port_instance_holder_and_remedy() {
        let listener = TcpListener::bind((LOOPBACK, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let told = check(address, "the API server", FRONT_REMEDY).unwrap_err().to_string();
        assert!(told.starts_with(&format!("{address} is wanted for the API server and taken by ")), "{told}");
        assert!(told.ends_with("; end that process, or give another --port"), "{told}");
    }

    #[test]
    fn a_port_for_clients_that_an_instance_has_is_refused() {
        let settings = Requested { components: Some("/components".into()), ..Requested::default() };
        let mut plan = Plan::new(&Blueprint {
            name: &"local".parse().unwrap(),
            settings: &settings.settle(None).unwrap(),
            block: free_block("own-port-test", &[]).unwrap().0,
            paths: &StatePaths::new("/state".into()),
            supervisors: Path::new("/supervisors"),
            extras: &Extras::default(),
        });
        plan.front = vec![plan.instances[0].health()];
        let told = all_free(&plan).unwrap_err().to_string();
        assert!(
            told.contains("wanted for certificate-authority-0 and taken by the port for clients"),
            "{told}"
        );
    }

    #[test]
    fn an_address_that_this_machine_does_not_have_is_not_called_taken() {
        // For documentation alone (RFC 5737): no machine has it.
        let error = check("192.0.2.7:6443".parse().unwrap(), "the API server", FRONT_REMEDY).unwrap_err();
        assert!(matches!(error, PortError::Refused { .. }), "{error}");
        assert!(error.to_string().contains("give --advertise-address an address"), "{error}");
    }
}
