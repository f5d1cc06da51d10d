//! client-go and our own client keep their connections to an overloaded API server, and close those
//! to a dead one.

use std::cell::Cell;
use std::path::Path;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use base_names::timings::Keepalive;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Namespace;
use kube::Client;
use kube::api::{Api, WatchParams};
use net::tls::{TlsFiles, watching_client};
use test_harness::{
    Frozen, Instance, LocalPlane, SMALLEST, component, eventually, median, nft_drop_rule,
    reexec_in_namespaces, shell,
};
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep};

const TIMEOUT: Duration = Duration::from_secs(30);
/// A client whose probes fail would lose three connections in this time.
const OVERLOAD_DURATION: Duration = Duration::from_secs(30);
const CONCURRENT_REQUESTS: usize = 32;
const LOSS_PERCENT: u32 = 3;
const NOTICES_WITHIN: Duration = Duration::from_secs(10);

/// The connections of a client that opens a new one for each watch.
#[derive(Debug, Default)]
struct Connections {
    opened: Cell<u32>,
    is_watching: Cell<bool>,
}

impl Connections {
    fn open_next(&self) {
        self.opened.set(self.opened.get() + 1);
        self.is_watching.set(false);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_survive_overload_and_leave_a_dead_server() {
    if !reexec_in_namespaces(&["--net"], Duration::from_secs(300)).await {
        return;
    }
    shell("ip link set lo up").await;
    let plane = LocalPlane::ready(&SMALLEST).await;
    let api_server = plane.instance("kube-apiserver-0").await;
    // The clients bypass the load balancer, which would close their connections for them.
    let port = api_server.child_flag("secure-port").unwrap();
    let server = format!("https://127.0.0.1:{port}");
    let (kubeconfig, directory) = (plane.kubeconfig(), tempfile::tempdir().unwrap());
    let client = watching_client(&server, &credentials(&kubeconfig, directory.path()).await).unwrap();

    let (go, rust) = (Connections::default(), Connections::default());
    let both_watch = |expected: bool| {
        let watching = [go.is_watching.get(), rust.is_watching.get()];
        if watching == [expected; 2] { Ok(()) } else { Err(format!("client-go: {go:?}, Rust: {rust:?}")) }
    };
    let scenario = Box::pin(async {
        eventually("both clients watch", TIMEOUT, async || both_watch(true)).await;
        drop_packets(&port, LOSS_PERCENT).await;
        overload(&api_server, &client).await;
        assert_eq!((go.opened.get(), rust.opened.get()), (1, 1), "connections of client-go and Rust");

        drop_packets(&port, 100).await;
        let died = Instant::now();
        eventually("both clients give up", NOTICES_WITHIN, async || both_watch(false)).await;
        println!("both clients noticed the dead server within {:?}", died.elapsed());
        shell("nft delete table ip loss").await;
    });
    tokio::select! {
        () = scenario => {}
        () = watch_with_kubectl(&kubeconfig, &server, directory.path(), &go) => unreachable!(),
        () = watch_with_rust(&client, &rust) => unreachable!(),
    }
}

/// kubectl exits when its watch loses the connection.
async fn watch_with_kubectl(kubeconfig: &Path, server: &str, cache: &Path, connections: &Connections) {
    loop {
        connections.open_next();
        let mut kubectl = tokio::process::Command::new(component("kubectl"))
            .args(["get", "--raw=/api/v1/namespaces?watch=true", "--server", server])
            .envs([("KUBECONFIG", kubeconfig), ("KUBECACHEDIR", cache)])
            .envs(Keepalive::API_CLIENT.client_go_variables())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut events = kubectl.stdout.take().unwrap();
        while events.read_u8().await.is_ok() {
            connections.is_watching.set(true);
        }
    }
}

async fn watch_with_rust(client: &Client, connections: &Connections) {
    let (namespaces, parameters) = (Api::<Namespace>::all(client.clone()), WatchParams::default());
    loop {
        connections.open_next();
        let Ok(events) = namespaces.watch(&parameters, "0").await else { continue };
        let mut events = pin!(events);
        while let Some(Ok(_)) = events.next().await {
            connections.is_watching.set(true);
        }
    }
}

/// Saturates the API server with lists, and lets it run for 25 ms of every 100 ms, as a CPU limit does.
async fn overload(api_server: &Instance, client: &Client) {
    let end = Instant::now() + OVERLOAD_DURATION;
    let throttle = async {
        while Instant::now() < end {
            let frozen = Frozen::of(api_server);
            sleep(Duration::from_millis(75)).await;
            drop(frozen);
            sleep(Duration::from_millis(25)).await;
        }
    };

    let send_lists = async || {
        let mut latencies = Vec::new();
        while Instant::now() < end {
            let began = Instant::now();
            let request = http::Request::get("/apis/rbac.authorization.k8s.io/v1/clusterroles");
            if client.request_text(request.body(Vec::new()).unwrap()).await.is_ok() {
                latencies.push(began.elapsed());
            }
        }
        latencies
    };

    let ((), latencies) = tokio::join!(throttle, join_all((0..CONCURRENT_REQUESTS).map(|_| send_lists())));
    let latencies = latencies.concat();
    assert!(latencies.len() >= CONCURRENT_REQUESTS, "the load did not reach the API server");
    println!("{} lists under overload took {:?} at the median", latencies.len(), median(&latencies));
}

/// Drops packets in both directions. They are dropped on arrival, so that the sender gets no error.
async fn drop_packets(port: &str, percent: u32) {
    let rule = nft_drop_rule(percent);
    shell(&format!(
        "nft 'add table ip loss; add chain ip loss arriving {{ type filter hook input priority 0; }}; \
         add rule ip loss arriving tcp dport {port} {rule}; add rule ip loss arriving tcp sport {port} {rule}'"
    ))
    .await;
}

/// Writes the credentials that are embedded in `kubeconfig` to `directory`.
async fn credentials(kubeconfig: &Path, directory: &Path) -> TlsFiles {
    let extract = async |field: &str| {
        let file = directory.join(field);
        shell(&format!(
            "{} config view --kubeconfig={} --flatten --output=jsonpath={{..{field}}} | base64 -d >{}",
            component("kubectl").display(),
            kubeconfig.display(),
            file.display()
        ))
        .await;
        file
    };
    TlsFiles {
        authority: extract("certificate-authority-data").await,
        certificate: extract("client-certificate-data").await,
        key: extract("client-key-data").await,
    }
}
