//! Compares what a backup restores with what the source had.

use std::collections::BTreeMap;

use backup::store::{BaseName, Plan, Target};
use etcd_client::{Client, GetOptions};
use test_harness::{Backups, PlainEtcd};

/// The value of each key, and whether the key has a lease.
pub(crate) type State = BTreeMap<Vec<u8>, (Vec<u8>, bool)>;

/// Reads the keys with `prefix` at `revision`. 0 means now.
pub(crate) async fn read(client: &Client, prefix: &str, revision: i64) -> State {
    let options = GetOptions::new().with_prefix().with_revision(revision);
    let mut client = client.kv_client().max_decoding_message_size(1 << 30);
    let response = client.get(prefix, Some(options)).await.unwrap();
    response.kvs().iter().map(|it| (it.key().to_vec(), (it.value().to_vec(), it.lease() != 0))).collect()
}

/// Panics with the keys that differ.
pub(crate) fn assert_same(restored: &State, source: &State, what: &str) {
    let keys = restored.keys().chain(source.keys());
    let differing: Vec<_> = keys
        .filter(|key| restored.get(*key) != source.get(*key))
        .map(|key| String::from_utf8_lossy(key))
        .collect();
    assert!(differing.is_empty(), "{what}: these keys differ: {differing:?}");
}

/// Applies folded logs to bases that real etcd has opened.
pub(crate) struct Checker<'a> {
    backups: &'a Backups,
    bases: BTreeMap<BaseName, State>,
}

impl<'a> Checker<'a> {
    pub(crate) fn new(backups: &'a Backups) -> Self {
        Self { backups, bases: BTreeMap::new() }
    }

    /// Checks the test's keys and all objects of Kubernetes. Returns the restored revision.
    pub(crate) async fn check(&mut self, source: &Client, target: Target) -> i64 {
        let plan = self.backups.catalog().await.plan(None, target).unwrap();
        let (store, identity) =
            (self.backups.store().await, self.backups.data_identity(&plan.timeline).await);
        let revision = store.resolve(&plan, &identity).await.unwrap().point.revision;

        let (mut state, mut fold) = (self.base(&plan).await, store.fold(&plan, &identity));
        while let Some(changes) = fold.next().await.unwrap() {
            for change in changes {
                assert!(change.lease.is_none_or(|lease| lease.ttl > 0), "{change:?}");
                match change.value {
                    Some(value) => state.insert(change.key.into(), (value.into(), change.lease.is_some())),
                    None => state.remove(&change.key[..]),
                };
            }
        }

        let mut expected = read(source, "/", revision).await;
        // These leases last 15 s, so the etcd that opens a base can expire them on a busy machine.
        let is_stable = |key: &Vec<u8>, _: &mut _| {
            !key.starts_with(b"/registry/masterleases/") && !key.starts_with(b"/registry/peerserverleases/")
        };
        state.retain(is_stable);
        expected.retain(is_stable);
        state.retain(|key, _| key.starts_with(b"/"));

        assert_same(&state, &expected, &format!("{target} from the base at {}", plan.base.name.start));
        revision
    }

    async fn base(&mut self, plan: &Plan) -> State {
        if !self.bases.contains_key(&plan.base.name) {
            let identity = self.backups.data_identity(&plan.timeline).await;
            let mut reader = self.backups.store().await.read_base(&plan.timeline.id, &plan.base, &identity);
            let mut snapshot = Vec::new();
            while let Some(chunk) = reader.next().await.unwrap() {
                snapshot.extend_from_slice(&chunk);
            }
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("snapshot");
            base_fs::write_private(&path, &snapshot).unwrap();
            self.bases.insert(plan.base.name, read(&PlainEtcd::restore(&path).await.client, "/", 0).await);
        }
        self.bases[&plan.base.name].clone()
    }
}
