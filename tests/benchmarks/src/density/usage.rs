//! Attributes CPU time and memory to groups of the benchmark's descendant processes.
//!
//! The kernel adds the CPU time of an exited process to the parent that reaps it, so short-lived
//! processes such as runc and init containers are counted without sampling.

use std::collections::BTreeMap;

use anyhow::Result;

use crate::memory;

/// Processes that are counted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    Etcd,
    ApiServer,
    Controllers,
    Pilothouse,
    ExitedChildren,
    Runtime,
    Nodes,
    Management,
    Clients,
}

impl Group {
    /// `command` is the program's name, which the kernel truncates to 15 bytes.
    fn of(command: &str, in_pod: bool) -> Self {
        match command {
            "containerd" | "containerd-shim" | "pause" => Self::Runtime,
            "kubelet" | "kube-proxy" | "coredns" | "nft" => Self::Nodes,
            _ if command.starts_with("runc") => Self::Runtime,
            "etcd" if in_pod => Self::Etcd,
            "kube-apiserver" if in_pod => Self::ApiServer,
            "kube-controller" | "kube-scheduler" | "proxy-server" if in_pod => Self::Controllers,
            _ if in_pod => Self::Pilothouse,
            _ => Self::Management,
        }
    }
}

/// The use of one group.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Use {
    pub(super) cpu_seconds: f64,
    /// Resident anonymous and shared memory.
    pub(super) mebibytes: f64,
}

/// The CPU time so far and the current memory, by group.
#[derive(Debug, Clone, Default)]
pub(super) struct Usage(pub(super) BTreeMap<Group, Use>);

impl Usage {
    /// Reads /proc.
    pub(super) fn now() -> Result<Self> {
        Self::read(|_, _| true)
    }

    /// Like [`Self::now`], without the processes that are frozen.
    pub(super) fn unfrozen() -> Result<Self> {
        Self::read(|stat, _| !stat.is_frozen)
    }

    /// Like [`Self::now`], for the processes in the Pods with these UIDs.
    pub(super) fn of_pods(uids: &[String]) -> Result<Self> {
        Self::read(|_, cgroups| uids.iter().any(|uid| cgroups.contains(uid.as_str())))
    }

    fn read(is_wanted: impl Fn(&Stat, &str) -> bool) -> Result<Self> {
        let pids =
            std::fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        // A process may exit at any time.
        let read = |pid: u32, file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
        let all: BTreeMap<u32, Stat> =
            pids.filter_map(|pid| Some((pid, Stat::parse(&read(pid, "stat")?)?))).collect();
        let own = std::process::id();
        let mut usage = Self::default();
        for (&pid, stat) in &all {
            let mut lineage = std::iter::successors(Some(pid), |pid| all.get(pid).map(|stat| stat.parent));
            if !lineage.any(|pid| pid == own) {
                continue;
            }
            let cgroups = read(pid, "cgroup").unwrap_or_default();
            if !is_wanted(stat, &cgroups) {
                continue;
            }
            let in_pod = cgroups.contains("/kubepods/");
            let group = if pid == own { Group::Clients } else { Group::of(&stat.command, in_pod) };
            let row = usage.0.entry(group).or_default();
            row.cpu_seconds += stat.own_seconds;
            row.mebibytes += memory::resident(pid, &memory::OWN).unwrap_or_default();
            let reaped = if group == Group::Pilothouse { Group::ExitedChildren } else { group };
            usage.0.entry(reaped).or_default().cpu_seconds += stat.reaped_seconds;
        }
        Ok(usage)
    }

    /// Returns the growth since `earlier`.
    pub(super) fn since(&self, earlier: &Self) -> Self {
        let growth = |(&group, now): (&Group, &Use)| {
            let then = earlier.of(group);
            let cpu_seconds = now.cpu_seconds - then.cpu_seconds;
            (group, Use { cpu_seconds, mebibytes: now.mebibytes - then.mebibytes })
        };
        Self(self.0.iter().map(growth).collect())
    }

    pub(super) fn of(&self, group: Group) -> Use {
        self.0.get(&group).copied().unwrap_or_default()
    }

    pub(super) fn sum(&self, wanted: impl Fn(Group) -> bool) -> Use {
        self.0.iter().filter(|(group, _)| wanted(**group)).fold(Use::default(), |sum, (_, row)| Use {
            cpu_seconds: sum.cpu_seconds + row.cpu_seconds,
            mebibytes: sum.mebibytes + row.mebibytes,
        })
    }
}

/// The fields of /proc/PID/stat that are needed here.
#[derive(Debug, PartialEq)]
struct Stat {
    command: String,
    parent: u32,
    is_frozen: bool,
    own_seconds: f64,
    reaped_seconds: f64,
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        let (command, fields) = text.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<&str> = fields.split_whitespace().collect();
        // User time is followed by system time, in ticks of 1/100 s.
        let seconds = |user: usize| {
            Some(fields.get(user..user + 2)?.iter().flat_map(|it| it.parse::<f64>()).sum::<f64>() / 100.0)
        };
        Some(Self {
            command: command.to_owned(),
            parent: fields.get(1)?.parse().ok()?,
            is_frozen: *fields.first()? == "T",
            own_seconds: seconds(11)?,
            reaped_seconds: seconds(13)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_own_time_from_that_of_reaped_children() {
        let stat = Stat::parse("7 (a) b) S 3 7 7 0 -1 4194560 9 9 0 0 100 50 200 25 20 0 1");
        let command = "a) b".to_owned();
        assert_eq!(
            stat,
            Some(Stat { command, parent: 3, is_frozen: false, own_seconds: 1.5, reaped_seconds: 2.25 })
        );
    }

    #[test]
    fn the_management_clusters_own_processes_are_not_hosted() {
        for (command, in_pod) in [
            ("etcd", Group::Etcd),
            ("kube-apiserver", Group::ApiServer),
            ("kube-controller", Group::Controllers),
            ("etcd-supervisor", Group::Pilothouse),
        ] {
            assert_eq!(Group::of(command, true), in_pod);
            assert_eq!(Group::of(command, false), Group::Management);
        }
        assert_eq!(Group::of("pause", true), Group::Runtime);
    }
}
