//! Restores a local control plane from a directory store, with nothing but an age identity.

use std::path::{Path, PathBuf};
use std::time::Duration;

use backup::store::{BundleName, Target, rfc3339};
use k8s_openapi::api::core::v1::{ConfigMap, Event, Namespace, ObjectReference};
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams, VersionMatch};
use pki_age::{Identity, KeyBundle};
use pki_certificates::RotationTarget;
use serde_json::Value;
use test_harness::{
    Backups, Credentials, LocalPlane, Phase, SMALLEST, client, create_secret, create_token, eventually,
    has_secret, older_components, stored_objects,
};
use time::OffsetDateTime;

const TIMEOUT: Duration = Duration::from_secs(180);
/// Long enough for the Event to outlive a start on a busy machine.
const EVENT_TTL: &str = "--set=apiServer.extraArgs={--event-ttl=60s}";

async fn start_source(backups: &Backups, more: &[&str]) -> LocalPlane {
    let mut plane = backups.source(&[&SMALLEST, more].concat());
    plane.start();
    plane.until_ready(TIMEOUT).await;
    plane
}

/// The flags that restore the store of `backups` with the identity of `keys`.
fn restoring(backups: &Backups, keys: &Backups, more: &[&str]) -> Vec<String> {
    let ([store, ..], [_, identity, _]) = (backups.restore_flags(), keys.restore_flags());
    [&SMALLEST[1..], more].concat().into_iter().map(str::to_owned).chain([store, identity]).collect()
}

/// The file of the base, and that of the log segment with `revision`.
async fn objects_for(backups: &Backups, revision: i64) -> [PathBuf; 2] {
    let plan = backups.catalog().await.plan(None, Target::Revision(revision)).unwrap();
    let (base, segment) = (plan.base.name.data_path(), plan.segments.last().unwrap().name.path());
    [backups.file(&plan.timeline, &base).await, backups.file(&plan.timeline, &segment).await]
}

/// Adds a copy of the oldest key bundle under the newest name, and an empty bundle with the largest admin
/// kubeconfig number. Each is stored without a tag, and with the tag of the original.
async fn plant_bundles(backups: &Backups) {
    let timeline = backups.catalog().await.timelines.remove(0);
    let (oldest, revision) = (&timeline.bundles[0], timeline.highest_revision() + 1);
    let original = backups.file(&timeline, &oldest.path()).await;
    let copy = BundleName { revision, ..oldest.clone() };
    let empty = BundleName {
        revision: 0,
        sha256: BundleName::checksum(b""),
        admin_kubeconfig: u64::MAX,
        ..oldest.clone()
    };
    for (name, content) in [(copy, std::fs::read(&original).unwrap()), (empty, Vec::new())] {
        for tag in [String::new(), format!(".{}", original.extension().unwrap().display())] {
            let file = Path::new(&backups.url).join(&timeline.id).join(name.path() + &tag);
            base_fs::write_private(&file, &content).unwrap();
        }
    }
}

fn set(plane: &mut LocalPlane, arguments: &[String]) {
    plane.set_arguments(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
}

async fn start(plane: &mut LocalPlane, arguments: &[String]) -> String {
    set(plane, arguments);
    let began = tokio::time::Instant::now();
    plane.start();
    plane.until_ready(TIMEOUT).await;
    println!("ready {:?} after the restore began", began.elapsed());
    format!("https://127.0.0.1:{}", plane.port())
}

/// Creates, changes and deletes 20 ConfigMaps at random.
async fn write_randomly(client: &Client) {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "default");
    for _change in 0..rand::random_range(50..100) {
        let name = format!("random-{}", rand::random_range(0..20));
        if rand::random_bool(0.3) {
            let _may_be_absent = maps.delete(&name, &DeleteParams::default()).await;
        } else {
            let data = Some([("value".to_owned(), rand::random::<u64>().to_string())].into());
            let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
            let change = Patch::Apply(ConfigMap { metadata, data, ..ConfigMap::default() });
            maps.patch(&name, &PatchParams::apply("test"), &change).await.unwrap();
        }
    }
}

