//! What a person would look at after a failure, printed before the nodes go with all that they know.
//! Refuses to judge.

use hosted_tests::{Scene, Status, Tenant};

/// Lines of each container.
const LINES: &str = "--tail=100";

/// The table of `pilothouse status` comes last, where it is read first.
pub(crate) async fn tell(scene: &Scene<'_>, tenant: &Tenant) {
    let namespace = format!("--namespace={}", scene.release.namespace());
    let release = format!("--selector=app.kubernetes.io/instance={}", scene.release.name());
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
        let told = scene.cluster.kubectl(&line).await;
        let told = told.map_or_else(|error| error.to_string(), |ran| ran.output + &ran.complaints);
        println!("--- kubectl {}\n{told}", line.join(" "));
    }
    let status =
        Status::told(scene.release.name(), scene.release.namespace(), tenant.kubeconfig(), &[]).await;
    println!("--- pilothouse status\n{}{}", status.output, status.errors);
}
