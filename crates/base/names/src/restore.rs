//! The names through which the steps of a restore hand over their results.

/// The init container that downloads the backup.
pub const CONTAINER: &str = "restore";

/// The directory on an etcd member's volume that holds the data to restore.
pub const DIRECTORY: &str = "restore";
/// The etcd snapshot in [`DIRECTORY`]. It is written last.
pub const SNAPSHOT: &str = "snapshot.db";
/// The database of a member that has data, relative to its volume.
pub const MEMBER_DATABASE: &str = "member-data/member/snap/db";

/// The key of the operator's age identity in its Secret.
pub const IDENTITY: &str = "identity";

/// In the restore ConfigMap: the description of the restore that the other entries belong to.
pub const REQUEST: &str = "request";
/// In the restore ConfigMap: the progress of the download, or why it waits.
pub const STATUS: &str = "status";
/// In the restore ConfigMap: `true` if [`STATUS`] is the error of the last attempt.
pub const HAS_FAILED: &str = "has-failed";
/// In the restore ConfigMap: the encrypted keys of the newest key bundle.
pub const NEWEST_KEYS: &str = "newest-keys.age";
/// In the restore ConfigMap: the encrypted keys of the key bundle at the restored point.
pub const TARGET_KEYS: &str = "target-keys.age";
/// In the restore ConfigMap: the highest admin kubeconfig number of any timeline, in decimal.
pub const ADMIN_KUBECONFIG: &str = "admin-kubeconfig";

/// In the restore ConfigMap: the encrypted keys of a later timeline. The oldest has the index 0.
pub fn later_keys(index: usize) -> String {
    format!("later-keys-{index}.age")
}
