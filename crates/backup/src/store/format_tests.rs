//! Fixed samples of backup format 1, and the rejection of newer formats
//! (`docs/design/settings.md#compatibility`).
//!
//! Backups in this format exist, so never change a sample. Add one for a new format.

use pki_age::Identity;
use serde_json::Value;

use crate::store::{Change, Lease, SegmentBuilder, Store, StoreError, Target};

const TIMELINE: &str = "tenant.demo_1800000000000_0000000000000007_00000000000000ff";
const KEYS: &str = "keys/0000000000000000001-1800000001000-0a-6856c5a3a26b5a3f2ead70ca56870769d1fee88f9c457f4360812f2203565824.3.age";
const SNAPSHOT: &str = "bases/0000000000000000002-1800000002000.db.zst.age";
const MANIFEST: &str = "bases/0000000000000000002-1800000002000.json";
const SEGMENT: &str = "log/0000000000000000003-0000000000000000003-1800000003000-1800000003000.zst.age";
const CHECKPOINT: &str = "checkpoints/0000000000000000003-1800000009000";

const MANIFEST_1: &str = r#"{
  "format": 1,
  "revision": 2,
  "time": "2027-01-15T08:00:02Z",
  "etcdVersion": "3.7.3",
  "size": 36,
  "storedSize": 4,
  "sha256": "c38cbd92fce41312f3fbdce60510013b7f0d4004a03b45c8e762f98f1ed4006c",
  "notAfter": "2027-01-15T08:00:03Z",
  "currentAt": "2027-01-15T08:00:02Z",
  "keyBundle": "keys/0000000000000000001-1800000001000-0a-6856c5a3a26b5a3f2ead70ca56870769d1fee88f9c457f4360812f2203565824.3.age",
  "checksum": "dd13b624f11fff966d5ab4ec0fc72f5a2a117c719bb4f7fd360058f32ef95aa3"
}"#;
const MANIFEST_2: &str =
    r#"{"format": 2, "checksum": "0b0a51ca69f81b9b374767da7a28f0721a61251140339f82e3f9da3c55bb871b"}"#;
/// Revision 3 with its three times, a delete, a put, and a put with a lease.
const SEGMENT_2: &[u8] = b"PHLOG002\x00\0\0\0\0\0\0\x03\
    \0\0\x01\xa3\x18\x5c\x5b\xb8\0\0\x01\xa3\x18\x5c\x57\xd0\0\0\x01\xa3\x18\x5c\x5f\xa0\
    \0\0\0\x03\
    \0\0\0\x01x\0\
    \0\0\0\x01y\x01\0\0\0\x01v\
    \0\0\0\x01z\x02\0\0\0\x01w\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x3c";

fn identity() -> Identity {
    Identity::text_from_seed(&[1; 32]).parse().unwrap()
}

async fn store_with(manifest: &str, segment: &[u8]) -> Store {
    let compressed = zstd::encode_all(segment, 1).unwrap();
    let segment = pki_age::encrypt(&[identity().recipient().clone()], &compressed).unwrap();
    let store = Store::in_memory();
    for (path, content) in [
        (KEYS, b"0a".to_vec()),
        (SNAPSHOT, b"fake".to_vec()),
        (MANIFEST, manifest.into()),
        (SEGMENT, segment),
        (CHECKPOINT, Vec::new()),
    ] {
        store.put(TIMELINE, path, content.into()).await.unwrap();
    }
    store
}

#[tokio::test]
async fn format_1_is_stable() {
    let store = store_with(MANIFEST_1, SEGMENT_2).await;
    let plan = store.catalog().await.unwrap().plan(None, Target::Latest).unwrap();
    assert_eq!((plan.timeline.admin_kubeconfig(), plan.timeline.checkpoints.len()), (3, 1));
    let written: Value = serde_json::from_slice(&plan.base.manifest.to_json().unwrap()).unwrap();
    assert_eq!(written, MANIFEST_1.parse::<Value>().unwrap());

    let revision = store.read_segment(TIMELINE, plan.segments[0].name, &identity()).await.unwrap().remove(0);
    assert!(revision.not_before < revision.time && revision.time < revision.not_after);
    let changes = [
        Change { key: "x".into(), value: None, lease: None },
        Change { key: "y".into(), value: Some("v".into()), lease: None },
        Change { key: "z".into(), value: Some("w".into()), lease: Some(Lease { id: 7, ttl: 60 }) },
    ];
    assert_eq!(revision.changes, changes);
    let mut builder = SegmentBuilder::default();
    builder.push(&revision);
    let written = identity().decrypt(&builder.seal(&identity()).unwrap().unwrap().content).unwrap();
    assert_eq!(zstd::decode_all(&written[..]).unwrap(), SEGMENT_2);
}

/// Retention deletes damaged objects, and a restore skips them.
#[tokio::test]
async fn a_newer_format_is_an_error_and_not_damage() {
    let store = store_with(MANIFEST_2, SEGMENT_2).await;
    let info = store.timelines().await.unwrap().remove(0);
    let mut errors =
        vec![store.catalog().await.unwrap_err(), store.timeline(info.clone()).await.unwrap_err()];

    let store = store_with(MANIFEST_1, b"PHLOG003").await;
    errors.push(store.verify(&store.timeline(info).await.unwrap(), &identity()).await.unwrap_err());
    for error in errors {
        assert!(matches!(error, StoreError::Newer { .. }) && error.unreadable_path().is_none(), "{error}");
    }
}

#[tokio::test]
async fn a_flipped_bit_in_the_format_is_damage() {
    let store = store_with(&MANIFEST_1.replace("\"format\": 1", "\"format\": 3"), SEGMENT_2).await;
    assert_eq!(store.catalog().await.unwrap().timelines[0].damaged, [(MANIFEST.to_owned(), 2)]);
}
