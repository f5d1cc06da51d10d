//! The connection limit that all proxies of a process share. It reserves file descriptors for the
//! rest of the process.

use std::sync::{Arc, LazyLock};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// The upper limit on connections. Each uses up to two file descriptors and 64 KiB of buffers.
///
/// kube-apiserver opens one connection to its etcd proxy per version of each resource, including custom
/// resources (k8s.io/apiserver `pkg/storage/storagebackend/factory/etcd3.go`). Clusters that model
/// cloud services as custom resources have thousands.
const MAX_CONNECTIONS: u64 = 16_384;
/// The file descriptors reserved for other uses. `pilothouse up` runs up to 27 instances. Each
/// needs a pidfd, up to two probe connections and, while it starts, two files.
const RESERVE: u64 = 160;
/// The usual soft limit, assumed if getrlimit fails.
const DEFAULT_LIMIT: u64 = 1024;
/// What an operator can do when the connections are used up.
pub const REMEDY: &str = "Raise the file descriptor limit (ulimit -Hn) to allow up to 16384 connections";

/// Returns the process-wide semaphore with one permit per connection.
pub fn permits() -> Arc<Semaphore> {
    static PERMITS: LazyLock<Arc<Semaphore>> =
        LazyLock::new(|| Arc::new(Semaphore::new(connections(raised_limit()))));
    Arc::clone(&PERMITS)
}

/// Returns a new semaphore for a port to which anyone can connect. It has half of the process's
/// permits, which leaves file descriptors for an API server's own connections to etcd.
pub fn public_permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(permits().available_permits().div_ceil(2)))
}

/// Raises the soft file descriptor limit to the hard limit and returns it.
///
/// Children inherit the limit safely: supervisors do not use select(2), and Go programs raise the
/// limit themselves at startup.
fn raised_limit() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return DEFAULT_LIMIT };
    match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(error) => {
            tracing::debug!(%error, "cannot raise the file descriptor limit");
            soft
        }
    }
}

/// Returns the connection limit for a file descriptor limit.
fn connections(descriptors: u64) -> usize {
    let reserve = RESERVE.min(descriptors / 2);
    let connections = ((descriptors - reserve) / 2).clamp(1, MAX_CONNECTIONS);
    usize::try_from(connections).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_reserves_file_descriptors() {
        assert_eq!([64, 256, 1024, 4256, 1 << 20].map(connections), [16, 64, 432, 2048, 16_384]);
        assert_eq!([0, 1, 2].map(connections), [1, 1, 1]);
    }
}
