//! Prints the state of a hosted cluster and its workers after a failure, before both are removed.

use std::path::Path;

use super::Workers;

/// The number of lines from the end of each log.
const LINES: usize = 25;

pub(super) async fn print(workers: &Workers<'_>) {
    let show =
        |title: &str, result: Result<String, String>| tail(title, &result.unwrap_or_else(|error| error));
    let management = async |line: &[&str]| {
        let line = [&["--namespace", workers.tenant.namespace()], line].concat();
        let ran = workers.plane.cluster.kubectl(line).await;
        ran.map(|ran| ran.output).map_err(|error| error.to_string())
    };
    show("control plane", management(&["get", "pods", "--output=wide"]).await);
    for pod in workers.plane.release.pods().await {
        show(&pod.name, management(&["logs", &pod.name, &format!("--tail={LINES}")]).await);
    }
    for kind in ["nodes", "certificatesigningrequests", "pods", "events"] {
        let line = ["get", kind, "--all-namespaces", "--output=wide", "--request-timeout=10s"];
        show(kind, workers.kubectl(&line).await);
    }
    for worker in &workers.machines {
        print_logs(&worker.logs());
        print_logs(&worker.pod_logs());
    }
}

/// Reads the logs from the disk, because `kubectl logs` may be what failed.
fn print_logs(directory: &Path) {
    for path in std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
        match std::fs::read(&path) {
            Ok(log) => tail(&path.display().to_string(), &String::from_utf8_lossy(&log)),
            Err(_) => print_logs(&path),
        }
    }
}

fn tail(title: &str, text: &str) {
    let lines: Vec<_> = text.lines().collect();
    println!("--- {title}\n{}", lines[lines.len().saturating_sub(LINES)..].join("\n"));
}
