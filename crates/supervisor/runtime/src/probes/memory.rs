//! Warns before the child reaches its memory limit (`docs/design/supervisors.md#memory-warning`).

mod pressure;

use std::time::Duration;

use net::health::{Problem, Reason, State, StatusRegistry};
use tokio::time::Instant;

use self::pressure::{Heap, METRICS, Pressure};
use crate::lifecycle::memory_limit::container_memory_limit;
use crate::probes::body::lines_starting_with;

/// Timeout of [`heap_metrics`]. A child that is short of memory responds slowly.
pub const TIMEOUT: Duration = Duration::from_secs(10);
const CHECK: &str = "memory";
const INTERVAL: Duration = Duration::from_secs(20);
/// The shortest pause between two scans for the largest resources.
const SCAN_INTERVAL: Duration = Duration::from_secs(300);

/// Sends a request for `/metrics`, and returns the lines that [`monitor`] needs.
pub async fn heap_metrics(request: reqwest::RequestBuilder) -> Option<String> {
    let response = request.timeout(TIMEOUT).send().await.ok()?.error_for_status().ok()?;
    lines_starting_with(response, &METRICS).await.ok()
}

/// Reports [`Reason::MemoryNearLimit`] until the future is dropped.
///
/// `metrics` reads the child's metrics, and `largest_resources` describes its data. Neither is called
/// while the child is far from its limit.
pub async fn monitor(
    registry: StatusRegistry,
    metrics: impl AsyncFn() -> Option<String>,
    largest_resources: impl AsyncFn() -> Option<String>,
) {
    let mut pressure = Pressure::default();
    let mut next_scan = Instant::now();
    let mut largest: Option<String> = None;

    loop {
        base_wait::next_tick(INTERVAL).await;
        if registry.document().state == State::Asleep {
            pressure = Pressure::default();
            registry.problem(CHECK, None);
            registry.until_awake().await;
        }

        let Some((resident, container_limit)) = resident_and_limit(&registry) else { continue };
        // A limit can exceed the node's memory, because it reserves nothing.
        let node_memory = read_size("/proc/meminfo", "MemTotal:");
        let limit = node_memory.map_or(container_limit, |total| total.min(container_limit));
        let is_node_smaller = limit < container_limit;

        if !pressure.is_high(resident, limit) {
            pressure = Pressure::default();
        } else if let Some(heap) = metrics().await.as_deref().and_then(Heap::parse) {
            pressure.observe(heap, limit);
        }

        let share = pressure.warning(limit);
        registry.signal(|it| it.near_memory_limit = share.is_some() && !is_node_smaller);
        let report = |largest: Option<&str>| {
            registry.problem(CHECK, share.map(|it| problem(it, limit, is_node_smaller, largest)));
        };
        report(largest.as_deref());

        let now = Instant::now();
        if share.is_some() && now >= next_scan {
            largest = largest_resources().await;
            // Scans take at most a tenth of the time.
            next_scan = now + SCAN_INTERVAL.max(10 * now.elapsed());
            report(largest.as_deref());
        }
    }
}

fn problem(percent: u64, limit: u64, is_node_smaller: bool, largest: Option<&str>) -> Problem {
    let (bound, remedy) = if is_node_smaller {
        ("its node's memory", "move it to a node with more memory")
    } else {
        ("its memory limit", "raise its memory limit")
    };
    let largest = largest.map(|it| format!("; {it}")).unwrap_or_default();
    let message = format!("its live heap takes about {percent}% of {bound} of {}Mi{largest}", limit >> 20);
    Problem::new(Reason::MemoryNearLimit, message, remedy)
}

/// Returns the running child's anonymous memory and its limit, in bytes. Mapped files, such as etcd's
/// database, do not count, because the kernel can reclaim them.
fn resident_and_limit(registry: &StatusRegistry) -> Option<(u64, u64)> {
    let limit = container_memory_limit()?;
    let document = registry.document();
    if document.state != State::Running {
        return None;
    }

    let pid = document.pid?;
    let resident = read_size(&format!("/proc/{pid}/status"), "RssAnon:")?;
    Some((resident, limit))
}

/// Reads a line such as `MemTotal: 1024 kB`, and returns bytes.
fn read_size(path: &str, key: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    let size = text.lines().find_map(|line| line.strip_prefix(key)?.strip_suffix("kB"))?;
    Some(size.trim().parse::<u64>().ok()? << 10)
}
