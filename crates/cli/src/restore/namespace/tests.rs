//! The restore of a namespace against a fake etcd, which is a map with revisions.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_api::Entry;
use etcd_planner::stored::{KeySpace, NodePorts};
use proptest::prelude::*;
use serde_json::{Value, json};
use supervisor_flags::EncryptionKey;
use supervisor_runtime::config::{Config, Document};
use supervisor_runtime::records::{ApiServerSettings, KmsSettings};

use super::object::{Fate, Obstacle};
use super::plan::{Plan, PlanError};
use super::report;
use super::survey::Survey;
use crate::restore::encryption::Encryption;
use crate::stored_object::{Keyring, NONCE_BYTES};

const NAMESPACE: &str = "namespaces/shop";
const DEFINITION: &str = "apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";
const WIDGET: &str = "example.com/widgets/shop/blue";
const CLAIM: &str = "persistentvolumeclaims/shop/data";
const VOLUME: &str = "persistentvolumes/disk";
const SERVICE: &str = "services/specs/shop/web";

#[derive(Clone, Debug, Default, PartialEq)]
struct FakeEtcd {
    entries: BTreeMap<Vec<u8>, Entry>,
    revision: i64,
}

fn key(path: &str) -> Vec<u8> {
    KeySpace::default().key(path).into()
}

