//! How many connections all fronts of this process may hold, so that it never lacks the descriptors for anything else.
//! Refuses to count what is open: a reserve is kept instead.

use std::sync::{Arc, LazyLock};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// Open connections at most: two file descriptors each, and 16 KiB of buffers. kube-apiserver has one to etcd for each version of
/// each resource, custom ones as well (k8s.io/apiserver `pkg/storage/storagebackend/factory/etcd3.go`), and whoever brings clouds
/// as custom resources has thousands of these.
const MOST_CONNECTIONS: u64 = 16_384;
/// What a process with a front needs beside it: `pilothouse up` with the most instances there can be has 27 of them, each with
/// a descriptor of its process, up to two connections for its probes and, while it starts, two ends of files.
const RESERVE: u64 = 160;
/// The usual soft limit, if the kernel does not tell ours.
const USUAL: u64 = 1024;

/// The places for connections, of all fronts together.
pub(crate) fn places() -> Arc<Semaphore> {
    static PLACES: LazyLock<Arc<Semaphore>> =
        LazyLock::new(|| Arc::new(Semaphore::new(connections(raised_limit()))));
    Arc::clone(&PLACES)
}

/// The limit of this process, raised as far as it may be. Children inherit it, which harms none of ours: supervisors do not
/// use select(2), and upstream's programs, as all of Go, do the same when they start.
fn raised_limit() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return USUAL };
    match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(error) => {
            tracing::debug!(%error, "front: limit of descriptors not raised");
            soft
        }
    }
}

/// Connections for so many descriptors.
fn connections(descriptors: u64) -> usize {
    let reserve = RESERVE.min(descriptors / 2);
    let connections = ((descriptors - reserve) / 2).clamp(1, MOST_CONNECTIONS);
    usize::try_from(connections).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_left_for_everything_else() {
        assert_eq!([64, 256, 1024, 4256, 1 << 20].map(connections), [16, 64, 432, 2048, 16_384]);
        assert_eq!([0, 1, 2].map(connections), [1, 1, 1]);
    }
}
