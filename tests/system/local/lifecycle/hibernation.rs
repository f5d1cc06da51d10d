//! Lets control planes fall asleep, and wakes them with an unmodified kubectl.

use std::path::PathBuf;
use std::time::Duration;

use base_process::{ChildExit, Spawn, capture};
use futures_util::future::join_all;
use pki_certificates::RotationTarget;
use tempfile::TempDir;
use test_harness::{
    Backups, Change, Frozen, Instance, LocalPlane, Plane as _, RowState, SMALLEST, client, component,
    create_secret, eventually, has_secret, kill_if_running, median, repository_root, rounds,
    with_slow_polling,
};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::scenarios::hibernation::{assert_checks_do_not_wake, change_while_asleep};

const TIMEOUT: Duration = Duration::from_secs(90);
const API_SERVER: &str = "kube-apiserver-0";
const FREEZE: &str = "--set=hibernation.after=1s,hibernation.freezeFor=1h";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SLEEPERS: [&str; 4] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "cluster-bootstrap"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_wakes_it_and_succeeds() {
    // The shutdown delay is the time in which a client can find the API server falling asleep.
    let delay = "--set=apiServer.shutdown.delay=2s";
    let (plane, user) = User::with_plane(&["--set=hibernation.after=1s", delay]).await;
    let mut times = Vec::new();
    for round in 0..rounds(4, 50) {
        let is_early = round % 3 == 2;
        if is_early {
            let is_stopping =
                |it: &Instance| it.name == API_SERVER && it.state == RowState::Asleep && it.pid.is_some();
            plane.until("the API server is falling asleep", TIMEOUT, |all| all.iter().any(is_stopping)).await;
        } else {
            plane.until_asleep(TIMEOUT).await;
        }
        let began = Instant::now();
        let result = if round % 2 == 0 { user.write(round).await } else { user.read(round - 1).await };
        let took = began.elapsed();
        println!("round {round}: {took:.2?}{}", if is_early { ", while it fell asleep" } else { "" });
        result.unwrap();
        times.push(took);
    }
    println!("wake: median {:.2?}, longest {:.2?}", median(&times), times.iter().max().unwrap());

    // Each client has its own connection.
    plane.until_asleep(TIMEOUT).await;
    let mut writes = JoinSet::new();
    for number in 0..50 {
        let admin = client(&plane.kubeconfig()).await;
        writes.spawn(async move { create_secret(&admin, "default", &format!("held-{number}")).await });
    }
    writes.join_all().await;

    // The controllers wake too.
    user.kubectl(ADMIN, &["create", "namespace", "late"]).await.unwrap();
    let wait = ["wait", "--for=create", "--namespace=late", "serviceaccount/default", "--timeout=60s"];
    user.kubectl(ADMIN, &wait).await.unwrap();
    plane.until_asleep(TIMEOUT).await;
    let (code, _, errors) = plane.command(&["kubeconfig", "--ttl=1h"]).await;
    assert_eq!(code, 0, "{errors}");
    let all = plane.until_asleep(TIMEOUT).await.rows;
    assert!(all.iter().all(|it| it.restarts == 0), "a wake is not a restart: {all:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cron_job_keeps_it_awake_and_runs() {
    let (plane, user) = User::with_plane(&["--set=hibernation.after=2s,lowPower=true"]).await;
    plane.until_asleep(TIMEOUT).await;
    let create = ["create", "cronjob", "report", "--image=report", "--schedule=* * * * *"];
    user.kubectl(ADMIN, &create).await.unwrap();
    let is_explained = |it: &Instance| it.details.values().any(|it| it.contains("could miss a run: 1"));
    plane.until("the status has the reason", TIMEOUT, |all| all.iter().any(is_explained)).await;

    // Without a client, past the next full minute.
    let began = Instant::now();
    let has_waited = |all: &[Instance]| {
        assert!(all.iter().all(|it| it.name != API_SERVER || it.state != RowState::Asleep), "{all:#?}");
        began.elapsed() > Duration::from_secs(75)
    };
    with_slow_polling(plane.until("the run is due", TIMEOUT, has_waited)).await;
    let wait = ["wait", "--for=jsonpath={.status.lastScheduleTime}", "cronjob/report", "--timeout=0"];
    user.kubectl(ADMIN, &wait).await.unwrap();

    user.kubectl(ADMIN, &["delete", "cronjob", "report"]).await.unwrap();
    plane.until_asleep(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_wake_closes_the_connection_and_loses_nothing() {
    let (mut plane, user) = User::with_plane(&["--set=hibernation.after=1s"]).await;
    user.write(0).await.unwrap();
    let assert_fails = async |cause: &str| {
        let error = user.write(1).await.unwrap_err();
        assert!(!error.contains("timeout") && !error.contains("Forbidden"), "{error}");
        let is_explained = |it: &Instance| it.name == API_SERVER && !it.ready && it.reason.contains(cause);
        plane.until("the status has the cause", TIMEOUT, |all| all.iter().any(is_explained)).await;
    };
    let recovers = async || eventually("the data is back", TIMEOUT, async || user.read(0).await).await;

    plane.until_asleep(TIMEOUT).await;
    std::fs::remove_file(user.tokens()).unwrap();
    assert_fails("tokens.csv").await;
    user.write_tokens();
    recovers().await;

    plane.until_asleep(TIMEOUT).await;
    // The supervisor would replace a hung etcd.
    let etcd = plane.instance("etcd-0").await;
    let frozen = (Frozen::supervisor_of(&etcd), Frozen::of(&etcd));
    let before = wake_timeouts(&plane).await;
    assert_fails("etcd").await;
    assert!(wake_timeouts(&plane).await > before);
    drop(frozen);
    recovers().await;
    assert!(user.read(1).await.unwrap_err().contains("NotFound"), "a closed connection wrote nothing");

    plane.until_asleep(TIMEOUT).await;
    assert_eq!(plane.stop().await, ChildExit::Exited(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_clients_and_rotations_keep_it_awake() {
    let backups = Backups::in_directory();
    let mut plane = backups.source(&[
        "--etcd=1",
        "--set=controllerManager.replicas=1",
        "--set=scheduler.replicas=1",
        "--set=hibernation.after=3s",
        "--set=certificateAuthority.lifetimes.apiserver-serving=30s",
        "--set=certificateAuthority.rotation.certificateAuthorityOverlap=5s",
    ]);
    plane.start();
    plane.until_ready(TIMEOUT).await;

    // A fake kubelet: like a real one, it keeps a watch open. It uses only one of two API servers.
    let admin = client(&plane.kubeconfig()).await;
    let nodes = kube::Api::<k8s_openapi::api::core::v1::Node>::all(admin.clone());
    let watch = nodes.watch(&kube::api::WatchParams::default(), "0").await.unwrap();
    let is_idle = |it: &Instance| it.signals.idle;
    plane.until("the other API server is idle", TIMEOUT, |all| all.iter().any(is_idle)).await;
    through_a_renewal(&plane, |it| it.state == RowState::Running).await;
    let revision = create_secret(&admin, "default", "last").await;
    drop((watch, nodes, admin));

    let all = plane.until_asleep(TIMEOUT).await.rows;
    let backup = all.iter().find_map(|it| it.backup.clone()).unwrap();
    assert!(backup.latest_revision >= Some(revision.unsigned_abs()), "{backup:?}");
    through_a_renewal(&plane, |it| it.state == RowState::Asleep).await;
    let (code, table, _) = plane.command(&["status"]).await;
    assert!(code == 0 && table.starts_with("Asleep: "), "{table}");

    assert_checks_do_not_wake(&plane).await;
    // Each of these has a step that needs an API server.
    let changes = [Change::RevokeAdminKubeconfig, Change::Rotate(RotationTarget::CertificateAuthorities)];
    Box::pin(change_while_asleep(&plane, &changes)).await;
    assert!(has_secret(&client(&plane.kubeconfig()).await, "default", "last").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_api_server_is_thawed_unless_it_is_outdated_or_dead() {
    let (mut plane, user) = User::with_plane(&[FREEZE]).await;
    let first = until_frozen(&plane, None).await;
    let began = Instant::now();
    user.write(0).await.unwrap();
    println!("thawed by a write in {:.2?}", began.elapsed());
    assert_eq!(until_frozen(&plane, None).await, first);

    // After a restart of etcd, the first write succeeds, and the controllers' watches see it.
    let etcd = plane.instance("etcd-0").await.pid;
    kill_if_running(etcd);
    let is_back = |it: &Instance| it.name == "etcd-0" && it.ready && it.pid != etcd;
    plane.until("etcd is back", TIMEOUT, |all| all.iter().any(is_back)).await;
    user.kubectl(ADMIN, &["create", "namespace", "late"]).await.unwrap();
    let wait = ["wait", "--for=create", "--namespace=late", "serviceaccount/default", "--timeout=60s"];
    user.kubectl(ADMIN, &wait).await.unwrap();
    assert_eq!(until_frozen(&plane, None).await, first);

    // Like the OOM killer.
    kill_if_running(first);
    let is_gone = |it: &Instance| it.name == API_SERVER && it.state == RowState::Asleep && it.pid.is_none();
    plane.until("it sleeps without a child", TIMEOUT, |all| all.iter().any(is_gone)).await;
    user.read(0).await.unwrap();
    let second = until_frozen(&plane, Some(first)).await;

    // A new key replaces the child without a client.
    plane.apply(&Change::Rotate(RotationTarget::Encryption)).await;
    assert_eq!(plane.until_settled(test_harness::SETTLE_TIMEOUT).await, test_harness::Settled::Complete);
    until_frozen(&plane, Some(second)).await;
    assert_eq!(plane.stop().await, ChildExit::Exited(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_renewal_replaces_a_frozen_api_server() {
    // A renewal follows after half of the lifetime. That leaves time for a start and a freeze.
    let lifetime = "--set=certificateAuthority.lifetimes.apiserver-serving=80s";
    let (plane, user) = User::with_plane(&[FREEZE, lifetime]).await;
    let first = until_frozen(&plane, None).await;
    let endpoint = plane.instance(API_SERVER).await.endpoint;
    let old_expiry = serving_expiry(&endpoint).await.unwrap();
    until_frozen(&plane, Some(first)).await;
    assert!(serving_expiry(&endpoint).await.unwrap() > old_expiry, "replaced without a renewal");
    user.write(0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_freeze_ends_in_a_stop_and_etcd_is_compacted_without_an_api_server() {
    let values = [
        "--set=hibernation.after=1s,hibernation.freezeFor=5s,apiServer.shutdown.delay=1s",
        "--set=apiServer.extraArgs={--etcd-compaction-interval=2s}",
    ];
    let plane = LocalPlane::ready(&[&SMALLEST[..], &values].concat()).await;
    until_frozen(&plane, None).await;
    let members = test_harness::EtcdMember::all(&plane).await.unwrap();
    let has_stopped = |all: &[Instance]| {
        let woke = |it: &Instance| it.component == "kube-controller-manager" && it.pid.is_some();
        assert!(!all.iter().any(woke), "{all:#?}");
        all.iter().any(|it| it.name == API_SERVER && it.state == RowState::Asleep && it.pid.is_none())
    };
    plane.until("the API server has stopped", TIMEOUT, has_stopped).await;

    let mut etcd = members[0].client.clone();
    let old = etcd.put("test", "old", None).await.unwrap().header().unwrap().revision();
    etcd.put("test", "new", None).await.unwrap();
    eventually("the old revision is compacted", TIMEOUT, async || {
        match etcd.clone().get("test", Some(etcd_client::GetOptions::new().with_revision(old))).await {
            Err(error) if error.to_string().contains("compacted") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert_eq!(plane.instance(API_SERVER).await.pid, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: starts twenty control planes"]
async fn twenty_frozen_control_planes_wake_at_once_and_no_write_fails() {
    let preset = repository_root().join("charts/hosted-control-plane/values-small.yaml");
    let preset = format!("--values={}", preset.display());
    let mut planes = Vec::new();
    for _ in 0..10 {
        let pair = [(); 2].map(|()| LocalPlane::starting(&[&preset, FREEZE]));
        for plane in pair {
            with_slow_polling(plane.until_ready(TIMEOUT * 2)).await;
            planes.push(plane);
        }
    }
    let mut clients = Vec::new();
    for plane in &planes {
        with_slow_polling(until_frozen(plane, None)).await;
        clients.push(client(&plane.kubeconfig()).await);
    }
    let began = Instant::now();
    let writes = clients.iter().map(|admin| async move {
        create_secret(admin, "default", "woken").await;
        began.elapsed()
    });
    let times = tokio::time::timeout(TIMEOUT, join_all(writes)).await.expect("all writes return");
    println!("20 wakes: median {:.2?}, longest {:.2?}", median(&times), times.iter().max().unwrap());
}

/// Waits until the control plane sleeps with a frozen API server other than `old`. Returns its PID.
async fn until_frozen(plane: &LocalPlane, old: Option<u32>) -> u32 {
    eventually("the API server is frozen", TIMEOUT, async || {
        let status = plane.status().await;
        status.check_asleep()?;
        let row = status.row(API_SERVER).unwrap();
        let pid =
            row.pid.filter(|_| row.signals.frozen && row.pid != old).ok_or_else(|| format!("{row:?}"))?;
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        if stat.contains(") T ") { Ok(pid) } else { Err(stat) }
    })
    .await
}

async fn wake_timeouts(plane: &LocalPlane) -> u32 {
    net::tls::install_provider();
    let endpoint = plane.instance(API_SERVER).await.endpoint;
    net::health::HealthClient::new(TIMEOUT).unwrap().status(&endpoint).await.unwrap().wake_timeouts
}

/// Returns when the serving certificate expires, according to the supervisor at `endpoint`.
async fn serving_expiry(endpoint: &str) -> Result<time::OffsetDateTime, String> {
    net::tls::install_provider();
    let supervisor = net::health::HealthClient::new(Duration::from_secs(5)).unwrap();
    let certificates = supervisor.status(endpoint).await.map_err(|error| error.to_string())?.certificates;
    let serving = certificates.iter().find(|it| it.profile == "apiserver-serving");
    serving.map(|it| it.not_after).ok_or_else(|| format!("{certificates:?}"))
}

/// Asserts that `holds` for every sleeper, under TCP health checks and `pilothouse status`, for one
/// whole period between two renewals of an API server's certificate.
async fn through_a_renewal(plane: &LocalPlane, holds: impl Fn(&Instance) -> bool) {
    let endpoint = plane.instance(API_SERVER).await.endpoint;
    let mut seen = std::collections::BTreeSet::new();
    eventually("two renewals", TIMEOUT, async || {
        drop(TcpStream::connect(("127.0.0.1", plane.port())).await.unwrap());
        for instance in plane.instances().await?.iter().filter(|it| SLEEPERS.contains(&it.component.as_str()))
        {
            assert!(holds(instance) || instance.state == RowState::Unresponsive, "{instance:#?}");
        }
        seen.insert(serving_expiry(&endpoint).await?);
        if seen.len() > 2 { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

const ADMIN: &[&str] = &[];
/// A starting API server responds with 403 to this user, but not to `system:masters`.
const ALICE: &[&str] = &["--user=alice"];

/// A user with a static token, who may use ConfigMaps through RBAC.
struct User {
    directory: TempDir,
}

impl User {
    async fn with_plane(arguments: &[&str]) -> (LocalPlane, Self) {
        let user = Self { directory: TempDir::new().unwrap() };
        user.write_tokens();
        let tokens = format!("--set=apiServer.extraArgs={{--token-auth-file={}}}", user.tokens().display());
        let plane = LocalPlane::ready(&[&SMALLEST, arguments, &[&tokens]].concat()).await;
        std::fs::copy(plane.kubeconfig(), user.directory.path().join("kubeconfig")).unwrap();
        for command in [
            "config set-credentials alice --token=secret",
            "create role maps --verb=get,create --resource=configmaps",
            "create rolebinding maps --role=maps --user=alice",
        ] {
            user.kubectl(ADMIN, &command.split(' ').collect::<Vec<_>>()).await.unwrap();
        }
        let allowed = async || user.kubectl(ALICE, &["auth", "can-i", "create", "configmaps"]).await;
        eventually("the binding applies", TIMEOUT, allowed).await;
        (plane, user)
    }

    fn tokens(&self) -> PathBuf {
        self.directory.path().join("tokens.csv")
    }

    fn write_tokens(&self) {
        base_fs::write_private(&self.tokens(), b"secret,alice,1\n").unwrap();
    }

    /// Sends one POST. Without `--raw`, kubectl would first send a read, which it repeats on failure.
    async fn write(&self, number: usize) -> Result<(), String> {
        let file = self.directory.path().join("object.json");
        let object = serde_json::json!({ "metadata": { "name": format!("map-{number}") } });
        base_fs::write_private(&file, object.to_string().as_bytes()).unwrap();
        self.kubectl(ALICE, &["create", "--raw", CONFIG_MAPS, "-f", file.to_str().unwrap()]).await
    }

    async fn read(&self, number: usize) -> Result<(), String> {
        self.kubectl(ALICE, &["get", "--raw", &format!("{CONFIG_MAPS}/map-{number}")]).await
    }

    async fn kubectl(&self, user: &[&str], arguments: &[&str]) -> Result<(), String> {
        let spawn = Spawn::new(component("kubectl"))
            .environment("KUBECONFIG", self.directory.path().join("kubeconfig"))
            .environment("KUBECACHEDIR", self.directory.path())
            .arguments([user, arguments].concat())
            .allow_any_thread();
        let captured = capture(&spawn, TIMEOUT * 2).await.unwrap();
        let error = String::from_utf8_lossy_owned(captured.stderr);
        if captured.exit == ChildExit::Exited(0) { Ok(()) } else { Err(error) }
    }
}
