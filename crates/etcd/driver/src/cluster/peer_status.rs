//! The document through which etcd supervisors coordinate: the `peer` field of `/statusz`.
//!
//! Supervisors of different releases read each other's documents during a rolling upgrade. Readers
//! ignore unknown fields and use defaults for missing ones, so a field can be added or removed
//! without a new version. Increase [`VERSION`] only if the type or meaning of a field changes.

use std::cell::Cell;
use std::time::Duration;

use base_status::{Problem, Reason, StatusDocument, StatusRegistry};
use etcd_planner::{MemberCapacity, MemberId, Successor};
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;

/// The facts that a supervisor reports to its peers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts in a fixed format")]
pub(crate) struct PeerStatus {
    /// Whether the volume holds a write-ahead log or foreign data. `None` until the supervisor has read it.
    pub(crate) has_data: Option<bool>,
    /// Free space on the volume.
    pub(crate) disk_free_bytes: Option<u64>,
    /// How long the volume takes to flush a write.
    pub(crate) flush_milliseconds: Option<u64>,
    /// Whether the disk is slow or hung.
    pub(crate) disk_slow: bool,
    /// Whether the member has recently given up the leadership because of its disk.
    pub(crate) in_cooldown: bool,
    /// The size of etcd's heap. It and the next two fields are current only before a defragmentation.
    pub(crate) heap_bytes: Option<u64>,
    /// The memory limit of the container.
    pub(crate) memory_limit_bytes: Option<u64>,
    /// Whether a client is reading a snapshot.
    pub(crate) sends_snapshot: bool,
    /// Whether etcd died during a defragmentation, and another attempt has no better chance.
    pub(crate) defragmentation_interrupted: bool,
    /// Data received from the leader so far. `None` once the member has served.
    pub(crate) received_bytes: Option<u64>,
    /// Whether etcd is defragmenting, no matter who requested it.
    pub(crate) defragmenting: bool,
    /// Whether etcd keeps running although its data directory was deleted.
    pub(crate) data_deleted: bool,
    /// Whether etcd crashed while leaving the cluster and the supervisor starts it again.
    pub(crate) restarting_to_leave: bool,
    /// When an etcd of this supervisor last crashed or was killed as hung, in seconds since the Unix epoch.
    pub(crate) last_crash: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct Versioned {
    version: u32,
    #[serde(flatten)]
    status: PeerStatus,
}

impl PeerStatus {
    /// Returns `None` until the supervisor has measured both the disk and the memory.
    pub(crate) fn capacity(&self) -> Option<MemberCapacity> {
        Some(MemberCapacity {
            disk_free_bytes: self.disk_free_bytes?,
            heap_bytes: self.heap_bytes?,
            memory_limit_bytes: self.memory_limit_bytes,
            sends_snapshot: self.sends_snapshot,
            was_interrupted: self.defragmentation_interrupted,
        })
    }

    /// Whether this member's defragmentation can slow down a disk that it shares. A copy on a slow or hung
    /// disk may never end, so it must not hide the faults of other members.
    pub(crate) fn excuses_slow_flushes(&self) -> bool {
        self.defragmenting && !self.disk_slow
    }

    /// Describes this member, whose ID is `id`, as a candidate for the leadership.
    pub(crate) fn successor(&self, id: MemberId) -> Successor {
        let flush_time = self.flush_milliseconds.map(Duration::from_millis);
        Successor {
            id,
            flush_time,
            // A member whose data was deleted is about to be replaced, so it ranks like a slow one.
            disk_slow: self.disk_slow || self.data_deleted,
            in_cooldown: self.in_cooldown,
        }
    }

    /// Extracts the peer status from a supervisor's `/statusz`.
    ///
    /// For a document of another version, or one that does not parse, each field gets the value
    /// that makes the reader wait:
    /// - The peer may have data, so no cluster is bootstrapped.
    /// - Its data directory may be deleted, so it may have to be replaced first.
    /// - It may be restarting, so it is not removed as a dead member.
    /// - Unless it is ready, it may be defragmenting, so no other member is defragmented.
    pub(crate) fn from_document(document: &StatusDocument) -> Self {
        // The supervisor has not published anything yet.
        let Some(value) = &document.peer else { return Self::default() };
        match Versioned::deserialize(value) {
            Ok(Versioned { version: VERSION, status }) => status,
            _ => Self {
                defragmenting: !document.ready,
                data_deleted: true,
                restarting_to_leave: true,
                ..Self::default()
            },
        }
    }
}

/// Publishes this supervisor's [`PeerStatus`].
#[derive(Debug)]
pub(crate) struct PeerStatusPublisher {
    registry: StatusRegistry,
    current: Cell<PeerStatus>,
}

impl PeerStatusPublisher {
    pub(crate) fn new(registry: StatusRegistry) -> Self {
        Self { registry, current: Cell::default() }
    }

