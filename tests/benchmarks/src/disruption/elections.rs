//! Counts etcd elections by the Raft term, which increases with each election and survives
//! restarts. The term is read before and after the load, with an API server's client certificate.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base_names::{Component, ports};
use base_process::{ChildExit, Spawn, capture};
use serde_json::Value;
use test_harness::NetworkNamespace;
use test_harness::{component, eventually};

use super::HEALTHY_TIMEOUT;
use super::side::Side;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the highest term that any member reports.
pub(crate) async fn term(side: &Side<'_>) -> u64 {
    eventually("the etcd members report their Raft term", HEALTHY_TIMEOUT, async || {
        query_term(side).await.map_err(|error| format!("{error:#}"))
    })
    .await
}

async fn query_term(side: &Side<'_>) -> Result<u64> {
    let members = side.plane.pods_of(Component::Etcd).await;
    let endpoints: Vec<String> = members
        .iter()
        .filter_map(|member| Some(format!("https://{}:{}", member.address.as_deref()?, ports::ETCD_CLIENT)))
        .collect();
    let servers = side.plane.pods_of(Component::KubeApiserver).await;
    let server = servers.iter().find_map(|pod| side.plane.upstream(pod)).context("no API server runs")?;
    let line = fs::read_to_string(format!("/proc/{server}/cmdline"))?;
    let spawn = Spawn::new(component("etcdctl"))
        .arguments(["endpoint", "status", "--write-out=json", "--command-timeout=10s"])
        // Not every certificate lists the Pod IP address.
        .arguments(["--insecure-skip-tls-verify".to_owned(), format!("--endpoints={}", endpoints.join(","))])
        .arguments([
            format!("--cert={}", file_of(server, &line, "--etcd-certfile=")?),
            format!("--key={}", file_of(server, &line, "--etcd-keyfile=")?),
        ])
        .allow_any_thread();
    let network = NetworkNamespace::enter(side.plane.cluster, 1);
    let captured = network.run(async move { capture(&spawn, TIMEOUT).await }).await?;
    ensure!(captured.exit == ChildExit::Exited(0), "{}", String::from_utf8_lossy(&captured.stderr));
    highest_term(&captured.stdout)
}

/// Returns the host path of the file that `flag` names in the command line of `process`.
fn file_of(process: u32, line: &str, flag: &str) -> Result<String> {
    let path = line.split('\0').find_map(|given| given.strip_prefix(flag));
    let path = path.with_context(|| format!("process {process} runs without {flag}"))?;
    Ok(format!("/proc/{process}/root{path}"))
}

fn highest_term(response: &[u8]) -> Result<u64> {
    let members: Vec<Value> =
        serde_json::from_slice(response).context("cannot parse the output of etcdctl")?;
    let terms = members.iter().map(|member| member["Status"]["raftTerm"].as_u64());
    terms.max().flatten().context("no member reported a term")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_the_highest_term_because_a_member_may_lag() {
        // Shortened output of etcdctl 3.7.3.
        let response = br#"[
            {"Endpoint":"https://10.0.0.1:2379","Status":{"header":{"raft_term":4},"version":"3.7.3","raftTerm":4}},
            {"Endpoint":"https://10.0.0.2:2379","Status":{"header":{"raft_term":4},"version":"3.7.3","raftTerm":5}}
        ]"#;
        assert_eq!(highest_term(response).unwrap(), 5);
        assert!(highest_term(b"[]").is_err() && highest_term(b"").is_err());
    }

    #[test]
    fn resolves_files_in_the_root_of_the_process() {
        let line = "kube-apiserver\0--etcd-certfile=/run/some/tls.crt\0--etcd-keyfile=/run/some/tls.key\0";
        assert_eq!(file_of(7, line, "--etcd-keyfile=").unwrap(), "/proc/7/root/run/some/tls.key");
        assert!(file_of(7, line, "--etcd-cafile=").is_err());
    }
}
