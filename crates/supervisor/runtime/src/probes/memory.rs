//! Warns before the child reaches its memory limit (`docs/design/supervisors.md#memory-warning`).

mod pressure;

use std::time::Duration;

use base_status::{Problem, Reason, State, StatusRegistry};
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

        let Some(container_limit) = container_memory_limit() else { continue };
        let Some(resident) = resident_bytes(&registry) else { continue };
        let limit = Limit::within_node(container_limit);

        // The live heap is part of the resident memory, so a small child needs no request for metrics.
        if !pressure.is_high(resident, limit.bytes) {
            pressure = Pressure::default();
        } else if let Some(heap) = metrics().await.as_deref().and_then(Heap::parse) {
            pressure.observe(heap, limit.bytes);
        }

        // With this signal, the verdict advises a higher limit. That does not help on a full node.
        let warning_percent = pressure.warning(limit.bytes);
        registry.signal(|it| it.near_memory_limit = warning_percent.is_some() && !limit.is_node_memory);

        // The warning does not wait for the scan below, which can be slow.
        let Some(percent) = warning_percent else {
            registry.problem(CHECK, None);
            continue;
        };
        registry.problem(CHECK, Some(problem(percent, limit, largest.as_deref())));

        let now = Instant::now();
        if now >= next_scan {
            largest = largest_resources().await;
            // Scans take at most a tenth of the time.
            next_scan = now + SCAN_INTERVAL.max(10 * now.elapsed());
            registry.problem(CHECK, Some(problem(percent, limit, largest.as_deref())));
        }
    }
}

/// The most memory that the child can use.
#[derive(Clone, Copy)]
struct Limit {
    bytes: u64,
    /// Whether the node's memory is the bound, instead of the container's limit.
    is_node_memory: bool,
}

impl Limit {
    /// Caps a container's limit at the node's memory. A limit can exceed that, because it reserves
    /// nothing.
    fn within_node(container_limit: u64) -> Self {
        match read_size("/proc/meminfo", "MemTotal:") {
            Some(total) if total < container_limit => Self { bytes: total, is_node_memory: true },
            _ => Self { bytes: container_limit, is_node_memory: false },
        }
    }
}

fn problem(percent: u64, limit: Limit, largest: Option<&str>) -> Problem {
    let (bound, remedy) = if limit.is_node_memory {
        ("its node's memory", "move it to a node with more memory")
    } else {
        ("its memory limit", "raise its memory limit")
    };
    let largest = largest.map_or_default(|it| format!("; {it}"));
    let message =
        format!("its live heap takes about {percent}% of {bound} of {}Mi{largest}", limit.bytes >> 20);
    Problem::new(Reason::MemoryNearLimit, message, remedy)
}

/// Returns the running child's anonymous memory, or `None` if no child is running. Mapped files, such
/// as etcd's database, do not count, because the kernel can reclaim them.
fn resident_bytes(registry: &StatusRegistry) -> Option<u64> {
    let document = registry.document();
    if document.state != State::Running {
        return None;
    }

    let pid = document.pid?;
    read_size(&format!("/proc/{pid}/status"), "RssAnon:")
}

/// Reads a line such as `MemTotal: 1024 kB`, and returns bytes.
fn read_size(path: &str, key: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    let size = text.lines().find_map(|line| line.strip_circumfix(key, "kB"))?;
    Some(size.trim().parse::<u64>().ok()? << 10)
}