impl FakeEtcd {
    fn of(objects: impl IntoIterator<Item = (&'static str, Value)>) -> Self {
        let mut etcd = Self::default();
        for (path, object) in objects {
            etcd.put(path, object.to_string());
        }
        etcd
    }

    fn put(&mut self, path: &str, value: impl Into<Vec<u8>>) {
        self.revision += 1;
        self.entries
            .insert(key(path), Entry { key: key(path), value: Some(value.into()), revision: self.revision });
    }

    fn get(&self, key: &[u8]) -> Entry {
        self.entries.get(key).cloned().unwrap_or_else(|| Entry::missing(key))
    }

    fn has(&self, path: &str) -> bool {
        self.entries.contains_key(&key(path))
    }

    fn scan(&self, namespace: Option<&str>) -> impl Iterator<Item = &Entry> {
        let keys = KeySpace::default();
        self.entries.values().filter(move |entry| keys.skip_to_namespace(&entry.key, namespace).is_none())
    }

    /// Applies the next transaction of `plan`. Returns its keys, unless there is none or it is outdated.
    fn apply_next(
        &mut self,
        plan: &mut Plan,
        backup: &Self,
        encryption: &Encryption,
    ) -> Option<Vec<Vec<u8>>> {
        let values = plan.next_keys()?.iter().map(|key| backup.get(key)).collect();
        let transaction = plan.next_transaction(values, encryption, || [1; NONCE_BYTES]).unwrap();
        assert!(transaction.len() <= 128, "etcd's --max-txn-ops");
        if transaction.iter().any(|entry| self.get(&entry.key).revision != entry.revision) {
            return None;
        }

        self.revision += 1;
        let mut written = Vec::new();
        for entry in transaction.into_iter().filter(|entry| entry.value.is_some()) {
            written.push(entry.key.clone());
            self.entries.insert(entry.key.clone(), Entry { revision: self.revision, ..entry });
        }
        plan.advance(self.revision);
        Some(written)
    }

    fn restore(&mut self, backup: &Self, encryption: &Encryption) {
        let mut plan = plan_with(backup, self, encryption).unwrap();
        while self.apply_next(&mut plan, backup, encryption).is_some() {}
        assert!(!plan.has_writes());
    }
}

fn no_keys() -> Encryption {
    Encryption::new(&[], &[], None, None, &[])
}

fn plan_with(backup: &FakeEtcd, cluster: &FakeEtcd, encryption: &Encryption) -> Result<Plan, PlanError> {
    let mut survey =
        Survey::new(encryption, "shop", &backup.get(&key(NAMESPACE)), &cluster.get(&key(NAMESPACE)))?;
    backup.scan(Some("shop")).for_each(|entry| survey.add_restored(entry));
    cluster.scan(Some("shop")).for_each(|entry| survey.add_current(entry));
    if survey.has_unknown_owners() {
        cluster.scan(None).for_each(|entry| survey.add_current(entry));
    }
    for key in survey.definitions_of_opaque_objects() {
        survey.add_restored_definition(&backup.get(&key));
    }
    for key in survey.dependencies() {
        survey.add_dependency(&cluster.get(&key));
    }
    survey.finish()
}

fn fate_of(plan: &Plan, path: &str) -> Fate {
    plan.objects.iter().find(|object| object.key == key(path)).unwrap().fate.clone()
}

fn object(uid: &str) -> Value {
    json!({"metadata": {"uid": uid}})
}

fn owned(uid: &str, owner: &str) -> Value {
    let reference = json!({"kind": "Owner", "name": owner, "uid": owner, "controller": true});
    json!({"metadata": {"uid": uid, "ownerReferences": [reference]}})
}

fn definition(versions: &[&str]) -> Value {
    json!({"spec": {"scope": "Namespaced"}, "status": {"storedVersions": versions}})
}

fn volume(claim: &str, policy: &str) -> Value {
    json!({"spec": {"claimRef": {"uid": claim}, "persistentVolumeReclaimPolicy": policy}})
}

/// The cluster after the deletion of the namespace.
fn cluster() -> FakeEtcd {
    FakeEtcd::of([
        (DEFINITION, definition(&["v1"])),
        (VOLUME, volume("claim", "Retain")),
        (NodePorts::PATH, json!({"range": "30000-32767"})),
        ("configmaps/shop-2/other", object("neighbor")),
    ])
}

fn backup() -> FakeEtcd {
    FakeEtcd::of([
        (NAMESPACE, object("shop")),
        (DEFINITION, definition(&["v1"])),
        (WIDGET, json!({"apiVersion": "example.com/v1", "metadata": {"uid": "widget"}})),
        (CLAIM, json!({"metadata": {"uid": "claim"}, "spec": {"volumeName": "disk"}})),
        (SERVICE, json!({"spec": {"clusterIPs": ["10.96.0.7"], "ports": [{"nodePort": 30_009}]}})),
        ("ipaddresses/10.96.0.7", object("address")),
        ("configmaps/shop-2/deleted", object("deleted")),
        ("configmaps/shop/settings", object("settings")),
        ("configmaps/shop/kube-root-ca.crt", object("ca")),
        ("deployments/shop/web", object("web")),
        ("replicasets/shop/web-1", owned("web-1", "web")),
        ("pods/shop/web-1-a", owned("web-1-a", "web-1")),
        ("pods/shop/alone", object("alone")),
        ("resourceclaims/shop/of-a-pod", owned("gpu", "web-1-a")),
        ("events/shop/started", object("event")),
        ("rolebindings/shop/pilothouse:client:revoked", object("binding")),
    ])
}

#[test]
fn the_preview_shows_what_is_created_kept_skipped_and_lost() {
    let mut cluster = cluster();
    cluster.put(NAMESPACE, object("shop").to_string());
    cluster.put("configmaps/shop/settings", object("another").to_string());
    cluster.put("ipaddresses/10.96.0.7", "{}");

    let expected = [
        "CREATE  KEEP  SKIP  CANNOT  RESOURCE",
        "     0     1     1       0  configmaps",
        "     1     0     0       0  deployments",
        "     0     0     1       0  events",
        "     0     1     0       0  namespaces",
        "     1     0     0       0  persistentvolumeclaims",
        "     1     0     1       0  pods",
        "     1     0     0       0  replicasets",
        "     0     0     1       0  resourceclaims",
        "     0     0     1       0  rolebindings",
        "     0     0     0       1  services",
        "     1     0     0       0  widgets.example.com",
        "",
        "Controllers and nodes make the skipped objects again, unless they were being deleted.",
        "",
        "These objects differ from the backup, and stay as they are:",
        "  configmaps/settings",
        "",
        "These objects cannot come back:",
        "  services/web: the cluster IP 10.96.0.7 is in use again; delete the Service that has it, or create this one with another\n",
    ];
    let plan = plan_with(&backup(), &cluster, &no_keys()).unwrap();
    assert_eq!(report::preview(&plan), expected.join("\n"));
    assert_eq!(plan.lost(), 1);
}

#[test]
fn a_service_gets_its_address_and_its_port_and_no_other_namespace_changes() {
    let mut cluster = cluster();
    cluster.restore(&backup(), &no_keys());

    let ports = NodePorts::decode(&cluster.get(&key(NodePorts::PATH)).value.unwrap()).unwrap();
    assert!(cluster.has(SERVICE) && cluster.has("ipaddresses/10.96.0.7") && ports.contains(30_009));
    assert!(!cluster.has("configmaps/shop-2/deleted"));
    assert!(!plan_with(&backup(), &cluster, &no_keys()).unwrap().has_writes());
}

#[test]
fn each_change_of_a_dependency_blocks_its_object_and_outdates_an_earlier_plan() {
    let terminating =
        json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}, "spec": {"scope": "Namespaced"}});
    let widgets = || "widgets.example.com".to_owned();
    for (path, value, blocked, obstacle) in [
        ("ipaddresses/10.96.0.7", json!({}), SERVICE, Obstacle::AddressInUse("10.96.0.7".into())),
        (
            NodePorts::PATH,
            json!({"range": "30000-32767", "data": "AgA="}),
            SERVICE,
            Obstacle::PortInUse(30_009),
        ),
        (VOLUME, volume("another", "Retain"), CLAIM, Obstacle::VolumeTaken("disk".into())),
        (VOLUME, volume("claim", "Delete"), CLAIM, Obstacle::VolumeReclaimed("disk".into())),
        (VOLUME, terminating.clone(), CLAIM, Obstacle::VolumeGone("disk".into())),
        (DEFINITION, terminating.clone(), WIDGET, Obstacle::DefinitionGone(widgets())),
        (
            DEFINITION,
            definition(&["v2"]),
            WIDGET,
            Obstacle::VersionGone { name: widgets(), version: "v1".into() },
        ),
    ] {
        let mut cluster = cluster();
        let mut earlier = plan_with(&backup(), &cluster, &no_keys()).unwrap();
        cluster.put(path, value.to_string());

        assert_eq!(cluster.apply_next(&mut earlier, &backup(), &no_keys()), None, "{obstacle}");
        let plan = plan_with(&backup(), &cluster, &no_keys()).unwrap();
        assert_eq!(fate_of(&plan, blocked), Fate::Blocked(obstacle));
    }
}

