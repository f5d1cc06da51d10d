//! Counts the load that a control plane puts on itself: health requests and new connections.

use std::collections::BTreeMap;

use base_names::Component;
use test_harness::hosted::{HostedPlane, api_server_metrics};
use tokio::time::Instant;

/// Counters by the name of their owner. A replaced owner has another name.
type Counters = BTreeMap<String, f64>;

/// The counters at one time.
pub(super) struct Overhead {
    time: Instant,
    health_requests: Counters,
    connections: Counters,
}

impl Overhead {
    /// Call this outside a fault, because a scrape costs CPU time.
    pub(super) async fn read(plane: &HostedPlane<'_>) -> Self {
        let (mut health_requests, mut connections) = (Counters::new(), Counters::new());
        for pod in plane.release.pods().await {
            if let Some(pid) =
                plane.upstream(&pod).filter(|_| pod.component == Component::KubeApiserver.name())
            {
                let (client, _endpoint) = plane.client_of(&pod).await;
                health_requests
                    .insert(pid.to_string(), health_requests_in(&api_server_metrics(&client).await));
            }
            let opened = plane.replica(&pod).supervisor.and_then(opened_connections);
            connections.extend(opened.map(|count| (pod.uid, count)));
        }
        Self { time: Instant::now(), health_requests, connections }
    }

    /// Returns the health requests and the new connections per second, unless a counter was reset.
    pub(super) fn rates_since(&self, before: &Self) -> [Option<f64>; 2] {
        let seconds = (self.time - before.time).as_secs_f64();
        let rate = |now: &Counters, before: &Counters| {
            let added = now.values().sum::<f64>() - before.values().sum::<f64>();
            now.keys().eq(before.keys()).then_some(added / seconds)
        };
        [rate(&self.health_requests, &before.health_requests), rate(&self.connections, &before.connections)]
    }
}

fn health_requests_in(metrics: &str) -> f64 {
    let series = metrics.lines().filter(|line| line.starts_with("apiserver_request_total{"));
    let health =
        series.filter(|line| ["/readyz", "/livez", "/healthz"].iter().any(|path| line.contains(path)));
    health.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Returns the number of TCP connections that were opened from the network namespace of a process.
fn opened_connections(pid: u32) -> Option<f64> {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/net/snmp")).ok()?;
    let mut rows = counters.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    rows.next()?.zip(rows.next()?).find(|(name, _)| *name == "ActiveOpens")?.1.parse().ok()
}
