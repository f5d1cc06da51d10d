//! A private, loopback-only network namespace for a run, and nftables rules that inject faults in
//! it.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::nft_drop_rule;

/// Numbers rules, marks and routing tables. The kernel reserves some table numbers up to 255.
static RULES: AtomicU32 = AtomicU32::new(1000);
/// The priority of the `local` routing rule: after the fault rules and before the kernel's others.
const LOCAL: &str = "20000";

/// Runs `work` in new network and mount namespaces, which its child processes inherit.
///
/// # Panics
/// Without root.
pub fn in_own_namespaces<T: Send>(work: impl AsyncFnOnce() -> T + Send) -> T {
    let run = || {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("namespaces need root");
        let nothing = None::<&str>;
        mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_PRIVATE, nothing)
            .expect("mounts can be kept private");
        run(&["ip", "link", "set", "lo", "up"], "");
        // By default, the `local` table is consulted first, so no rule could reroute loopback
        // traffic.
        run(&["ip", "rule", "add", "pref", LOCAL, "lookup", "local"], "");
        run(&["ip", "rule", "del", "pref", "0"], "");
        // The runtime's threads inherit this thread's namespaces.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        runtime.expect("a runtime").block_on(work())
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// A different number on each call.
pub(crate) fn number() -> u32 {
    RULES.fetch_add(1, Ordering::Relaxed)
}

/// A network fault that lasts until it is dropped.
pub struct NetworkFault {
    table: String,
    _cut: Option<Class>,
}

impl NetworkFault {
    /// Drops `percent` of the packets to and from these ports.
    pub(crate) fn lossy(ports: &[u16], percent: u32) -> Self {
        let ports = set(ports);
        let drop = nft_drop_rule(percent);
        let lost = |end: &str| format!("tcp {end} {{ {ports} }} {drop}");
        let rules = [lost("sport"), lost("dport")].join("\n");
        Self::filter(
            number(),
            &format!("chain input {{ type filter hook input priority 0\n{rules}\n}}"),
            None,
        )
    }

    /// Partitions a member: drops all traffic on its peer port, and all traffic between `processes`
    /// and the other members' peer ports. Children that the processes start later are included.
    /// `directory` is the base name of a temporary mount point.
    ///
    /// # Panics
    /// If the kernel has no cgroup v1 `net_cls` controller.
    pub(crate) fn cut(processes: &[u32], own_port: u16, others_ports: &[u16], directory: &Path) -> Self {
        let number = number();
        let class = Class::of(processes, number, directory);
        // Mark the processes' connections on output and drop them on input, in both directions.
        // conntrack would never record a connection whose first packet is dropped on output.
        let rules = format!(
            "chain output {{ type filter hook output priority 0
               meta cgroup {number} tcp dport {{ {} }} ct mark set {number}
             }}
             chain input {{ type filter hook input priority 0
               ct mark {number} drop
               tcp sport {own_port} drop
               tcp dport {own_port} drop
             }}",
            set(others_ports)
        );
        Self::filter(number, &rules, Some(class))
    }

    /// Imitates a wrong path MTU: `processes` and their later children receive no packets of more than
    /// 1,400 bytes from `ports`. `directory` is the base name of a temporary mount point.
    ///
    /// # Panics
    /// If the kernel has no cgroup v1 `net_cls` controller.
    #[must_use]
    pub fn drop_large_packets(processes: &[u32], ports: &[u16], directory: &Path) -> Self {
        let (number, ports) = (number(), set(ports));
        let class = Class::of(processes, number, directory);
        let rules = format!(
            "chain output {{ type filter hook output priority 0
               meta cgroup {number} tcp dport {{ {ports} }} ct mark set {number}
             }}
             chain input {{ type filter hook input priority 0
               ct mark {number} tcp sport {{ {ports} }} meta length > 1400 drop
             }}"
        );
        Self::filter(number, &rules, Some(class))
    }

    fn filter(number: u32, chains: &str, cut: Option<Class>) -> Self {
        let table = format!("fault{number}");
        run(&["nft", "--file", "-"], &format!("table inet {table} {{\n{chains}\n}}\n"));
        Self { table, _cut: cut }
    }
}

impl Drop for NetworkFault {
    fn drop(&mut self) {
        // The table disappears with the namespace anyway. A panic here would prevent cleanup.
        let _gone = try_run(&["nft", "delete", "table", "inet", &self.table], "");
    }
}

/// A `net_cls` cgroup that tags the packets of its processes, also on existing connections.
/// Dropping it moves the processes back out.
struct Class {
    hierarchy: PathBuf,
    class: PathBuf,
}

impl Class {
    fn of(processes: &[u32], number: u32, directory: &Path) -> Self {
        let hierarchy = directory.with_extension(number.to_string());
        std::fs::create_dir_all(&hierarchy).expect("a directory to mount it on");
        mount(Some("pilothouse-test"), &hierarchy, Some("cgroup"), MsFlags::empty(), Some("net_cls"))
            .expect("net_cls of cgroup v1");
        // The mount of a killed run disappears, but its cgroups stay.
        for left in test_leftovers::find_orphans(&hierarchy, CLASS) {
            let _in_use = std::fs::remove_dir(left);
        }
        let class = hierarchy.join(format!("{CLASS}{}-{number}", std::process::id()));
        std::fs::create_dir(&class).expect("creating the cgroup");
        put(&class.join("net_cls.classid"), number).expect("setting the class ID");
        for process in processes {
            // A process that has exited has no connections to cut.
            let _ended = put(&class.join(PROCESSES), *process);
        }
        Self { hierarchy, class }
    }
}

const PROCESSES: &str = "cgroup.procs";
/// Prefix of a cgroup's name. The creator's pid and the class ID follow it.
const CLASS: &str = "pilothouse-test-";

fn put(file: &Path, number: u32) -> std::io::Result<()> {
    File::options().write(true).open(file)?.write_all(number.to_string().as_bytes())
}

impl Drop for Class {
    fn drop(&mut self) {
        for process in std::fs::read_to_string(self.class.join(PROCESSES)).unwrap_or_default().lines() {
            let _ended = process.parse().map(|process| put(&self.hierarchy.join(PROCESSES), process));
        }
        // Errors are harmless: any leftover is empty and in a private mount.
        let _gone = std::fs::remove_dir(&self.class);
        let _gone = nix::mount::umount2(&self.hierarchy, nix::mount::MntFlags::MNT_DETACH);
        let _gone = std::fs::remove_dir(&self.hierarchy);
    }
}

fn set(ports: &[u16]) -> String {
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ")
}

pub(crate) fn run(line: &[&str], input: &str) {
    let status = try_run(line, input).expect("the command starts");
    assert!(status.success(), "{line:?}: {status}\n{input}");
}

pub(crate) fn try_run(line: &[&str], input: &str) -> std::io::Result<ExitStatus> {
    let mut child = Command::new(line[0]).args(&line[1..]).stdin(Stdio::piped()).spawn()?;
    // Dropping stdin closes it, so that the command sees the end of its input.
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes())?;
    }
    child.wait()
}