#[test]
fn nothing_replaces_a_lost_claim_with_an_empty_one() {
    let claim = |mut object: Value| {
        object["spec"] = json!({"volumeName": "deleted"});
        object.to_string()
    };
    let mut backup = backup();
    backup.put("persistentvolumeclaims/shop/data-my-db-0", claim(object("of-the-set")));
    backup.put("persistentvolumeclaims/shop/blue", claim(owned("of-the-widget", "widget")));
    backup.put("persistentvolumeclaims/shop/web-1-a-scratch", claim(owned("ephemeral", "web-1-a")));
    for name in ["my-db", "my", "b", "data-my-db"] {
        backup.put(&format!("statefulsets/shop/{name}"), object(name).to_string());
    }

    let mut cluster = cluster();
    let plan = plan_with(&backup, &cluster, &no_keys()).unwrap();
    let held_back = |claim: &str| Fate::Blocked(Obstacle::ClaimLost(claim.into()));
    assert_eq!(fate_of(&plan, "statefulsets/shop/my-db"), held_back("data-my-db-0"));
    assert_eq!(fate_of(&plan, WIDGET), held_back("blue"));
    assert_eq!(fate_of(&plan, "persistentvolumeclaims/shop/web-1-a-scratch"), Fate::LeftOut);
    assert_eq!(plan.lost(), 4, "the other StatefulSets have only similar names");

    cluster.put("persistentvolumeclaims/shop/data-my-db-0", object("new").to_string());
    cluster.restore(&backup, &no_keys());
    assert!(cluster.has("statefulsets/shop/my-db") && !cluster.has(WIDGET));
}

