//! Prints logs, events and status after a failure, before the nodes are removed.

use test_harness::hosted::{HostedPlane, Status, Tenant};

/// The number of log lines per container.
const LINES: &str = "--tail=100";

/// Prints `pilothouse status` last, where it is easiest to find.
pub(crate) async fn print(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let namespace = format!("--namespace={}", plane.release.namespace());
    let release = format!("--selector=app.kubernetes.io/instance={}", plane.release.name());
    let logs = ["logs", &release, "--all-containers", "--prefix", "--ignore-errors", LINES];
    let lines = [
        &[&logs[..], &["--previous"]].concat()[..],
        &logs,
        &["get", "events", "--field-selector=type=Warning", "--sort-by=.lastTimestamp"],
        &["get", "pods", "--output=wide"],
        &["get", "nodes"],
    ];
    for line in lines {
        let line = [line, &[&namespace]].concat();
        let reported = plane.cluster.kubectl(&line).await;
        let reported = reported.map_or_else(|error| error.to_string(), |ran| ran.output + &ran.stderr);
        println!("--- kubectl {}\n{reported}", line.join(" "));
    }
    let status = Status::run(plane.release.name(), plane.release.namespace(), tenant.kubeconfig(), &[]).await;
    println!("--- pilothouse status\n{}{}", status.output, status.errors);
}
