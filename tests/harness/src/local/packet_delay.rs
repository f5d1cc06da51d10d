//! Delays packets without breaking connections.
//!
//! Packets to and from the given ports are routed into a TUN device and written back in order after
//! the delay. netem would do the same, but not every kernel has it.

use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use tokio_tun::Tun;

use crate::local::network_faults::{number, run, try_run};

/// The maximum IP packet size. The connections were set up with loopback's MTU.
const LONGEST: i32 = 65_535;

/// A packet delay that lasts until it is dropped. Packets in flight are then lost, and TCP resends
/// them.
pub struct PacketDelay {
    number: String,
    carrier: JoinHandle<()>,
}

impl PacketDelay {
    /// Delays each packet to or from `ports` by `packet`.
    ///
    /// # Panics
    /// If the kernel has no TUN support.
    #[must_use]
    pub fn new(ports: impl IntoIterator<Item = u16>, packet: Duration) -> Self {
        let number = number().to_string();
        let device = format!("slow{number}");
        let tun = Tun::builder().name(&device).mtu(LONGEST).up().build();
        let tun = tun.expect("a TUN device").pop().expect("one queue");

        // Packets from the device have loopback source addresses and an asymmetric route.
        for (interface, setting, value) in [
            ("all", "rp_filter", "0"),
            (&*device, "rp_filter", "0"),
            (&*device, "accept_local", "1"),
            (&*device, "route_localnet", "1"),
        ] {
            let file = format!("/proc/sys/net/ipv4/conf/{interface}/{setting}");
            let written = File::options().write(true).open(&file);
            written.and_then(|mut file| file.write_all(value.as_bytes())).expect("setting a sysctl");
        }

        run(&["ip", "route", "add", "default", "dev", &device, "table", &number], "");
        run(&["ip", "rule", "add", "pref", &number, "fwmark", &number, "lookup", &number], "");

        let ports = ports.into_iter().map(|port| port.to_string()).collect::<Vec<_>>().join(", ");
        let marked = |end: &str| format!("tcp {end} {{ {ports} }} meta mark set {number}");
        let rules = [marked("sport"), marked("dport")].join("\n");
        let chain = format!("chain output {{ type route hook output priority 0\n{rules}\n}}");
        run(&["nft", "--file", "-"], &format!("table ip {device} {{\n{chain}\n}}\n"));

        Self { number, carrier: tokio::spawn(carry(tun, packet)) }
    }
}

impl Drop for PacketDelay {
    fn drop(&mut self) {
        // The rules disappear with the namespace anyway. A panic here would prevent cleanup.
        let _gone = try_run(&["nft", "delete", "table", "ip", &format!("slow{}", self.number)], "");
        let _gone = try_run(&["ip", "rule", "del", "pref", &self.number], "");
        self.carrier.abort();
    }
}

async fn carry(tun: Tun, takes: Duration) {
    let (send, mut in_progress) = mpsc::unbounded_channel();
    let take = async {
        let mut packet = vec![0; LONGEST as usize];
        while let Ok(length) = tun.recv(&mut packet).await {
            let _carried = send.send((Instant::now() + takes, packet[..length].to_vec()));
        }
    };
    let give = async {
        while let Some((due, packet)) = in_progress.recv().await {
            sleep_until(due).await;
            // A packet that the kernel rejects is lost, as in any network.
            let _lost = tun.send(&packet).await;
        }
    };
    tokio::join!(take, give);
}
