//! Fills etcd to a realistic size, and reads the memory use of processes.

use etcd_client::{Client, Txn, TxnOp};

use crate::eventually;

/// etcd's limits are 128 operations and 1.5 MiB per request.
const MAX_OPERATIONS: usize = 128;
const MAX_REQUEST_BYTES: usize = 512 * 1024;

/// Writes `count` keys and values. Failed writes are repeated, because such a load causes elections.
pub async fn fill_etcd(client: &mut Client, count: usize, entry: impl Fn(usize) -> (String, Vec<u8>)) {
    let per_request = (MAX_REQUEST_BYTES / entry(0).1.len()).clamp(1, MAX_OPERATIONS);
    for first in (0..count).step_by(per_request) {
        eventually("etcd accepts a write", std::time::Duration::from_secs(120), async || {
            let entries = (first..count.min(first + per_request)).map(&entry);
            let puts: Vec<TxnOp> = entries.map(|(key, value)| TxnOp::put(key, value, None)).collect();
            client.txn(Txn::new().and_then(puts)).await.map(drop)
        })
        .await;
    }
}

/// A memory field of `/proc/PID/status` in MiB, such as `RssAnon`, `RssFile` or the peak `VmHWM`.
#[must_use]
pub fn memory_mib(pid: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process is running");
    let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    line.expect("the field exists").trim_end_matches("kB").trim().parse::<u64>().expect("a number") / 1024
}
