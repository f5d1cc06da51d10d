//! Reads the metrics of the management cluster's API server.

use anyhow::{Context as _, Result};
use management_cluster::ManagementCluster;

/// One scrape, in Prometheus' text format.
pub(super) struct Metrics(String);

impl Metrics {
    pub(super) async fn of(cluster: &ManagementCluster) -> Result<Self> {
        let client = test_harness::client(&cluster.kubeconfig()).await;
        Ok(Self(client.request_text(http::Request::get("/metrics").body(Vec::new())?).await?))
    }

    /// Returns the number of finished requests from all clients.
    pub(super) fn requests(&self) -> Result<f64> {
        self.sum("apiserver_request_total")
    }

    /// Adds up all series of a metric with labels.
    pub(super) fn sum(&self, name: &str) -> Result<f64> {
        let series = self.0.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{'));
        let values = series.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        values.reduce(|sum, value| sum + value).with_context(|| format!("the management API has no {name}"))
    }
}
