//! Reads the resident memory of a process.

use anyhow::{Context as _, Result};

/// Pages that no file backs. File-backed pages are shared, and the kernel can drop them.
pub(crate) const OWN: [&str; 2] = ["RssAnon:", "RssShmem:"];
/// The highest number of all resident pages so far.
pub(crate) const PEAK: [&str; 1] = ["VmHWM:"];

/// Returns the sum of the named lines of /proc/PID/status, in MiB.
pub(crate) fn resident(pid: u32, lines: &[&str]) -> Result<f64> {
    let file = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&file).with_context(|| format!("cannot read {file}"))?;
    let kilobytes: f64 = status
        .lines()
        .filter(|line| lines.iter().any(|wanted| line.starts_with(wanted)))
        .filter_map(|line| line.split_whitespace().nth(1)?.parse::<f64>().ok())
        .sum();
    Ok(kilobytes / 1024.0)
}
