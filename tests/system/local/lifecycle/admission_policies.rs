//! A new API server gets clients only after its admission policies work, unless no other one serves.

use std::time::Duration;

use base_process::Signal;
use kube::api::PostParams;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::core::Request;
use kube::{Client, Config};
use serde_json::{Value, json};
use test_harness::{Instance, LocalPlane, START_TIMEOUT, eventually, rounds, send_signal};
use tokio::time::{Instant, MissedTickBehavior, interval};

const SERVERS: [&str; 2] = ["kube-apiserver-0", "kube-apiserver-1"];
/// Well below the wait for the policies, which is 35 s.
const PROMPTLY: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_fails_while_api_servers_are_replaced() {
    net::tls::install_provider();
    let values = "--set=controllerManager.replicas=1,scheduler.replicas=1,apiServer.shutdown.delay=3s";
    let plane = &LocalPlane::ready(&["--api-servers=2", "--etcd=1", values]).await;
    restart_child(plane, SERVERS[0]).await;
    until(plane, SERVERS[0], "is ready without policies", PROMPTLY, |it| it.ready).await;

    Box::pin(add_policies(plane)).await;
    let replacements = async {
        for name in SERVERS.into_iter().cycle().take(rounds(1, 20)) {
            let (old, began) = (plane.instance(name).await.supervisor_pid, Instant::now());
            send_signal(old.unwrap(), Signal::SIGTERM);
            until(plane, name, "is replaced", START_TIMEOUT, |it| it.ready && it.supervisor_pid != old).await;
            assert_eq!(check_policies(plane, name).await, Ok(()), "{name} is ready");
            println!("{name} was replaced in {:?}", began.elapsed());
            // The proxy learns of the new API server with its next probe.
            write_through_proxy(plane, 10).await;
        }
    };
    tokio::select! {
        () = Box::pin(replacements) => {}
        () = Box::pin(write_through_proxy(plane, usize::MAX)) => {}
    }

    restart_child(plane, SERVERS[0]).await;
    write_through_proxy(plane, 10).await;
    assert!(!plane.instance(SERVERS[0]).await.ready, "a restarted child waits too");
    send_signal(plane.instance(SERVERS[1]).await.pid.unwrap(), Signal::SIGKILL);
    until(plane, SERVERS[0], "is ready as the only API server", PROMPTLY, |it| it.ready).await;
}

async fn until(
    plane: &LocalPlane,
    name: &str,
    what: &str,
    timeout: Duration,
    wanted: impl Fn(&Instance) -> bool,
) {
    plane
        .until(&format!("{name} {what}"), timeout, |all| all.iter().any(|it| it.name == name && wanted(it)))
        .await;
}

/// Returns when the new child passes /readyz.
async fn restart_child(plane: &LocalPlane, name: &str) {
    let old = plane.instance(name).await.pid;
    send_signal(old.unwrap(), Signal::SIGKILL);
    until(plane, name, "has a new child", START_TIMEOUT, |it| {
        let waits = format!("{} {:?}", it.reason, it.last_observation).contains("admission policies");
        it.pid.is_some() && it.pid != old && (it.ready || waits)
    })
    .await;
}

async fn add_policies(plane: &LocalPlane) {
    let client = connect(plane, plane.port()).await;
    for document in include_str!("admission_policies.yaml").split("---\n") {
        let object: Value = serde_saphyr::from_str(document).unwrap();
        eventually(document, START_TIMEOUT, async || create(&client, &object).await).await;
    }
    for name in SERVERS {
        eventually("both policies apply", START_TIMEOUT, async || check_policies(plane, name).await).await;
    }
}

async fn check_policies(plane: &LocalPlane, name: &str) -> Result<(), String> {
    let port = plane.instance(name).await.replica().flag("secure-port")?;
    let client = connect(plane, port.parse().unwrap()).await;
    match (create(&client, &widget(1)).await?, create(&client, &widget(11)).await) {
        (created, Err(why)) if created["mutated"] == true && why.contains("too heavy") => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

/// Each write has a new connection, so that a new API server gets writes as soon as it is ready.
async fn write_through_proxy(plane: &LocalPlane, count: usize) {
    let mut ticks = interval(Duration::from_millis(200));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for _ in 0..count {
        ticks.tick().await;
        let created = create(&connect(plane, plane.port()).await, &widget(1)).await.expect("no write fails");
        assert_eq!(created["mutated"], true);
    }
}

fn widget(weight: u32) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"generateName": "w-"}, "weight": weight})
}

async fn create(client: &Client, object: &Value) -> Result<Value, String> {
    let [version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap());
    let path = format!("/apis/{version}/{kind}s").to_lowercase().replace("policys", "policies");
    let request = Request::new(path).create(&PostParams::default(), object.to_string().into_bytes());
    client.request(request.unwrap()).await.map_err(|error| format!("{error:?}"))
}

async fn connect(plane: &LocalPlane, port: u16) -> Client {
    let kubeconfig = Kubeconfig::read_from(plane.kubeconfig()).unwrap();
    let options = KubeConfigOptions::default();
    let mut configuration = Box::pin(Config::from_custom_kubeconfig(kubeconfig, &options)).await.unwrap();
    configuration.cluster_url = format!("https://127.0.0.1:{port}").parse().unwrap();
    configuration.default_retry = false;
    Client::try_from(configuration).unwrap()
}
