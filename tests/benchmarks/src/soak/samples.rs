//! Samples the memory and open files of the Pilothouse processes in a release.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Write;
use std::time::Duration;

use anyhow::Result;
use test_harness::hosted::{HostedPlane, PodView, node_of};
use tokio::time::{Instant, sleep};

use crate::memory;

const INTERVAL: Duration = Duration::from_secs(10);

/// The name of each sampled quantity, and the rise per quarter of a life that counts as growth.
pub(super) const QUANTITIES: [(&str, f64); 2] = [("Memory in MiB", 0.25), ("Open files", 1.0)];

/// The minutes and values of each quantity, for one process.
pub(super) type History = [Vec<(f64, f64)>; 2];
/// The histories by component, and then by Pod and process ID.
pub(super) type Samples = BTreeMap<String, BTreeMap<(String, u32), History>>;

/// Samples until it is dropped. Writes each sample to `csv` at once, so that an aborted run keeps them.
pub(super) async fn collect(
    plane: &HostedPlane<'_>,
    samples: &mut Samples,
    mut csv: impl Write,
) -> Result<Infallible> {
    let began = Instant::now();
    writeln!(csv, "minute,pod,pid,memory_mib,open_files")?;
    loop {
        for pod in plane.release.pods().await.into_iter().filter(|pod| pod.ready) {
            let Some((pid, memory, files)) = measure(plane, &pod) else { continue };
            let minute = began.elapsed().as_secs_f64() / 60.0;
            writeln!(csv, "{minute:.2},{},{pid},{memory:.2},{files}", pod.name)?;
            let history = samples.entry(pod.component).or_default().entry((pod.name, pid)).or_default();
            history[0].push((minute, memory));
            history[1].push((minute, files as f64));
        }
        sleep(INTERVAL).await;
    }
}

/// Measures the container's first process, which is the supervisor if there is a child.
fn measure(plane: &HostedPlane<'_>, pod: &PodView) -> Option<(u32, f64, usize)> {
    let processes = plane.cluster.pod_processes(node_of(pod), &pod.uid).ok()?;
    let pid = processes.iter().find(|it| processes.iter().all(|other| other.pid != it.parent))?.pid;
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count();
    Some((pid, memory::resident(pid, &memory::OWN).ok()?, files))
}
