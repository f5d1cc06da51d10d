//! Control planes on an etcd that Pilothouse does not run, with users that are limited to a prefix.

use std::time::Duration;

use base_process::{Child, Output, Signal, Spawn};
use base_status::Reason;
use etcd_client::{AlarmAction, AlarmOptions, AlarmType, Client, DeleteOptions, GetOptions, Permission};
use k8s_openapi::api::core::v1::{Event, Secret};
use kube::api::{Api, ListParams, PostParams, VersionMatch};
use net::tls::TlsFiles;
use pki_certificates::RotationTarget::Encryption;
use serde_json::json;
use tempfile::TempDir;
use test_harness::{
    Health, LocalPlane, Plane, SMALLEST, TestCa, client, component, create_secret, eventually, free_port,
    has_secret, with_slow_polling,
};

use crate::local::log_of;

const TIMEOUT: Duration = Duration::from_secs(300);
const API_SERVER: &str = "kube-apiserver-0";
const NAMESPACE: &str = "kube-system";

/// One member with the users `root`, `a` and `ab`. Its certificate does not name 127.0.0.1.
struct Etcd {
    url: String,
    process: Child,
    directory: TempDir,
}

impl Etcd {
    async fn start(ca: &TestCa) -> Self {
        net::tls::install_provider();
        let (directory, port) = (TempDir::new().unwrap(), free_port());
        for name in ["server", "root", "a", "ab"] {
            ca.issue(name, &["localhost"]).mount(&directory.path().join(name));
        }

        let (path, url) = (directory.path().display(), format!("https://localhost:{port}"));
        let line = format!(
            "--data-dir={path}/data --listen-client-urls=https://127.0.0.1:{port} --advertise-client-urls={url} \
             --initial-cluster-token={port} --listen-peer-urls=http://127.0.0.1:{} \
             --client-cert-auth --trusted-ca-file={path}/server/ca.crt \
             --cert-file={path}/server/tls.crt --key-file={path}/server/tls.key \
             --watch-progress-notify-interval=5s --quota-backend-bytes=33554432",
            free_port()
        );
        let spawn = Spawn::new(component("etcd"))
            .arguments(line.split(' '))
            .output(Output::Append(directory.path().join("log")));
        let process = spawn.death_signal(Some(Signal::SIGKILL)).allow_any_thread().start().unwrap();
        let etcd = Self { url, process, directory };
        eventually("etcd serves", TIMEOUT, async || etcd.client("root").await.get("a", None).await).await;

        let mut root = etcd.client("root").await;
        for user in ["root", "a", "ab"] {
            root.user_add(user, "", Some(etcd_client::UserAddOptions::new().with_no_pwd())).await.unwrap();
            root.role_add(user).await.unwrap();
            root.role_grant_permission(user, Permission::read_write(format!("/{user}/")).with_prefix())
                .await
                .unwrap();
            root.user_grant_role(user, user).await.unwrap();
        }
        root.auth_enable().await.unwrap();
        etcd
    }

    async fn client(&self, user: &str) -> Client {
        let [authority, certificate, key] =
            ["ca.crt", "tls.crt", "tls.key"].map(|it| self.directory.path().join(user).join(it));
        etcd_api::etcd_client(std::slice::from_ref(&self.url), &TlsFiles { authority, certificate, key })
            .await
            .unwrap()
    }

    /// Starts `plane` as `user`. The first endpoint stands for a member that is down.
    fn up(&self, plane: &mut LocalPlane, user: &str, overrides: &[&str]) {
        let values = format!(
            "--set=etcd.external.endpoints={{https://localhost:1,{}}},etcd.external.prefix=/{user},\
             credentials.files.apiserver-etcd-client={}",
            self.url,
            self.directory.path().join(user).display()
        );
        plane.set_arguments(&[&SMALLEST[1..], &[values.as_str()], overrides].concat());
        plane.start();
    }
}

/// Waits until the API server's supervisor reports `text` instead of starting its child.
pub(super) async fn until_blocked(plane: &LocalPlane, text: &str) -> String {
    let seen = eventually(text, TIMEOUT, async || {
        let found = plane.instances().await?.into_iter().find(|it| it.name == API_SERVER).unwrap();
        assert_eq!(found.pid, None, "{found:?}");
        found.last_observation.clone().filter(|it| it.contains(text)).ok_or(format!("{found:?}"))
    })
    .await;
    println!("{seen}");
    seen
}

