//! Decides whether the defragmentation of a member can finish (`docs/design/etcd.md#memory`). No I/O.

const MIB: u64 = 1024 * 1024;
/// Disk space needed in addition to the new file. etcd crashes if it cannot allocate the next
/// segment of its write-ahead log (64 MB).
const DISK_RESERVE: u64 = 100 * MIB;
/// The memory of the supervisor, and of etcd outside its heap.
const MEMORY_RESERVE: u64 = 32 * MIB;
/// A memory limit of this many times the data in use counts as ample. That is about twice the
/// highest ratio of peak memory to data that was measured.
const AMPLE_MEMORY_FACTOR: u64 = 8;

/// What only a member's own supervisor can observe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemberCapacity {
    /// Free space on the volume.
    pub disk_free_bytes: u64,
    /// The size of etcd's heap, including garbage that is not collected yet.
    pub heap_bytes: u64,
    /// The memory limit of the container, if it has one.
    pub memory_limit_bytes: Option<u64>,
    /// Whether a client is reading a snapshot.
    pub sends_snapshot: bool,
    /// Whether an [`Interruption`] forbids another attempt.
    pub was_interrupted: bool,
}

/// The circumstances under which etcd died during a defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interruption {
    /// The part of the database that was in use.
    pub used_bytes: u64,
    /// The memory limit of the container, if it had one.
    pub memory_limit_bytes: Option<u64>,
}

impl Interruption {
    /// Whether another attempt has a better chance, because of more memory or a quarter less data.
    ///
    /// A database that was small for its limit is always retried. Something else killed that etcd, such
    /// as a reboot, and without a defragmentation it would eventually reach its quota.
    pub fn allows_retry(self, used_bytes: u64, memory_limit_bytes: Option<u64>) -> bool {
        // No limit counts as the highest limit.
        let has_more_memory =
            memory_limit_bytes.unwrap_or(u64::MAX) > self.memory_limit_bytes.unwrap_or(u64::MAX);
        let has_less_data = used_bytes <= self.used_bytes / 4 * 3;
        let had_ample_memory =
            self.memory_limit_bytes.is_some_and(|limit| limit / AMPLE_MEMORY_FACTOR >= self.used_bytes);
        has_more_memory || has_less_data || had_ample_memory
    }
}

/// Why a member must not be defragmented now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    NoReport,
    /// The member needs this many bytes of free disk space.
    Disk(u64),
    /// The member needs a memory limit of this many bytes.
    Memory(u64),
    Interrupted,
    /// etcd would block all requests until the client has read the whole snapshot.
    Snapshot,
}

impl Obstacle {
    /// Returns the first obstacle. A snapshot is returned only if there is no other.
    pub(super) fn find(capacity: Option<MemberCapacity>, used_bytes: u64) -> Option<Self> {
        let Some(capacity) = capacity else { return Some(Self::NoReport) };
        let disk = used_bytes.saturating_add(DISK_RESERVE);
        let memory = needed_memory(capacity.heap_bytes, used_bytes);

        if capacity.disk_free_bytes < disk {
            Some(Self::Disk(disk))
        } else if capacity.memory_limit_bytes.is_some_and(|limit| limit < memory) {
            Some(Self::Memory(memory))
        } else if capacity.was_interrupted {
            Some(Self::Interrupted)
        } else {
            capacity.sends_snapshot.then_some(Self::Snapshot)
        }
    }

    pub(super) fn needs_operator(self) -> bool {
        !matches!(self, Self::NoReport | Self::Snapshot)
    }

    /// The status line for the member `name`.
    pub(super) fn status(self, name: &str) -> String {
        // Round up, so that the status does not change with every write.
        let mebibytes = |bytes: u64| bytes.div_ceil(100 * MIB) * 100;

        match self {
            Self::NoReport => format!(
                "next: {name}, waiting for its supervisor to report free disk space and memory at its \
                 `health` address"
            ),
            Self::Disk(bytes) => format!(
                "cannot defragment {name}: it needs {} MiB of free disk space. Expand its volume",
                mebibytes(bytes)
            ),
            Self::Memory(bytes) => format!(
                "cannot defragment {name}: it needs up to {} MiB of memory. Delete objects or raise \
                 etcd.resources.limits.memory",
                mebibytes(bytes)
            ),
            Self::Interrupted => format!(
                "cannot defragment {name}: etcd died during the last attempt. Delete a quarter of the data \
                 or raise etcd.resources.limits.memory. If memory was not the cause, run `etcdctl defrag` \
                 on that member"
            ),
            Self::Snapshot => format!("next: {name}, waiting for it to finish sending a snapshot"),
        }
    }
}

/// The memory limit under which a defragmentation is safe.
///
/// etcd copies 10,000 keys per transaction (`defragdb`), which can be all the data. bbolt holds a
/// transaction in the heap twice: it copies the values when the new file grows (`node.dereference`),
/// and builds the pages from those copies. The sum must fit into GOMEMLIMIT, which is 90% of the limit.
fn needed_memory(heap_bytes: u64, used_bytes: u64) -> u64 {
    let peak = heap_bytes.saturating_add(used_bytes.saturating_mul(2));
    // Adding a ninth gives the limit of which `peak` is 90%.
    peak.saturating_add(peak / 9 + MEMORY_RESERVE)
}