#[test]
fn a_terminating_or_ownerless_claim_holds_back_its_stateful_set_and_the_operator() {
    const DATA: &str = "persistentvolumeclaims/shop/data-db-0";
    let with_claim = |mut claim: Value| {
        let mut backup = backup();
        claim["spec"] = json!({"volumeName": "disk"});
        backup.put(DATA, claim.to_string());
        backup.put("statefulsets/shop/db", owned("db", "widget").to_string());
        backup
    };
    let mut terminating = cluster();
    terminating.put(DATA, json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}}).to_string());

    for (claim, mut cluster) in [(object("claim"), terminating), (owned("claim", "deleted"), cluster())] {
        let backup = with_claim(claim);
        assert_eq!(plan_with(&backup, &cluster, &no_keys()).unwrap().lost(), 3);
        cluster.restore(&backup, &no_keys());
        assert!(!cluster.has("statefulsets/shop/db") && !cluster.has(WIDGET) && cluster.has(SERVICE));
    }
}

#[test]
fn no_controller_starts_while_a_secret_cannot_be_read() {
    let (mut backup, mut cluster) = (backup(), cluster());
    backup.put("secrets/shop/password", "k8s:enc:secretbox:v1:retired:text");
    cluster.restore(&backup, &no_keys());
    assert!(!cluster.has(WIDGET) && !cluster.has("deployments/shop/web") && cluster.has(CLAIM));

    cluster.put("secrets/shop/password", object("from-a-vault").to_string());
    cluster.restore(&backup, &no_keys());
    assert!(cluster.has(WIDGET) && cluster.has("replicasets/shop/web-1"));
}

#[test]
fn a_volume_can_be_reserved_by_the_name_of_its_claim() {
    let fate = |namespace: &str| {
        let mut cluster = cluster();
        cluster
            .put(VOLUME, json!({"spec": {"claimRef": {"namespace": namespace, "name": "data"}}}).to_string());
        fate_of(&plan_with(&backup(), &cluster, &no_keys()).unwrap(), CLAIM)
    };
    assert_eq!(
        [fate("shop"), fate("hop")],
        [Fate::Missing, Fate::Blocked(Obstacle::VolumeTaken("disk".into()))]
    );
}

#[test]
fn harmless_changes_of_dependencies_block_nothing() {
    let mut cluster = cluster();
    cluster.put(VOLUME, json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}).to_string());
    cluster.put(DEFINITION, definition(&["v1", "v2"]).to_string());
    cluster.put(NodePorts::PATH, json!({"range": "30000-32767", "data": "BQE="}).to_string());
    cluster.put("ipaddresses/10.96.0.70", "{}");
    assert_eq!(report::obstacles(&plan_with(&backup(), &cluster, &no_keys()).unwrap()), "");
}

#[test]
fn the_namespace_must_have_existed_and_must_be_able_to_stay() {
    let terminating = json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}});
    let deleted = FakeEtcd::of([(NAMESPACE, terminating)]);
    let of_a_team = FakeEtcd::of([(NAMESPACE, owned("shop", "team"))]);
    let error = |backup: &FakeEtcd, cluster: &FakeEtcd| plan_with(backup, cluster, &no_keys()).err();

    assert_eq!(error(&cluster(), &cluster()), Some(PlanError::NotInBackup("shop".into())));
    assert_eq!(error(&deleted, &cluster()), Some(PlanError::WasTerminating("shop".into())));
    assert_eq!(error(&backup(), &deleted), Some(PlanError::Terminating("shop".into())));
    assert_eq!(error(&of_a_team, &cluster()), Some(PlanError::OwnerGone("shop".into(), "Owner/team".into())));
    assert_eq!(error(&of_a_team, &FakeEtcd::of([("example.com/teams/a", object("team"))])), None);
}

#[test]
fn an_object_needs_an_owner_that_exists_or_comes_back() {
    let mut backup = backup();
    backup.put("secrets/shop/of-a-node", owned("a", "node").to_string());
    backup.put("secrets/shop/of-a-lost-node", owned("b", "lost").to_string());
    let mut cluster = cluster();
    cluster.put("minions/worker", object("node").to_string());
    cluster.put("deployments/shop/web", object("replacement").to_string());

    let plan = plan_with(&backup, &cluster, &no_keys()).unwrap();
    let gone = |owner: &str| Fate::Blocked(Obstacle::OwnerGone(format!("Owner/{owner}")));
    assert_eq!(fate_of(&plan, "secrets/shop/of-a-node"), Fate::Missing);
    assert_eq!(fate_of(&plan, "secrets/shop/of-a-lost-node"), gone("lost"));
    assert_eq!(fate_of(&plan, "replicasets/shop/web-1"), gone("web"));
    assert_eq!(plan.lost(), 0);
}

