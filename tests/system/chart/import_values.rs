//! The chart accepts the output of `pilothouse import-values`, and comments name what it leaves out.

use std::time::Duration;

use anyhow::{Context, Result};
use base_process::{ChildExit, Spawn, capture};
use serde_json::json;
use test_harness::binary;
use test_harness::chart::Rendered;

use crate::chart::CHART;

/// Part of a `ClusterConfiguration`, and a text that belongs only in a comment.
const CASES: [(&str, &str); 9] = [
    ("etcd: {local: {extraArgs: {listen-metrics-urls: 'http://0.0.0.0:2381'}}}", "2381"),
    ("etcd: {local: {extraArgs: {experimental-initial-corrupt-check: 'true'}}}", "experimental"),
    ("apiServer: {extraArgs: {audit-webhook-config-file: etc/audit.yaml}}", "audit.yaml"),
    ("apiServer: {extraArgs: {authorization-mode: 'Node,RBAC,Webhook'}}", "Webhook"),
    ("apiServer: {certSANs: [api.example.com, '*.local']}", "*.local"),
    ("networking: {serviceSubnet: 10.96.0.1/12}", "10.96.0.1"),
    ("networking: {serviceSubnet: 10.96.0.0/12, podSubnet: 10.100.0.0/16}", "10.100.0.0"),
    ("networking: {dnsDomain: cluster.local.}", "network.dnsDomain"),
    ("kubernetesVersion: v1.99.1+vendor.1", "not been tested"),
];

#[tokio::test]
async fn printed_values_install() -> Result<()> {
    for (cluster, left_out) in CASES {
        let file = tempfile::NamedTempFile::new()?;
        let map = json!({"metadata": {"name": "kubeadm-config"}, "data": {"ClusterConfiguration": cluster}});
        std::fs::write(&file, json!({"items": [map]}).to_string())?;
        let path = file.path().to_string_lossy();
        let command = Spawn::new(binary("pilothouse")).arguments(["import-values", &path]).allow_any_thread();
        let printed = capture(&command, Duration::from_secs(60)).await?;
        assert_eq!(printed.exit, ChildExit::Exited(0), "{}", String::from_utf8_lossy(&printed.stderr));

        let values = String::from_utf8(printed.stdout)?;
        let mut mentions = values.lines().filter(|line| line.contains(left_out));
        assert!(values.contains(left_out) && mentions.all(|line| line.starts_with('#')), "{values}");
        std::fs::write(&file, &values)?;
        Rendered::of(CHART, &[&path], &[]).context(values)?;
    }
    Ok(())
}
