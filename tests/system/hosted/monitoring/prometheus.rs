//! Runs a real Prometheus outside the nodes, so that it survives their failure.

use std::path::Path;
use std::time::Duration;

use base_process::{Child, Spawn};
use management_cluster::ManagementCluster;
use serde_json::{Value, json};
use test_harness::NetworkNamespace;

/// On the loopback interface of the network outside the nodes.
const ADDRESS: &str = "127.0.0.1:9090";

/// A Prometheus server that is killed when it is dropped.
pub(super) struct Prometheus {
    network: NetworkNamespace,
    _process: Child,
}

impl Prometheus {
    /// `rules` is the `spec` of a `PrometheusRule`. The alerts fire without their `for` delay, which
    /// the chart suite tests with promtool.
    pub(super) fn start(
        cluster: &ManagementCluster,
        scrape: &[Value],
        mut rules: Value,
        directory: &Path,
    ) -> Self {
        for group in rules["groups"].as_array_mut().unwrap() {
            for rule in group["rules"].as_array_mut().unwrap() {
                rule.as_object_mut().unwrap().remove("for");
            }
        }

        let configuration = json!({
            "global": {"evaluation_interval": "2s"},
            "rule_files": ["rules.json"],
            "scrape_configs": scrape,
        });
        std::fs::write(directory.join("rules.json"), rules.to_string()).unwrap();
        std::fs::write(directory.join("prometheus.json"), configuration.to_string()).unwrap();

        let process = Spawn::new("/usr/bin/nsenter")
            .arguments([format!("--net={}", cluster.outside_network().unwrap().display())])
            .arguments(["prometheus", "--config.file=prometheus.json", "--storage.tsdb.path=data"])
            .arguments(["--log.level=warn", &format!("--web.listen-address={ADDRESS}")])
            .working_directory(directory)
            .allow_any_thread()
            .start()
            .unwrap();
        Self { network: NetworkNamespace::outside(cluster), _process: process }
    }

    /// Evaluates an instant query and returns its samples.
    pub(super) async fn query(&self, expression: &str) -> Result<Vec<Value>, String> {
        let url = format!("http://{ADDRESS}/api/v1/query");
        let url = reqwest::Url::parse_with_params(&url, [("query", expression)]).unwrap();
        let request = async move {
            let client = reqwest::Client::builder().tls_certs_only([]).no_proxy();
            client.timeout(Duration::from_secs(10)).build()?.get(url).send().await?.json::<Value>().await
        };
        let response = self.network.run(request).await.map_err(|error| format!("{error:?}"))?;
        response["data"]["result"].as_array().cloned().ok_or_else(|| response.to_string())
    }

    /// Returns the number of series that an expression selects.
    pub(super) async fn count(&self, expression: &str) -> Result<u32, String> {
        let samples = self.query(&format!("count({expression})")).await?;
        let Some(sample) = samples.first() else { return Ok(0) };
        Ok(sample["value"][1].as_str().unwrap().parse().unwrap())
    }

    /// Returns the names of the alerts that are firing.
    pub(super) async fn firing(&self) -> Result<Vec<String>, String> {
        let samples = self.query("count by (alertname) (ALERTS)").await?;
        Ok(samples.iter().map(|sample| sample["metric"]["alertname"].as_str().unwrap().to_owned()).collect())
    }
}
