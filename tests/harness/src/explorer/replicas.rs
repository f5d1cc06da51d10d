//! Checks that all etcd members have the same cluster ID and the same key hash at one revision.

use std::path::Path;
use std::time::Duration;

use base_process::{ChildExit, capture};
use serde::Deserialize;

use crate::explorer::members::etcdctl;

const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Deserialize)]
struct Answer {
    #[serde(rename = "Endpoint")]
    endpoint: String,
    #[serde(rename = "HashKV")]
    result: HashKv,
}

#[derive(Debug, Deserialize)]
struct HashKv {
    header: Header,
    hash: u64,
    #[serde(default)]
    compact_revision: i64,
}

#[derive(Debug, Deserialize)]
struct Header {
    cluster_id: u64,
    revision: i64,
}

/// Every endpoint must respond. The error describes the differences.
pub(crate) async fn agree(state: &Path, endpoints: &[String]) -> Result<(), String> {
    let now = hashes(state, endpoints, None).await?;
    let revision =
        now.iter().map(|answer| answer.result.header.revision).min().ok_or("no member responded")?;
    let then = hashes(state, endpoints, Some(revision)).await?;
    if then.len() != endpoints.len() {
        return Err(format!("{} of {} members answered", then.len(), endpoints.len()));
    }
    let same = |of: fn(&Answer) -> u64| then.iter().all(|answer| of(answer) == of(&then[0]));
    let comparable =
        then.iter().all(|answer| answer.result.compact_revision == then[0].result.compact_revision);
    if same(|answer| answer.result.header.cluster_id) && comparable && same(|answer| answer.result.hash) {
        return Ok(());
    }
    let reported: Vec<String> = then
        .iter()
        .map(|Answer { endpoint, result }| {
            let HashKv { header, hash, compact_revision } = result;
            format!("{endpoint}: cluster {:x}, {hash:x} since {compact_revision}", header.cluster_id)
        })
        .collect();
    Err(format!("at revision {revision}: {}", reported.join("; ")))
}

async fn hashes(state: &Path, endpoints: &[String], revision: Option<i64>) -> Result<Vec<Answer>, String> {
    let mut spawn = etcdctl(state, "etcd-0", &endpoints.join(",")).arguments([
        "endpoint",
        "hashkv",
        "--write-out=json",
        "--command-timeout=10s",
    ]);
    if let Some(revision) = revision {
        spawn = spawn.arguments([format!("--rev={revision}")]);
    }
    let captured = capture(&spawn, TIMEOUT).await.map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if captured.exit != ChildExit::Exited(0) {
        return Err(text(&captured.stderr));
    }
    serde_json::from_slice(&captured.stdout).map_err(|error| format!("{error}: {}", text(&captured.stdout)))
}