#[test]
fn only_objects_that_the_api_servers_can_decrypt_are_written() {
    let local = |byte| EncryptionKey { name: format!("key{byte}"), secret: STANDARD.encode([byte; 32]) };
    let encrypted = |byte| Keyring::new([&local(byte)]).encrypt(b"{}", [0; NONCE_BYTES]).unwrap();
    let mut api = ApiServerSettings::of(&Config::new(&Document::default()).unwrap(), &[]);
    api.kms = Some(KmsSettings { name: "vault".into(), resources: BTreeSet::new(), encrypts: true });
    let encryption = Encryption::new(&[local(3)], &[local(2)], Some(&api), None, &["new".into()]);

    let mut backup = FakeEtcd::of([(NAMESPACE, object("shop"))]);
    backup.put("secrets/shop/earlier-key", encrypted(2));
    backup.put("secrets/shop/lost-key", encrypted(1));
    backup.put("secrets/shop/kms", "k8s:enc:kms:v2:vault:\x12\x03new");
    backup.put("secrets/shop/retired", "k8s:enc:kms:v2:vault:\x12\x03old");
    backup.put("configmaps/shop/damaged", "{");
    let obstacles = report::obstacles(&plan_with(&backup, &cluster(), &encryption).unwrap());
    assert!(
        obstacles.contains("secrets/retired: ") && obstacles.contains("--kms-key-id='old'"),
        "{obstacles}"
    );

    let mut cluster = FakeEtcd::default();
    cluster.restore(&backup, &encryption);
    let written = [NAMESPACE, "secrets/shop/earlier-key", "secrets/shop/kms"].map(key);
    assert_eq!(Vec::from_iter(cluster.entries.keys().cloned()), written);
    assert!(Keyring::new([&local(3)]).decrypt(&cluster.get(&written[1]).value.unwrap()).is_some());
}

#[test]
fn objects_that_would_fill_etcd_are_rejected() {
    let plan = plan_with(&backup(), &cluster(), &no_keys()).unwrap();
    assert_eq!(
        [None, Some(1 << 20), Some(100)].map(|free| plan.check_room(free).is_ok()),
        [true, true, false]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Each object can have an earlier one as its owner, and can exist already.
    #[test]
    fn any_interrupted_restore_creates_owners_first_and_changes_nothing_that_exists(
        objects in prop::collection::vec((any::<Option<prop::sample::Index>>(), prop::bool::weighted(0.1)), 1..400),
        interruption in 0..4_usize,
    ) {
        let mut backup = FakeEtcd::of([(NAMESPACE, object("shop"))]);
        let mut cluster = FakeEtcd::default();
        let path = |number: usize| format!("configmaps/shop/{}", 1000 - number);
        let mut owners = BTreeMap::new();
        for (number, (owner, exists)) in objects.iter().enumerate() {
            let mut value = object(&path(number));
            if let Some(owner) = owner.filter(|_| number > 0).map(|index| path(index.index(number))) {
                value = owned(&path(number), &owner);
                owners.insert(key(&path(number)), owner);
            }
            backup.put(&path(number), value.to_string());
            if *exists {
                cluster.put(&path(number), value.to_string() + " ");
            }
        }
        let before = cluster.clone();

        for transactions in [interruption, usize::MAX] {
            let mut plan = plan_with(&backup, &cluster, &no_keys()).unwrap();
            for _ in 0..transactions {
                let Some(written) = cluster.apply_next(&mut plan, &backup, &no_keys()) else { break };
                prop_assert!(written.iter().filter_map(|key| owners.get(key)).all(|owner| cluster.has(owner)));
                prop_assert_eq!(cluster.has(NAMESPACE), cluster.entries.len() == backup.entries.len());
            }
        }

        prop_assert!(cluster.entries.keys().eq(backup.entries.keys()));
        prop_assert!(before.entries.values().all(|entry| cluster.get(&entry.key) == *entry));
    }
}
