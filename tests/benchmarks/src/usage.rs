//! Measures the CPU time and memory of processes.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, timeout};

use crate::machine;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The lines of /proc/PID/status for pages that no file backs. The others are shared, and the kernel can drop them.
const OWN_PAGES: [&str; 2] = ["RssAnon:", "RssShmem:"];

/// What some processes used together, on average.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) millicores: f64,
    /// In MiB.
    pub(crate) memory: f64,
}

/// Returns what the processes use while `work` runs. Fails if one of them exits.
pub(crate) async fn during(pids: &[u32], work: impl Future<Output = ()>) -> Result<Usage> {
    let cpu_seconds = || pids.iter().map(|pid| machine::process_cpu_seconds(*pid)).sum::<Result<f64>>();
    let (began, before) = (Instant::now(), cpu_seconds()?);

    let (mut work, mut is_done, mut samples) = (pin!(work), false, Vec::new());
    while !is_done {
        is_done = timeout(SAMPLE_INTERVAL, &mut work).await.is_ok();
        samples.push(pids.iter().map(|pid| memory(*pid)).sum::<Result<f64>>()?);
    }

    Ok(Usage {
        millicores: (cpu_seconds()? - before) / began.elapsed().as_secs_f64() * 1e3,
        memory: samples.iter().sum::<f64>() / samples.len() as f64,
    })
}

/// Returns the memory of a process in MiB.
pub(crate) fn memory(pid: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let lines = status.lines().filter(|line| OWN_PAGES.iter().any(|name| line.starts_with(name)));
    let kilobytes: f64 = lines.filter_map(|line| line.split_whitespace().nth(1)?.parse::<f64>().ok()).sum();
    // A process that is not reaped yet has no memory.
    ensure!(kilobytes > 0.0, "the process {pid} has exited, so the measurement is invalid");
    Ok(kilobytes / 1024.0)
}

#[cfg(test)]
mod tests {
    use base_process::{Signal, Spawn};

    use super::*;

    #[tokio::test]
    async fn a_process_that_exits_fails_the_measurement_even_before_it_is_reaped() {
        let child = Spawn::new("/bin/sleep").arguments(["60"]).allow_any_thread().start().unwrap();
        assert!(during(&[child.pid()], async {}).await.unwrap().memory > 0.0);

        let handle = child.identity().unwrap().open().unwrap().unwrap();
        let kill = async {
            child.signal(Signal::SIGKILL).unwrap();
            handle.exited().await.unwrap();
        };
        during(&[child.pid()], kill).await.unwrap_err();
    }
}
