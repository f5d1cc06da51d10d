//! Measures the CPU time and memory of the processes of control planes.

use std::pin::pin;
use std::time::Duration;

use test_harness::{LocalPlane, supervisor_of};
use tokio::time::Instant;

use crate::{machine, memory};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(120);

/// A process to measure.
#[derive(Debug, Clone)]
pub(crate) struct Process {
    /// The name of the binary, or of its component.
    name: String,
    /// Whether the binary is part of Pilothouse.
    ours: bool,
    pid: u32,
}

impl Process {
    /// A process of etcd or Kubernetes.
    pub(crate) fn upstream(name: &str, pid: u32) -> Self {
        Self { name: name.to_owned(), ours: false, pid }
    }

    /// A process of Pilothouse.
    pub(crate) fn ours(name: &str, pid: u32) -> Self {
        Self { name: name.to_owned(), ours: true, pid }
    }

    /// All processes of a control plane, once it is ready: `pilothouse up`, the supervisors and
    /// their children.
    pub(crate) async fn all_of(plane: &LocalPlane) -> Vec<Self> {
        let mut processes = vec![Self::ours("pilothouse", plane.pid())];
        for instance in plane.until("ready", TIMEOUT, |all| all.iter().all(|it| it.ready)).await {
            let supervisor = instance.supervisor_pid;
            processes.extend(supervisor.map(|pid| Self::ours(supervisor_of(&instance.component), pid)));
            // A service without a child may report its own pid.
            let child = instance.pid.filter(|pid| Some(*pid) != supervisor);
            processes.extend(child.map(|pid| Self::upstream(&instance.component, pid)));
        }
        processes
    }
}

/// What one process used during a period.
#[derive(Debug, Clone)]
pub(crate) struct ProcessUsage {
    /// The name of the binary, or of its component.
    pub(crate) name: String,
    /// Whether the binary is part of Pilothouse.
    pub(crate) ours: bool,
    /// The mean CPU use.
    pub(crate) millicores: f64,
    /// The mean of the resident memory that no file backs, in MiB.
    pub(crate) memory: f64,
    /// The highest resident memory since the process started, including mapped files, in MiB.
    pub(crate) peak_memory: f64,
    /// Whether the process exited. The other fields cover the time before that.
    pub(crate) exited: bool,
}

/// What the processes of one control plane used during a period.
#[derive(Debug, Clone)]
pub(crate) struct Usage {
    /// The length of the period.
    pub(crate) seconds: f64,
    pub(crate) processes: Vec<ProcessUsage>,
}

impl Usage {
    /// Returns the sum of a field over all processes.
    pub(crate) fn total(&self, field: impl Fn(&ProcessUsage) -> f64) -> f64 {
        self.processes.iter().map(field).fold(0.0, |sum, value| sum + value)
    }

    /// Returns the CPU seconds of all processes.
    pub(crate) fn cpu_seconds(&self) -> f64 {
        self.total(|process| process.millicores) / 1e3 * self.seconds
    }

    /// The names of the processes that exited.
    pub(crate) fn exited(&self) -> Vec<&str> {
        self.processes.iter().filter(|it| it.exited).map(|it| it.name.as_str()).collect()
    }
}

/// Returns the result of `work` and what the processes used while it ran.
pub(crate) async fn during<T>(processes: &[Process], work: impl Future<Output = T>) -> (T, Usage) {
    let began = Instant::now();
    let mut readings: Vec<Vec<Reading>> = processes.iter().map(|_| Vec::new()).collect();
    let mut samples = 0;
    let mut sample = || {
        samples += 1;
        for (process, readings) in processes.iter().zip(&mut readings) {
            readings.extend(Reading::of(process.pid));
        }
    };

    sample();
    let mut work = pin!(work);
    let result = loop {
        let outcome = tokio::time::timeout(SAMPLE_INTERVAL, &mut work).await;
        sample();
        if let Ok(result) = outcome {
            break result;
        }
    };

    let seconds = began.elapsed().as_secs_f64();
    let usage = |(process, readings): (&Process, Vec<Reading>)| {
        let [first, last] = [readings.first(), readings.last()].map(|it| it.copied().unwrap_or_default());
        ProcessUsage {
            name: process.name.clone(),
            ours: process.ours,
            millicores: (last.cpu_seconds - first.cpu_seconds) / seconds * 1e3,
            memory: readings.iter().map(|it| it.memory).sum::<f64>() / readings.len().max(1) as f64,
            peak_memory: last.peak_memory,
            exited: readings.len() < samples,
        }
    };
    (result, Usage { seconds, processes: processes.iter().zip(readings).map(usage).collect() })
}

#[derive(Debug, Clone, Copy, Default)]
struct Reading {
    cpu_seconds: f64,
    memory: f64,
    peak_memory: f64,
}

impl Reading {
    /// Returns `None` if the process has exited.
    fn of(pid: u32) -> Option<Self> {
        let reading = Self {
            cpu_seconds: machine::process_cpu_seconds(pid).ok()?,
            memory: memory::resident(pid, &memory::OWN).ok()?,
            peak_memory: memory::resident(pid, &memory::PEAK).ok()?,
        };
        // A process that is not reaped yet has no memory.
        (reading.peak_memory > 0.0).then_some(reading)
    }
}

#[cfg(test)]
mod tests {
    use base_process::{Signal, Spawn};

    use super::*;

    #[tokio::test]
    async fn a_process_that_exits_is_reported_even_before_it_is_reaped() {
        let start = || Spawn::new("/bin/sleep").arguments(["60"]).allow_any_thread().start().unwrap();
        let children = [start(), start()];
        let processes = children.each_ref().map(|child| Process::upstream("sleep", child.pid()));
        let handle = children[1].identity().unwrap().open().unwrap().unwrap();
        let ((), usage) = during(&processes, async {
            children[1].signal(Signal::SIGKILL).unwrap();
            handle.exited().await.unwrap();
        })
        .await;
        let exited: Vec<bool> = usage.processes.iter().map(|process| process.exited).collect();
        assert_eq!(exited, [false, true]);
    }
}
