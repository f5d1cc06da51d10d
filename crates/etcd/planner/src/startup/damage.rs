//! Decides whether etcd's error says that its data is damaged (`docs/design/etcd.md#quarantine`). No I/O.
//!
//! The texts are from etcd 3.7, bbolt 1.5 and raft. An unknown text is no evidence, so a changed
//! message leaves the data alone.

/// Errors about the content of the data directory.
const DAMAGE: &[&str] = &[
    // The write-ahead log and the Raft snapshots.
    "crc mismatch",
    "cannot parse invalid wire-format data",
    "proto: illegal",
    "proto: wrong wireType",
    "proto: Record: ",
    "unexpected block type",
    "max entry size limit exceeded",
    "unexpected EOF: in file",
    "failed to read WAL, cannot be repaired",
    "wal: conflicting metadata",
    "wal: file not found",
    "wal: file sequence numbers",
    "wal: slice bounds out of range",
    "wal: snapshot mismatch",
    "wal: snapshot not found",
    "snap: snapshot file doesn't exist",
    // Raft has lost entries that this member had acknowledged or applied.
    "Was the raft log corrupted",
    "is out of range [",
    // The database file.
    "of the backend is missing",
    "does not match with snapshot",
    "failed to open database: invalid database",
    "failed to open database: checksum error",
    "failed to open database: file size too small",
    "freepages: failed to get all reachable pages",
    "assertion failed: Page expected to be",
    "has unexpected type/flags",
    "invalid page type",
    "invalid freelist page",
    "above high water mark",
    "already freed",
    // bbolt follows the offsets in the mapped file without checking them.
    "fault in go.etcd.io/bbolt",
    "] in go.etcd.io/bbolt",
    // The keys in the database.
    "failed to unmarshal mvccpb.KeyValue",
    "with an unexpected smaller revision",
    "found data inconsistency with peers",
];

/// How etcd 3.7 fails on a log without a valid first record. Other functions start with this name.
const EMPTY_LOG: &str = "nil pointer dereference in go.etcd.io/etcd/server/v3/etcdserver.bootstrap";

/// Errors of the operating system. etcd wraps them in the same messages as damage, but a new copy
/// of the data would fail in the same way.
const ENVIRONMENT: &[&str] = &[
    "cannot allocate memory",
    "disk quota exceeded",
    "file already locked",
    "file too large",
    "input/output error",
    "no space left on device",
    "operation not permitted",
    "permission denied",
    "read-only file system",
    "stale file handle",
    "too many open files",
];

/// Whether `exit`, which describes an exit of etcd, is evidence of damaged data.
pub(super) fn shows_damage(exit: &str) -> bool {
    let contains_any = |texts: &[&str]| texts.iter().any(|text| exit.contains(text));
    (contains_any(DAMAGE) || exit.ends_with(EMPTY_LOG)) && !contains_any(ENVIRONMENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_reasons_for_an_exit_are_no_evidence() {
        for exit in [
            "",
            "exit code 0",
            "signal 9",
            "stopped by the supervisor, signal 9",
            "discovery failed: listen tcp 127.0.0.1:2381: bind: address already in use",
            "flag provided but not defined: -a",
            "discovery failed: tls: private key does not match public key",
            "failed to open database: open member/snap/db: permission denied",
            "failed to open database: version mismatch",
            "failed to open WAL: fileutil: file already locked",
            "failed to read WAL, cannot be repaired: read 0.wal: input/output error",
            "failed to save Raft hard state and entries: no space left on device",
            "invalid downgrade; server version is lower than determined cluster version",
            "fatal error: runtime: out of memory",
            "panic: runtime error: index out of range [1] in go.etcd.io/etcd/server/v3/embed.StartEtcd",
        ] {
            assert!(!shows_damage(exit), "{exit}");
        }
    }
}
