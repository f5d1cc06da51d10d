//! Fixed samples of key format 1, with fakes in place of the keys
//! (`docs/design/settings.md#compatibility`).
//!
//! Keys in this format exist, so never change a sample. Add one for a new format.

/// Lists the cluster CA both as a Secret and as files.
pub(crate) const MANIFEST_1: &str = r#"{
  "formatVersion": 1,
  "dataIdentity": "fake identity",
  "created": "2026-12-01T12:00:00Z",
  "sha256": {
    "cluster": "58e7b0d8bb0c68ccc6e7be343e50bc8fefcaf46bb4be08b0bd357b5b67cd3b6c",
    "cluster.crt": "871e651f0d9d7aa703dd7069d11a378d4f847810e8be7730a8f93aea915bf8b8",
    "cluster.key": "d3102bf448b9910782f75e6c7992eb24acb7a72fcd23c5939d48b88462725628",
    "encryption.json": "1264fe7de447eb71eef833781f207bf1e3da4fd68ecdfbe5d20aa86a2ff8f3fb"
  },
  "origin": "import",
  "adminKubeconfig": 3
}"#;

/// The initial encryption keys.
pub(crate) const INITIAL_1: &str = r#"{"generation": 1, "files": {"keys.json": "fake keys"}}"#;

/// The etcd CA during a rotation. Its checksum depends on the order and layout of the fields.
pub(crate) const ROTATED_1: &str = r#"{
  "generation": 2,
  "files": {
    "bundle.crt": "fake bundle",
    "tls.crt": "fake certificate",
    "tls.key": "fake key"
  },
  "rotation": {
    "key": 1,
    "stage": "introduced",
    "since": "2026-12-02T12:00:00Z",
    "checkpoint": {
      "seconds": 60,
      "at": "2026-12-02T12:01:00Z"
    },
    "nextSigningKey": "fake next key"
  },
  "checksum": "757405751ce0a0da6c84facfeffd0674c531ab9d5a253618c2c352e599712de0"
}"#;

/// A manifest or key bundle from the future.
pub(crate) const NEWER: &str = r#"{"formatVersion": 2}"#;
