//! What machine the numbers are from, and how busy it is with other things.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};

/// One line about processor, memory, kernel and versions.
pub(crate) fn describe() -> String {
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_default();
        line.split_once(':').map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
    };
    let model = field(&read("/proc/cpuinfo"), "model name");
    let memory: f64 = field(&read("/proc/meminfo"), "MemTotal")
        .split(' ')
        .next()
        .and_then(|it| it.parse().ok())
        .unwrap_or_default();
    let kernel = read("/proc/sys/kernel/osrelease");
    format!(
        "{processors} cores ({}), {:.0} GiB of memory, Linux {}",
        if model.is_empty() { "unnamed" } else { &model },
        memory / f64::from(1 << 20),
        kernel.trim()
    )
}

/// How busy all processors are, in percent, watched for a while.
pub(crate) async fn busy(watched: Duration) -> Result<f64> {
    Ok(busy_during(tokio::time::sleep(watched)).await?.1)
}

/// What some work gives, and how busy all processors were meanwhile, in percent.
pub(crate) async fn busy_during<T>(work: impl Future<Output = T>) -> Result<(T, f64)> {
    let (idle_before, all_before) = ticks()?;
    let done = work.await;
    let (idle, all) = ticks()?;
    Ok((done, 100.0 * (1.0 - (idle - idle_before) / (all - all_before))))
}

/// Seconds that all processors together have worked so far; not what other machines took of them.
pub(crate) fn worked() -> Result<f64> {
    let [user, nice, system, _idle, _waiting, interrupts, soft_interrupts, _stolen] = times()?;
    Ok(seconds(user + nice + system + interrupts + soft_interrupts))
}

/// Seconds that one process has worked so far, without its children.
pub(crate) fn worked_by(pid: u32) -> Result<f64> {
    let file = format!("/proc/{pid}/stat");
    let text = std::fs::read_to_string(&file).with_context(|| format!("cannot read {file}"))?;
    // A name may contain anything; utime and stime are the 12th and 13th field behind it.
    let fields = text.rsplit_once(')').map(|(_, fields)| fields.split_whitespace()).with_context(|| file)?;
    Ok(seconds(fields.skip(11).take(2).flat_map(str::parse::<f64>).sum()))
}

/// Idle and all ticks of all processors so far.
fn ticks() -> Result<(f64, f64)> {
    let times = times()?;
    Ok((times[3] + times[4], times.iter().sum()))
}

/// user, nice, system, idle, iowait, irq, softirq, steal; what follows in the file is counted in user already.
fn times() -> Result<[f64; 8]> {
    let text = std::fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
    let line = text.lines().next().unwrap_or_default();
    let times: Vec<f64> = line.split_whitespace().skip(1).take(8).flat_map(str::parse).collect();
    times.try_into().map_err(|_other| anyhow!("/proc/stat begins with {line:?}"))
}

/// The kernel tells hundredths, whatever it counts itself (`USER_HZ`).
fn seconds(ticks: f64) -> f64 {
    ticks / 100.0
}
