//! Counts the requests that all API servers and etcd members of a control plane serve.

use std::collections::BTreeMap;

use anyhow::{Error, Result, ensure};
use base_names::Component;
use test_harness::hosted::{HostedPlane, api_server_metrics};
use tokio::time::Instant;

/// Numbers by the name of their row.
pub(super) type Rows = BTreeMap<String, f64>;

/// Requests per second.
pub(super) struct Rates {
    /// By verb and resource or path, such as `PUT leases` and `GET /readyz`.
    pub(super) api: Rows,
    /// By gRPC method.
    pub(super) etcd: Rows,
}

/// The requests since the servers started.
pub(super) struct Counters {
    time: Instant,
    etcd_port: u16,
    api: Rows,
    etcd: Rows,
}

impl Counters {
    /// Scrapes every replica. etcd serves its metrics over plain HTTP on `etcd_port`.
    pub(super) async fn read(plane: &HostedPlane<'_>, etcd_port: u16) -> Result<Self> {
        let (mut api, mut etcd) = (Rows::new(), Rows::new());
        for pod in plane.pods_of(Component::KubeApiserver).await {
            let (client, _endpoint) = plane.client_of(&pod).await;
            let metrics = api_server_metrics(&client).await;
            // A health check has no resource, and its path is the subresource.
            add_series(&mut api, &metrics, "apiserver_request_total", &["verb", "resource", "subresource"]);
        }
        for pod in plane.pods_of(Component::Etcd).await {
            let metrics = plane.get(&pod, etcd_port, "/metrics").await.map_err(Error::msg)?;
            add_series(&mut etcd, &metrics, "grpc_server_started_total", &["grpc_method"]);
        }
        ensure!(!api.is_empty() && !etcd.is_empty(), "{} has no request counters", plane.release.namespace());
        Ok(Self { time: Instant::now(), etcd_port, api, etcd })
    }

    /// Scrapes again, and returns the rates between the two scrapes.
    pub(super) async fn rates_since(&self, plane: &HostedPlane<'_>) -> Result<Rates> {
        let mut now = Self::read(plane, self.etcd_port).await?;
        let seconds = (now.time - self.time).as_secs_f64();
        for (rows, before) in [(&mut now.api, &self.api), (&mut now.etcd, &self.etcd)] {
            for (name, value) in rows {
                *value = (*value - before.get(name).copied().unwrap_or_default()) / seconds;
            }
        }
        Ok(Rates { api: now.api, etcd: now.etcd })
    }
}

/// Adds each series of `metric` to the row that the values of its `labels` name.
fn add_series(rows: &mut Rows, metrics: &str, metric: &str, labels: &[&str]) {
    let series = metrics.lines().filter_map(|line| {
        let (pairs, value) = line.strip_prefix(metric)?.strip_prefix('{')?.rsplit_once("} ")?;
        Some((pairs, value.parse::<f64>().ok()?))
    });
    for (pairs, value) in series {
        let pairs: BTreeMap<&str, &str> = pairs.split(',').filter_map(|pair| pair.split_once('=')).collect();
        let words = labels.iter().filter_map(|label| Some(pairs.get(*label)?.trim_matches('"')));
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        *rows.entry(words.join(" ")).or_default() += value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_summed_by_the_selected_labels() {
        let metrics = r#"
total{code="200",resource="",subresource="/readyz",verb="GET"} 7
total{code="500",resource="",subresource="/readyz",verb="GET"} 1
total{code="200",resource="leases",subresource="",verb="PUT"} 2e+01
total_other{verb="PUT"} 5"#;
        let mut rows = Rows::new();
        add_series(&mut rows, metrics, "total", &["verb", "resource", "subresource"]);
        assert_eq!(rows, Rows::from([("GET /readyz".to_owned(), 8.0), ("PUT leases".to_owned(), 20.0)]));
    }
}