/// The objects of [`write_randomly`], without the resource versions that a restore changes.
async fn config_maps(client: &Client, parameters: &ListParams) -> Vec<ConfigMap> {
    let mut maps =
        Api::<ConfigMap>::namespaced(client.clone(), "default").list(parameters).await.unwrap().items;
    maps.retain(|map| map.metadata.name.as_ref().is_some_and(|name| name.starts_with("random-")));
    for map in &mut maps {
        map.metadata.resource_version = None;
    }
    maps
}

fn events(client: &Client) -> Api<Event> {
    Api::namespaced(client.clone(), "shop")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_namespace_comes_back_and_bad_input_creates_nothing() {
    let backups = Backups::in_directory();
    let mut source = start_source(&backups, &[EVENT_TTL]).await;
    let (admin, old) = (client(&source.kubeconfig()).await, Credentials::read(&source.kubeconfig()).await);
    let token = create_token(&admin, "shop", "worker").await;
    let event = Event {
        metadata: ObjectMeta { name: Some("sale".to_owned()), ..ObjectMeta::default() },
        involved_object: ObjectReference { namespace: Some("shop".to_owned()), ..ObjectReference::default() },
        ..Event::default()
    };
    events(&admin).create(&PostParams::default(), &event).await.unwrap();

    write_randomly(&admin).await;
    let first = create_secret(&admin, "shop", "first").await;
    write_randomly(&admin).await;
    let at_first = ListParams::default().at(&first.to_string()).matching(VersionMatch::Exact);
    let at_first = config_maps(&admin, &at_first).await;
    backups.until_stored(create_secret(&admin, "shop", "second").await).await;
    let before = rfc3339(OffsetDateTime::now_utc());

    create_secret(&admin, "default", "late").await;
    let namespaces = Api::<Namespace>::all(admin.clone());
    namespaces.delete("shop", &DeleteParams::default()).await.unwrap();
    let is_gone = async || namespaces.get_opt("shop").await.unwrap().map_or(Ok(()), |it| Err(it.status));
    eventually("the namespace is gone", TIMEOUT, is_gone).await;
    let last = create_secret(&admin, "default", "last").await;
    backups.until_stored(last).await;

    // A shutdown stores the settings record without waiting for the next poll.
    source.stop().await;
    drop(source);

    println!("bad input");
    let mut plane = LocalPlane::planned(&[]);
    let (absent, empty) = (Backups::in_directory(), Backups::in_directory());
    std::fs::create_dir(&empty.url).unwrap();
    for (store, identity, more, message) in [
        (
            &backups,
            &empty,
            &[][..],
            "cannot restore the backup: the backup is not encrypted to this age identity",
        ),
        (&absent, &backups, &[], "the directory does not exist"),
        (&empty, &backups, &[], "holds no backup"),
        (&backups, &backups, &["--set=restore.time=2020-01-01T00:00:00Z"], "before the first base"),
        (&backups, &backups, &["--set=restore.time=2200-01-01T00:00:00Z"], "after the end of the backup"),
    ] {
        set(&mut plane, &restoring(store, identity, more));
        plane.assert_start_fails(&[message]).await;
    }
    set(&mut plane, &restoring(&backups, &backups, &[]));
    for object in objects_for(&backups, first).await {
        let whole = std::fs::read(&object).unwrap();
        let mut altered = whole.clone();
        altered[whole.len() - 20] ^= 1;
        for damaged in [&whole[..whole.len() - 1], &altered] {
            base_fs::write_private(&object, damaged).unwrap();
            plane.assert_start_fails(&["cannot restore the backup"]).await;
        }
        base_fs::write_private(&object, &whole).unwrap();
    }
    assert!(!plane.state_directory().join("pilothouse.json").exists());

    println!("a time, into three members");
    let to_time = restoring(&backups, &backups, &[&format!("--set=restore.time={before}"), EVENT_TTL]);
    let subnet = |range| [&to_time[..], &[format!("--set=network.serviceSubnets={{{range}}}")]].concat();
    set(&mut plane, &subnet("10.32.0.0/16"));
    plane.assert_start_fails(&[r#"{"network":{"serviceSubnets":["10.96.0.0/16"]}}"#]).await;
    let url = start(&mut plane, &subnet("10.96.0.0/16")).await;
    let admin = old.client(&url);
    events(&admin).get("sale").await.expect("the Event is restored");
    assert!(has_secret(&admin, "shop", "second").await && !has_secret(&admin, "default", "late").await);
    assert_eq!(old.with_token(&token).user_at(&url).await, "system:serviceaccount:shop:worker");
    assert!(create_secret(&admin, "shop", "new").await > last + 1_000_000_000);
    let is_gone = async || events(&admin).get_opt("sale").await.unwrap().map_or(Ok(()), |_| Err("it exists"));
    eventually("the Event expires", TIMEOUT, is_gone).await;
    let restarted: Vec<_> =
        plane.instances().await.unwrap().into_iter().filter(|it| it.restarts > 0).collect();
    assert!(restarted.is_empty(), "{restarted:?}");
    let used = create_secret(&admin, "shop", "newer").await;
    plane.stop().await;
    plane.set_arguments(&["--set=restore.time=null"]);
    plane.assert_start_fails(&["already exists, and nothing was changed"]).await;
    start(&mut plane, &to_time).await;
    assert!(has_secret(&old.client(&url), "shop", "newer").await, "the same values restore only once");
    plane.stop().await;

    println!("a revision, as a second restore of the same base");
    let mut clone = LocalPlane::planned(&[]);
    let to_revision = ["--etcd=1", &format!("--set=restore.revision={first}")];
    let admin = old.client(&start(&mut clone, &restoring(&backups, &backups, &to_revision)).await);
    assert!(has_secret(&admin, "shop", "first").await && !has_secret(&admin, "shop", "second").await);
    assert_eq!(config_maps(&admin, &ListParams::default()).await, at_first);
    assert!(create_secret(&admin, "shop", "new").await > used);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_continues_rotations_and_has_the_keys_of_its_target() {
    let backups = Backups::in_directory();
    let source = start_source(&backups, &[]).await;
    let (admin, old) = (client(&source.kubeconfig()).await, Credentials::read(&source.kubeconfig()).await);
    let token = create_token(&admin, "shop", "worker").await;
    let under_key_1 = create_secret(&admin, "shop", "first").await;
    backups.until_stored(under_key_1).await;

    // A file in its place makes the store unavailable.
    let moved = format!("{}.moved", backups.url);
    std::fs::rename(&backups.url, &moved).unwrap();
    base_fs::write_private(Path::new(&backups.url), b"").unwrap();
    for key in ["encryption-key", "service-account-key", "certificate-authorities"] {
        let (code, output, error) = source.command(&["rotate", key]).await;
        assert_eq!(code, 0, "{output}{error}");
    }

    eventually("only the backup holds the rotations up", TIMEOUT, async || {
        let awaited: Vec<_> =
            source.rotations().await.into_values().filter_map(|it| it.waiting_for).collect();
        let only_backup = |text: &&String| text.starts_with("etcd-backup-0 (") && !text.contains("), ");
        if awaited.iter().filter(only_backup).count() == 3 { Ok(()) } else { Err(awaited) }
    })
    .await;

    std::fs::remove_file(&backups.url).unwrap();
    std::fs::rename(&moved, &backups.url).unwrap();
    eventually("both keys are being retired", 2 * TIMEOUT, async || {
        let rotations = source.rotations().await;
        let retiring = rotations.values().filter(|rotation| rotation.phase == Some(Phase::Retiring));
        if retiring.count() == 2 { Ok(()) } else { Err(rotations) }
    })
    .await;
    source.until_ready(TIMEOUT).await;

    let new_token = create_token(&admin, "shop", "newcomer").await;
    backups.until_stored(create_secret(&admin, "shop", "second").await).await;
    let stored = stored_objects(&source, "secrets").await.unwrap();
    assert!(stored["/registry/secrets/shop/second"].starts_with("k8s:enc:secretbox:v1:key2:"));

    let authorities =
        |plane: &LocalPlane| std::fs::read(plane.state_directory().join("trust/cluster.crt")).unwrap();
    let both_authorities = authorities(&source);
    drop(source);
    // If they counted, the rotations would be undone, and the old kubeconfig would lose its access.
    plant_bundles(&backups).await;

    for (target, encryption_key) in [(None, 2), (Some(format!("--set=restore.revision={under_key_1}")), 1)] {
        let more: Vec<&str> = target.iter().map(String::as_str).chain(["--etcd=1"]).collect();
        let mut plane = LocalPlane::planned(&[]);
        let url = start(&mut plane, &restoring(&backups, &backups, &more)).await;

        let admin = old.client(&url);
        let rotations = eventually("all rotations are reported", TIMEOUT, async || {
            let reported = plane.rotations().await;
            if reported.len() == RotationTarget::ALL.len() { Ok(reported) } else { Err(reported) }
        })
        .await;
        println!("{rotations:?}");
        assert_eq!((rotations["encryption"].key, rotations["service-account"].key), (encryption_key, 2));
        assert!(rotations["certificate-authorities"].in_progress);
        assert_eq!(authorities(&plane), both_authorities);
        assert!(has_secret(&admin, "shop", "first").await);
        assert_eq!(has_secret(&admin, "shop", "second").await, target.is_none());
        assert_eq!(old.with_token(&token).user_at(&url).await, "system:serviceaccount:shop:worker");

        if target.is_none() {
            assert_eq!(old.with_token(&new_token).user_at(&url).await, "system:serviceaccount:shop:newcomer");
            eventually("the rotation of the encryption key finishes", TIMEOUT, async || {
                let rotation = plane.rotations().await.remove("encryption");
                if rotation.as_ref().is_some_and(|it| !it.in_progress) { Ok(()) } else { Err(rotation) }
            })
            .await;
            let stored = stored_objects(&plane, "secrets").await.unwrap();
            assert!(stored.values().all(|it| it.starts_with("k8s:enc:secretbox:v1:key2:")), "{stored:?}");

            let (code, _, errors) = plane.command(&["rotate", "admin-kubeconfig"]).await;
            assert_eq!(code, 0, "{errors}");
            eventually("the old kubeconfig is revoked", TIMEOUT, async || {
                match events(&admin).get_opt("any").await {
                    Err(kube::Error::Api(status)) if status.code == 403 => Ok(()),
                    other => Err(other.map(drop)),
                }
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_across_an_upgrade_needs_the_version_of_its_target() {
    let (backups, older) = (Backups::in_directory(), older_components().pop().unwrap());
    let mut source = backups.source(&SMALLEST);
    let mut revisions = Vec::new();
    for (components, name) in [(&older, "before"), (&test_harness::components(), "after")] {
        source.set_components(components);
        source.start();
        source.until_ready(TIMEOUT).await;
        let version = client(&source.kubeconfig()).await.apiserver_version().await.unwrap().git_version;
        until_bundled(&backups, version.trim_start_matches('v')).await;
        revisions.push(create_secret(&client(&source.kubeconfig()).await, "default", name).await);
        backups.until_stored(revisions[revisions.len() - 1]).await;
        source.stop().await;
    }

    let mut plane = LocalPlane::planned(&[]);
    plane.set_components(&older);
    set(&mut plane, &restoring(&backups, &backups, &["--etcd=1"]));
    plane.assert_start_fails(&["the backup is from Kubernetes 1.37"]).await;
    let earlier = format!("--set=restore.revision={}", revisions[0]);
    let mut newer = LocalPlane::planned(&[]);
    set(&mut newer, &restoring(&backups, &backups, &["--etcd=1", &earlier]));
    newer.assert_start_fails(&["a restore never upgrades", "emulatedVersion=1.36"]).await;
    for (mut plane, more) in [(plane, &["--etcd=1", &earlier][..]), (LocalPlane::planned(&[]), &["--etcd=1"])]
    {
        start(&mut plane, &restoring(&backups, &backups, more)).await;
        let admin = client(&plane.kubeconfig()).await;
        assert!(has_secret(&admin, "default", "before").await);
        assert_eq!(has_secret(&admin, "default", "after").await, more.len() == 1);
    }
}

/// Waits until the newest key bundle has this version record.
async fn until_bundled(backups: &Backups, version: &str) {
    let identity: Identity = std::fs::read_to_string(backups.identity_file()).unwrap().parse().unwrap();
    eventually("the version is in a key bundle", TIMEOUT, async || {
        let timeline = backups.catalog().await.timelines.pop().ok_or(Value::Null)?;
        let newest = backups.store().await.read_bundle(&timeline.id, timeline.newest_bundle().unwrap()).await;
        let keys = identity.decrypt(&KeyBundle::open(&newest.unwrap(), &identity).unwrap().keys).unwrap();
        let found = serde_json::from_slice::<Value>(&keys).unwrap()["kubernetesVersion"].take();
        if found == version { Ok(()) } else { Err(found) }
    })
    .await;
}