pub(super) async fn until_unavailable(plane: &LocalPlane, reason: Reason, text: &str) {
    let verdict = plane.until_verdict(text, TIMEOUT, |it| {
        it.health == Health::Unavailable && it.find(reason, text).is_some()
    });
    println!("{:?}", verdict.await);
}

pub(super) async fn until_rotation_waits_for(plane: &LocalPlane, text: &str) {
    eventually(text, TIMEOUT, async || {
        let reason = plane.rotations().await.remove("encryption").and_then(|it| it.waiting_for);
        if reason.as_ref().is_some_and(|it| it.contains(text)) { Ok(()) } else { Err(reason) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_go_to_the_etcd_that_an_override_names() {
    let mut plane = LocalPlane::planned(&[]);
    let arguments =
        |url: &str| format!("--set=apiServer.extraArgs={{--etcd-servers-overrides=/events#{url}}}");

    // Any etcd that trusts the API server's certificate will do, so the control plane's own stands in.
    plane.set_arguments(&SMALLEST);
    plane.start();
    plane.until_ready(TIMEOUT).await;
    let url = plane.instance("etcd-0").await.child_flag("advertise-client-urls").unwrap();
    plane.stop().await;
    plane.set_arguments(&[&SMALLEST[..], &[&arguments(&url)]].concat());
    plane.start();
    plane.until_ready(TIMEOUT).await;

    let server = plane.instance(API_SERVER).await;
    assert!(server.child_flag("etcd-servers-overrides").unwrap().starts_with("/events#unix://"));
    assert!(server.details["etcdMembers1"].ends_with("is the leader"), "{server:?}");
    let events = Api::<Event>::namespaced(client(&plane.kubeconfig()).await, "default");
    let event = json!({"metadata": {"name": "noted"}, "involvedObject": {"namespace": "default"}});
    events.create(&PostParams::default(), &serde_json::from_value(event).unwrap()).await.unwrap();
    events.get("noted").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_control_planes_share_one_etcd() {
    Box::pin(with_slow_polling(async {
        let etcd = Etcd::start(&TestCa::new("etcd")).await;
        let mut root = etcd.client("root").await;
        let (mut one, mut other) = (LocalPlane::planned(&[]), LocalPlane::planned(&[]));
        for (plane, user) in [(&mut one, "a"), (&mut other, "ab")] {
            etcd.up(plane, user, &[]);
            plane.until_ready(TIMEOUT).await;
            assert!(plane.instances().await.unwrap().iter().all(|it| it.component != "etcd"));
        }
        let (api, other_api) = (client(&one.kubeconfig()).await, client(&other.kubeconfig()).await);
        let old = create_secret(&api, NAMESPACE, "one").await;
        let revision = create_secret(&other_api, NAMESPACE, "other").await;
        assert!(
            !has_secret(&api, NAMESPACE, "other").await && !has_secret(&other_api, NAMESPACE, "one").await
        );

        // Only root compacts. The watch cache does not notice, and still serves the old revision.
        let mut limited = etcd.client("a").await;
        let read = limited.get("/ab/secrets/kube-system/other", None).await.unwrap_err();
        for error in [read, limited.compact(revision, None).await.unwrap_err()] {
            assert!(error.to_string().contains("permission denied"), "{error}");
        }
        root.compact(revision, None).await.unwrap();
        create_secret(&api, NAMESPACE, "later").await;
        let secrets = Api::<Secret>::namespaced(api.clone(), NAMESPACE);
        let exact = ListParams::default().at(&old.to_string()).matching(VersionMatch::Exact);
        assert_eq!(secrets.list(&ListParams::default()).await.unwrap().items.len(), 2);
        assert_eq!(secrets.list(&exact).await.unwrap().items.len(), 1);
        other.stop().await;

        // The scan covers all of /a/. The Secret in /ab/ has a key of the same name, and must not count.
        root.put("/a/~unserved", "k8s:enc:secretbox:v1:key1:", None).await.unwrap();
        assert_eq!(one.command(&["rotate", "encryption-key"]).await.0, 0);
        until_rotation_waits_for(&one, "/a/~unserved").await;
        let owner =
            root.delete("/a/pilothouse/owner", Some(DeleteOptions::new().with_prev_key())).await.unwrap();
        root.delete("/a/~unserved", None).await.unwrap();
        until_rotation_waits_for(&one, "is not known to hold this control plane's data").await;
        root.put("/a/pilothouse/owner", owner.prev_kvs()[0].value(), None).await.unwrap();
        one.until_rotation(Encryption, TIMEOUT, |it| it.key == 2 && !it.in_progress).await;
        assert!(has_secret(&api, NAMESPACE, "one").await);
        let log = log_of(&one, API_SERVER);
        assert_eq!(log.lines().find(|it| it.contains("permission denied")), None);
        assert_eq!(root.get("/a/pilothouse/first-start", None).await.unwrap().kvs()[0].lease(), 0);
        one.stop().await;

        // As root, an API server can be told to compact for all.
        let compacts = "--set=etcd.external.prefix=/ab,apiServer.extraArgs={--etcd-compaction-interval=1s}";
        etcd.up(&mut other, "root", &[compacts]);
        other.until_ready(TIMEOUT).await;
        assert!(has_secret(&other_api, NAMESPACE, "other").await);
        eventually("the history of /a is compacted", TIMEOUT, async || {
            let read = limited.get("/a/key", Some(GetOptions::new().with_revision(revision))).await;
            read.err().filter(|it| it.to_string().contains("compacted")).ok_or("readable")
        })
        .await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_etcd_or_prefix_never_starts_an_api_server() {
    Box::pin(with_slow_polling(async {
        let ca = TestCa::new("etcd");
        let (etcd, empty) = (Etcd::start(&ca).await, Etcd::start(&ca).await);
        let (mut root, mut plane) = (etcd.client("root").await, LocalPlane::planned(&[]));
        let blocked = async |plane: &mut LocalPlane, user: &str, value: &str, text: &str| {
            etcd.up(plane, user, &[&format!("--set=etcd.external.{value}")]);
            let seen = until_blocked(plane, text).await;
            plane.stop().await;
            seen
        };

        root.put("/registry/namespaces/default", "foreign", None).await.unwrap();
        root.role_grant_permission("a", Permission::read("/read-only/").with_prefix()).await.unwrap();
        for (user, value, text) in [
            ("a", "endpoints={https://localhost:1}", "check etcd.external.endpoints"),
            (
                "a",
                &format!("endpoints={{{}}}", etcd.url.replace("localhost", "127.0.0.1")),
                "not valid for name",
            ),
            ("a", "prefix=/ab", "--prefix readwrite /ab/`"),
            ("a", "prefix=/read-only", "--prefix readwrite /read-only/`"),
            ("root", "prefix=null", "/registry holds the data of another control plane"),
        ] {
            blocked(&mut plane, user, value, text).await;
        }

        // None of these mistakes has tied the control plane to a prefix.
        etcd.up(&mut plane, "a", &[]);
        plane.until_ready(TIMEOUT).await;
        let api = client(&plane.kubeconfig()).await;
        create_secret(&api, NAMESPACE, "kept").await;
        plane.stop().await;

        blocked(&mut LocalPlane::planned(&[]), "a", "prefix=/a", "/a holds the data of another").await;
        blocked(&mut plane, "ab", "prefix=/ab", "set etcd.external.prefix=/a").await;
        blocked(&mut plane, "a", &format!("endpoints={{{}}}", empty.url), "must not start empty").await;
        blocked(
            &mut plane,
            "a",
            &format!("endpoints={{{},{}}}", etcd.url, empty.url),
            "another etcd cluster",
        )
        .await;
        let (code, _, error) = plane.command(&["up", "--dry-run", "--set=etcd=null,credentials=null"]).await;
        assert!(
            code != 0 && error.contains("etcd.external.endpoints: this control plane was created with"),
            "{error}"
        );

        let record = plane.state_directory().join("cluster-record.json");
        base_fs::write_private(&record, br#"{"formatVersion": 1}"#).unwrap();
        blocked(&mut plane, "a", "prefix=/a", "with its own etcd cannot switch").await;
        // After the loss of the record, the printed command gives the data back.
        std::fs::remove_file(record).unwrap();
        etcd.up(&mut plane, "a", &[]);
        let remedy = until_blocked(&plane, "etcdctl put").await;
        let words: Vec<_> = remedy.trim_end_matches('`').rsplit(' ').collect();
        root.put(words[1], words[0], None).await.unwrap();
        plane.until_ready(TIMEOUT).await;
        assert!(has_secret(&api, NAMESPACE, "kept").await);
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_from_before_a_rotation_stays_readable_and_a_missing_key_is_named() {
    const OLD: &str = "/a/secrets/kube-system/old";
    const LOST: &str = "/a/secrets/kube-system/unreadable";
    Box::pin(with_slow_polling(async {
        let etcd = Etcd::start(&TestCa::new("etcd")).await;
        let (mut root, mut plane) = (etcd.client("root").await, LocalPlane::planned(&[]));
        etcd.up(&mut plane, "a", &[]);
        plane.until_ready(TIMEOUT).await;
        let api = client(&plane.kubeconfig()).await;
        create_secret(&api, NAMESPACE, "old").await;
        let snapshot = root.get(OLD, None).await.unwrap();
        assert_eq!(plane.command(&["rotate", "encryption-key"]).await.0, 0);
        plane.until_rotation(Encryption, TIMEOUT, |it| it.key == 2 && !it.in_progress).await;
        plane.stop().await;

        root.put(OLD, snapshot.kvs()[0].value(), None).await.unwrap();
        root.put(LOST, "k8s:enc:secretbox:v1:key0:value", None).await.unwrap();
        etcd.up(&mut plane, "a", &[]);
        let message = format!("{LOST} in etcd needs the secretbox key \"key0\"");
        let reason = Reason::EncryptionKeyMissing;
        plane.until_verdict("the key is named", TIMEOUT, |it| it.find(reason, &message).is_some()).await;
        root.delete(LOST, None).await.unwrap();
        plane.until_ready(TIMEOUT).await;
        plane.until_verdict("no key is missing", TIMEOUT, |it| it.find(reason, "").is_none()).await;
        assert!(has_secret(&api, NAMESPACE, "old").await);
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_role_is_named_with_its_remedy() {
    let etcd = Etcd::start(&TestCa::new("etcd")).await;
    let (mut root, mut plane) = (etcd.client("root").await, LocalPlane::planned(&[]));
    etcd.up(&mut plane, "a", &[]);
    plane.until_ready(TIMEOUT).await;
    let before = plane.instance(API_SERVER).await;

    root.user_revoke_role("a", "a").await.unwrap();
    let has_remedy = |it: &base_status::Problem| it.remedy.contains("--prefix readwrite /a/`");
    plane
        .until_verdict("the denial is named", TIMEOUT, |it| {
            it.find(Reason::EtcdAccessDenied, "permission denied").is_some_and(has_remedy)
        })
        .await;

    root.user_grant_role("a", "a").await.unwrap();
    plane.until_verdict("the problems have ended", TIMEOUT, |it| it.health == Health::Ready).await;
    assert_eq!(plane.instance(API_SERVER).await.pid, before.pid);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_or_dead_etcd_makes_a_sleeping_control_plane_unavailable() {
    Box::pin(with_slow_polling(async {
        let etcd = Etcd::start(&TestCa::new("etcd")).await;
        let (mut root, mut plane) = (etcd.client("root").await, LocalPlane::planned(&[]));
        etcd.up(&mut plane, "a", &["--set=hibernation.after=3s,hibernation.freezeFor=1h"]);
        plane.until_ready(TIMEOUT).await;
        plane.until_asleep(TIMEOUT).await;

        let alarm = eventually("another tenant has filled etcd", TIMEOUT, async || {
            while root.put("/ab/large", vec![0; 1 << 20], None).await.is_ok() {}
            let raised = root.alarm(AlarmAction::Get, AlarmType::None, None).await.unwrap();
            raised.alarms().first().cloned().ok_or("no alarm")
        })
        .await;
        until_unavailable(&plane, Reason::EtcdRejectsWrites, "database space exceeded").await;
        assert_eq!(plane.command(&["wait", "--timeout=3s"]).await.0, 3);

        let revision = root.delete("/ab/large", None).await.unwrap().header().unwrap().revision();
        root.compact(revision, Some(etcd_client::CompactionOptions::new().with_physical())).await.unwrap();
        root.defragment().await.unwrap();
        let mut member = AlarmOptions::new();
        member.with_member(alarm.member_id());
        root.alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(member)).await.unwrap();
        plane.until_verdict("etcd has recovered", TIMEOUT, |it| it.health == Health::Asleep).await;

        root.delete("/a/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
        until_unavailable(&plane, Reason::EtcdDataLost, "no longer has the owner key").await;

        etcd.process.signal(Signal::SIGKILL).unwrap();
        until_unavailable(&plane, Reason::EtcdUnavailable, "cannot read from the external etcd").await;
        assert!(plane.instance(API_SERVER).await.signals.frozen);
    }))
    .await;
}
