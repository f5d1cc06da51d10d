//! Derives from the cost of one control plane how many fit within each limit. No I/O.

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;

pub(super) const GIB: f64 = (1 << 30) as f64;

/// What a control plane reserves in the management cluster, asleep or awake.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reserved {
    pub(super) pods: f64,
    pub(super) services: f64,
    pub(super) cores: f64,
    pub(super) memory_bytes: f64,
}

/// A limit, and the number of control planes that reach it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Limit {
    pub(super) name: &'static str,
    pub(super) control_planes: f64,
}

impl Reserved {
    /// Adds up the requests of the Pods. The init containers request no more than the main ones.
    pub(super) fn by(pods: &[Pod], services: usize) -> Result<Self> {
        let requested = |resource: &str| -> Result<f64> {
            let containers = pods.iter().flat_map(|pod| &pod.spec).flat_map(|spec| &spec.containers);
            let requests =
                containers.filter_map(|it| it.resources.as_ref()?.requests.as_ref()?.get(resource));
            requests.map(|request| quantity(&request.0)).sum()
        };
        Ok(Self {
            pods: pods.len() as f64,
            services: services as f64,
            cores: requested("cpu")?,
            memory_bytes: requested("memory")?,
        })
    }

    /// Returns the limits of a typical node with the kubelet's defaults, tightest first.
    pub(super) fn node_limits(self) -> [Limit; 3] {
        tightest_first([
            ("110 Pods per node, the kubelet's default", 110.0 / self.pods),
            ("CPU requests on 16 cores", 16.0 / self.cores),
            ("memory requests on 64 GiB", 64.0 * GIB / self.memory_bytes),
        ])
    }

    /// Returns the limits of a whole cluster, tightest first. The object counts are the thresholds
    /// of SIG Scalability.
    pub(super) fn cluster_limits(self, database_bytes: f64) -> [Limit; 4] {
        tightest_first([
            ("10,000 Services", 10_000.0 / self.services),
            ("10,000 namespaces", 10_000.0),
            ("150,000 Pods", 150_000.0 / self.pods),
            ("etcd's default quota of 2 GiB", 2.0 * GIB / database_bytes),
        ])
    }
}

fn tightest_first<const N: usize>(limits: [(&'static str, f64); N]) -> [Limit; N] {
    let mut limits = limits.map(|(name, fit)| Limit { name, control_planes: fit.floor() });
    limits.sort_by(|one, other| one.control_planes.total_cmp(&other.control_planes));
    limits
}

/// Parses the forms of a quantity that the chart's presets use.
fn quantity(text: &str) -> Result<f64> {
    let units = [("m", 0.001), ("Mi", GIB / 1024.0), ("Gi", GIB), ("", 1.0)];
    let parse = |(suffix, unit): (&str, f64)| Some(text.strip_suffix(suffix)?.parse::<f64>().ok()? * unit);
    units.into_iter().find_map(parse).with_context(|| format!("cannot parse the quantity {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_limit_follows_from_the_requests() {
        let tightest = |cpu: &str, memory: &str| {
            let container =
                serde_json::json!({"name": "a", "resources": {"requests": {"cpu": cpu, "memory": memory}}});
            let pod: Pod =
                serde_json::from_value(serde_json::json!({"spec": {"containers": [container]}})).unwrap();
            let [limit, ..] = Reserved::by(&[pod.clone(), pod], 1).unwrap().node_limits();
            format!("{} {}", limit.control_planes, limit.name)
        };
        assert_eq!(tightest("10m", "16Mi"), "55 110 Pods per node, the kubelet's default");
        assert_eq!(tightest("2", "16Mi"), "4 CPU requests on 16 cores");
        assert_eq!(tightest("10m", "3Gi"), "10 memory requests on 64 GiB");
    }
}