    pub(crate) fn current(&self) -> PeerStatus {
        self.current.get()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut PeerStatus)) {
        let mut status = self.current.get();
        change(&mut status);
        self.current.set(status);
        self.registry.peer(serde_json::json!(Versioned { version: VERSION, status }));

        // Copies for `pilothouse status`. No supervisor reads them.
        let bytes = |bytes: Option<u64>| bytes.map_or_default(|bytes| bytes.to_string());
        self.registry.detail("diskFreeBytes", &bytes(status.disk_free_bytes));
        self.registry.detail("receivedBytes", &bytes(status.received_bytes));
        self.registry.problem("dataDirectory", status.data_deleted.then(data_deleted));
    }
}

fn data_deleted() -> Problem {
    Problem::new(
        Reason::EtcdDataDeleted,
        "the data directory was deleted while etcd runs; the member is replaced once the others have a \
         quorum without it",
        "if the other members are ready, no action is needed; if no other member has the data, \
         run `pilothouse restore --identity FILE --discard-data`; without a \
         continuous backup, save the data with `etcd-supervisor snapshot` before etcd exits",
    )
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use serde_json::{Value, json};

    use super::*;

    fn registry() -> StatusRegistry {
        StatusRegistry::new("etcd-0", Component::Etcd, "1")
    }

    fn read(peer: Value, ready: bool) -> PeerStatus {
        PeerStatus::from_document(&StatusDocument { peer: Some(peer), ready, ..registry().document() })
    }

    /// Other releases depend on these names and types.
    #[test]
    fn version_1_has_a_fixed_format() {
        let status = PeerStatus {
            has_data: Some(true),
            disk_free_bytes: Some(u64::MAX),
            flush_milliseconds: Some(350),
            disk_slow: true,
            in_cooldown: true,
            heap_bytes: Some(8),
            memory_limit_bytes: Some(9),
            sends_snapshot: true,
            defragmentation_interrupted: false,
            received_bytes: Some(7),
            defragmenting: true,
            data_deleted: false,
            restarting_to_leave: true,
            last_crash: Some(10),
        };

        let registry = registry();
        PeerStatusPublisher::new(registry.clone()).update(|published| *published = status);
        let sent = serde_json::to_string(&registry.document()).unwrap();
        let received: StatusDocument = serde_json::from_str(&sent).unwrap();

        let expected = json!({
            "version": 1, "hasData": true, "diskFreeBytes": u64::MAX, "receivedBytes": 7,
            "defragmenting": true, "dataDeleted": false, "restartingToLeave": true,
            "heapBytes": 8, "memoryLimitBytes": 9, "sendsSnapshot": true, "defragmentationInterrupted": false,
            "flushMilliseconds": 350, "diskSlow": true, "inCooldown": true, "lastCrash": 10,
        });
        assert_eq!(received.peer, Some(expected));
        assert_eq!(PeerStatus::from_document(&received), status);
    }

    #[test]
    fn unknown_fields_are_ignored_and_missing_fields_have_defaults() {
        let status = read(json!({"version": 1, "hasData": false, "addedLater": [1]}), true);
        assert_eq!(status, PeerStatus { has_data: Some(false), ..PeerStatus::default() });
        assert_eq!(PeerStatus::from_document(&registry().document()), PeerStatus::default());
    }

    #[test]
    fn unreadable_documents_make_the_reader_wait() {
        for peer in [
            json!({"version": 2, "hasData": false, "diskFreeBytes": 1}),
            json!({"hasData": false}),
            json!({"version": 1, "hasData": "no"}),
            json!("text"),
        ] {
            let cautious =
                PeerStatus { data_deleted: true, restarting_to_leave: true, ..PeerStatus::default() };
            assert_eq!(read(peer.clone(), true), cautious, "{peer}");
            assert_eq!(read(peer.clone(), false), PeerStatus { defragmenting: true, ..cautious }, "{peer}");
        }
    }
}
