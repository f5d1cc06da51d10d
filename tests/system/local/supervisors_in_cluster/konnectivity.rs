//! Tests the tunnel with the real kube-apiserver, konnectivity server and agent.
//!
//! The agent runs in a second network namespace, the worker. Both namespaces have the address
//! [`POD_IP`], as when both clusters use the default Pod subnet.

pub(super) mod page;

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base_names::Component;
use base_process::{Child, ChildExit, Output, Signal, Spawn};
use base64::Engine as _;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, PostParams};
use nix::sched::{CloneFlags, setns};
use serde_json::{Value, json};
use test_harness::{Process, Writer, client, component, eventually, node_tool, reexec_in_namespaces, shell};

use self::page::{Pages, balance};
use super::management::{Management, NAMESPACE, peers_of};
use super::pod::{prepare_pod, until_reported};
use super::{TEST_TIMEOUT, TIMEOUT, TRUST};

const POD_IP: &str = "10.244.0.9";
const SERVICE: &str = "192.0.2.1";
const API_SERVER: &str = "192.0.2.2";
const SERVERS: [&str; 3] = ["192.0.2.11", "192.0.2.12", "192.0.2.13"];
const SUPERVISORS: &str = "demo-konnectivity-addresses.tenants.svc";
const AUDIENCE: &str = "system:konnectivity-server";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_servers_reach_only_the_workers_network_and_survive_a_rollout() {
    if !reexec_in_namespaces(&["--net", "--mount"], TEST_TIMEOUT).await {
        return;
    }
    let management = Management::new(&[]).await;
    let cluster = Cluster::new(&management, Duration::ZERO).await;
    let pages = Pages::new(POD_IP);
    let in_management = pages.serve(TcpListener::bind((POD_IP, 443)).unwrap(), "management");
    let operators_webhook = pages.serve(TcpListener::bind((POD_IP, 8443)).unwrap(), "operator");
    let on_worker = pages.serve(listen_on_worker(443), "worker");

    // Everything becomes ready without an agent, and nothing falls back to a direct connection.
    let mut servers = [cluster.server(0).await, cluster.server(1).await];
    let _api_server = cluster.api_server().await;
    let why = cluster.page(443).await.unwrap_err();
    assert!(why.contains("no konnectivity agent is connected"), "{why}");
    let hosted = client(&cluster.kubeconfig).await;
    let maps: Api<ConfigMap> = Api::namespaced(hosted.clone(), NAMESPACE);
    let write = async || {
        let map = serde_json::from_value(json!({ "metadata": { "generateName": "x-" } })).unwrap();
        maps.create(&PostParams::default(), &map).await.map(drop).map_err(|error| error.to_string())
    };
    cluster.webhook(443, &pages).await;
    eventually("a webhook with a URL needs an agent too", TIMEOUT, async || match write().await {
        Err(why) if why.contains("no konnectivity agent is connected") => Ok(()),
        other => Err(other),
    })
    .await;

    cluster.only_valid_tokens_are_accepted(&servers).await;
    let _agent = cluster.agent("worker", "agent", &cluster.token("konnectivity-agent", AUDIENCE).await);
    for server in &servers {
        until_agents(server, 1).await;
    }
    assert_eq!(eventually("a page", TIMEOUT, async || cluster.page(443).await).await, "worker");
    write().await.unwrap();

    // Both servers are replaced while a fail-closed webhook is called 20 times per second.
    let writer = Writer::start(hosted, NAMESPACE, Duration::from_millis(50));
    for server in &servers {
        server.signal(Signal::SIGTERM);
    }
    // The server that handles its signal first may hand over to the other, which then waits alone.
    let waiting = ["no other konnectivity server is running"];
    tokio::select! {
        () = until_reported(&servers[0], &waiting) => {}
        () = until_reported(&servers[1], &waiting) => {}
    }
    let (successor, connections) = (cluster.server(2).await, on_worker.load(Ordering::Relaxed));
    for server in &mut servers {
        assert_eq!(server.exited(TIMEOUT).await, ChildExit::Exited(0), "{}", server.name());
    }
    write().await.unwrap();
    let report = writer.stop_and_check().await;
    println!("rollout: {} writes, longest gap {:?}", report.acknowledged.len(), report.longest_gap);
    assert!(report.failed.is_empty(), "{:?}", report.failed);
    assert!(on_worker.load(Ordering::Relaxed) > connections, "the webhook's connection has moved");
    until_agents(&successor, 1).await;

    // apiServer.directEgress applies to webhook URLs, and never to proxy subresources.
    let why = cluster.page(8443).await.unwrap_err();
    assert!(why.contains("a konnectivity agent cannot connect to it (connection refused)"), "{why}");
    assert_eq!(operators_webhook.load(Ordering::Relaxed), 0);
    cluster.webhook(8443, &pages).await;
    eventually("the operator's webhook is called", TIMEOUT, async || {
        write().await?;
        if operators_webhook.load(Ordering::Relaxed) > 0 { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;

    // A webhook that names a Service bypasses the API server's HTTPS_PROXY.
    let named = Pages::new(&format!("page.{NAMESPACE}.svc"));
    let behind_service = named.serve(listen_on_worker(9443), "service");
    cluster.service_webhook(9443, &named).await;
    eventually("the Service's webhook is called", TIMEOUT, async || {
        write().await?;
        if behind_service.load(Ordering::Relaxed) > 0 { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
    assert_eq!(in_management.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_are_reached_although_one_worker_has_no_route() {
    if !reexec_in_namespaces(&["--net", "--mount"], TEST_TIMEOUT).await {
        return;
    }
    let management = Management::new(&[]).await;
    // konnectivity 0.37 assumes 5 ms for an agent without a successful dial, so it prefers the broken agent
    // to a distant one. Check that before you raise the default version.
    let cluster = Cluster::new(&management, Duration::from_millis(30)).await;
    shell(
        "ip netns add broken; ip link add second type veth peer name eth0 netns broken
         ip address add 198.51.100.1/24 dev second; ip link set second up
         ip -n broken address add 198.51.100.2/24 dev eth0; ip -n broken link set eth0 up
         ip -n broken link set lo up; ip -n broken route add 192.0.2.0/24 via 198.51.100.1",
    )
    .await;
    let pages = Pages::new(POD_IP);
    pages.serve(listen_on_worker(443), "worker");
    let servers = [cluster.server(0).await, cluster.server(1).await];
    let _api_server = cluster.api_server().await;
    let token = cluster.token("konnectivity-agent", AUDIENCE).await;
    let _agents = ["worker", "broken"].map(|node| cluster.agent(node, node, &token));
    for server in &servers {
        until_agents(server, 2).await;
    }
    eventually("a page", TIMEOUT, async || cluster.page(443).await).await;

    // Each port needs its own dial.
    let mut failed = Vec::new();
    for port in 9000..9040 {
        pages.serve(listen_on_worker(port), "worker");
        failed.extend(cluster.page(port).await.err());
    }
    // Agents are picked at random, so one dial in 256 fails. With a single attempt, half of them would.
    assert!(failed.len() <= 4, "{failed:?}");
}

/// The control plane of `pilothouse up`, which serves as both clusters, and its tunnel.
struct Cluster<'a> {
    management: &'a Management,
    /// The admin kubeconfig for the API server that uses the tunnel.
    kubeconfig: PathBuf,
}

impl<'a> Cluster<'a> {
    /// `distance` is the round-trip time between the agents and the servers.
    async fn new(management: &'a Management, distance: Duration) -> Self {
        shell(&format!(
            "mount -t tmpfs none /run; ip netns add worker
             ip link add uplink type veth peer name eth0 netns worker; ip link set uplink up
             for address in {SERVICE} {API_SERVER} {}; do ip address add $address/24 dev uplink; done
             ip -n worker address add 192.0.2.100/24 dev eth0; ip -n worker link set eth0 up
             ip -n worker link set lo up
             ip address add {POD_IP}/32 dev lo; ip -n worker address add {POD_IP}/32 dev lo",
            SERVERS.join(" ")
        ))
        .await;
        let service = tokio::net::TcpListener::bind((SERVICE, 8132)).await.unwrap();
        tokio::spawn(balance(
            service,
            SERVERS.map(|server| format!("{server}:8132").parse().unwrap()).into(),
            distance,
        ));
        for server in SERVERS {
            management.resolve(SUPERVISORS, server);
        }
        management.publish_trust("").await;
        management.account("demo", &[TRUST]).await;
        let kubeconfig = management.home("kubeconfig");
        let direct = std::fs::read_to_string(management.plane.kubeconfig()).unwrap();
        let tunneled = direct.replace(&management.server(), &format!("https://{API_SERVER}:6443"));
        assert_ne!(tunneled, direct);
        base_fs::write_private(&kubeconfig, tunneled.as_bytes()).unwrap();

        let cluster = Self { management, kubeconfig };
        // The hosted suite tests the narrow role that cluster-bootstrap creates.
        cluster
            .kubectl(&format!(
                "create clusterrolebinding tunnel --clusterrole=cluster-admin --user={AUDIENCE}"
            ))
            .await;
        for account in ["konnectivity-agent", "other"] {
            cluster.kubectl(&format!("-n kube-system create serviceaccount {account}")).await;
        }
        let spec =
            json!({ "serviceAccountName": "demo", "containers": [{ "name": "page", "image": "none" }] });
        management
            .create::<k8s_openapi::api::core::v1::Pod>(
                json!({ "metadata": { "name": "page" }, "spec": spec }),
            )
            .await;
        let status = json!({ "status": { "podIP": POD_IP, "podIPs": [{ "ip": POD_IP }] } });
        cluster.kubectl(&format!("-n {NAMESPACE} patch pod page --subresource=status -p '{status}'")).await;
        cluster
    }

    async fn kubectl(&self, line: &str) -> String {
        let (kubectl, kubeconfig) = (component("kubectl"), self.management.plane.kubeconfig());
        shell(&format!("{} --kubeconfig={} {line}", kubectl.display(), kubeconfig.display())).await
    }

    async fn start(&self, component: Component, name: &str, address: &str, mut values: Value) -> Process {
        self.management.admit(name, "demo", component, &[SERVICE, address]).await;
        values["peers"]["konnectivity"]["service"] = SUPERVISORS.into();
        let mut pod = prepare_pod(self.management, component, name, address, &values);
        pod.start();
        pod.until_ready(TIMEOUT).await;
        pod
    }

    async fn server(&self, index: usize) -> Process {
        let values = json!({
            "peers": {"kube-apiserver": {"url": self.management.server()}},
            "konnectivity": {"replicas": 2},
        });
        self.start(Component::Konnectivity, &format!("konnectivity-{index}"), SERVERS[index], values).await
    }

    async fn api_server(&self) -> Process {
        let values = json!({
            "peers": {"etcd": peers_of(&self.management.plane)["etcd"], "kube-apiserver": {"single": true}},
            "apiServer": {"directEgress": [format!("{POD_IP}:8443")]},
        });
        self.start(Component::KubeApiserver, "api", API_SERVER, values).await
    }

    async fn token(&self, account: &str, audience: &str) -> String {
        self.kubectl(&format!("-n kube-system create token {account} --audience={audience}")).await
    }

    /// Starts an agent without identifiers, which the server's own /readyz does not count.
    fn agent(&self, node: &str, name: &str, token: &str) -> Child {
        let file = self.management.home(&format!("{name}.token"));
        base_fs::write_private(&file, token.trim().as_bytes()).unwrap();
        let bundle = self.management.plane.state_directory().join("trust/cluster.crt");
        let line = format!(
            "exec ip netns exec {node} {} --proxy-server-host={SERVICE} --proxy-server-port=8132 --ca-cert={} \
             --service-account-token-path={} --kubeconfig={} --count-server-leases --server-count-source=max",
            node_tool("proxy-agent").display(),
            bundle.display(),
            file.display(),
            self.kubeconfig.display()
        );
        let log = Output::Append(self.management.home(&format!("{name}.log")));
        let spawn = Spawn::new("/bin/sh").arguments(["-c", &line]).output(log);
        spawn.death_signal(Some(Signal::SIGKILL)).allow_any_thread().start().unwrap()
    }

    async fn only_valid_tokens_are_accepted(&self, servers: &[Process]) {
        for (name, token) in [
            ("empty", String::new()),
            ("account", self.token("other", AUDIENCE).await),
            ("audience", self.token("konnectivity-agent", "https://kubernetes.default.svc").await),
        ] {
            let _agent = self.agent("worker", name, &token);
            eventually(&format!("the agent {name} is rejected"), TIMEOUT, async || {
                let log =
                    std::fs::read_to_string(self.management.home(&format!("{name}.log"))).unwrap_or_default();
                if log.contains("expected one server ID") { Ok(()) } else { Err(log) }
            })
            .await;
            for server in servers {
                assert_eq!(server.status().await.unwrap().signals.agents, Some(0));
            }
        }
    }

    /// Requests the Pod's page through the proxy subresource.
    async fn page(&self, port: u16) -> Result<String, String> {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/https:page:{port}/proxy/");
        let request = kube::core::Request::new(path).list(&kube::api::ListParams::default()).unwrap();
        client(&self.kubeconfig).await.request_text(request).await.map_err(|error| error.to_string())
    }

    /// Makes a fail-closed webhook at this port of [`POD_IP`] check all new ConfigMaps of the namespace.
    async fn webhook(&self, port: u16, pages: &Pages) {
        self.apply_webhook(json!({ "url": format!("https://{POD_IP}:{port}/") }), pages).await;
    }

    /// Like [`Self::webhook`], through a Service.
    async fn service_webhook(&self, port: u16, pages: &Pages) {
        let service = json!({ "metadata": { "name": "page" }, "spec": { "ports": [{ "name": "https", "port": 443 }] } });
        self.management.create::<Service>(service).await;
        let slice = json!({
            "metadata": { "name": "page", "labels": { "kubernetes.io/service-name": "page" } },
            "addressType": "IPv4",
            "endpoints": [{ "addresses": [POD_IP], "conditions": { "ready": true } }],
            "ports": [{ "name": "https", "port": port }],
        });
        self.management.create::<EndpointSlice>(slice).await;
        self.apply_webhook(json!({ "service": { "namespace": NAMESPACE, "name": "page" } }), pages).await;
    }

    async fn apply_webhook(&self, mut target: Value, pages: &Pages) {
        target["caBundle"] = base64::engine::general_purpose::STANDARD.encode(&pages.certificate).into();
        let webhook: Value = json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingWebhookConfiguration",
            "metadata": { "name": "page" },
            "webhooks": [{
                "name": "page.example.com",
                "clientConfig": target,
                "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"] }],
                "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": NAMESPACE } },
                // The API server of `pilothouse up` has no tunnel, and controllers write through it.
                "matchConditions": [{ "name": "test", "expression": "!request.userInfo.username.startsWith(\"system:\")" }],
                "sideEffects": "None",
                "admissionReviewVersions": ["v1"],
            }],
        });
        self.kubectl(&format!("apply -f - <<'END'\n{webhook}\nEND")).await;
    }
}

fn listen_on_worker(port: u16) -> TcpListener {
    let listen = move || {
        setns(std::fs::File::open("/run/netns/worker").unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
        TcpListener::bind((POD_IP, port)).unwrap()
    };
    std::thread::spawn(listen).join().unwrap()
}

async fn until_agents(server: &Process, count: u32) {
    server.until(&format!("{count} agents"), TIMEOUT, |status| status.signals.agents == Some(count)).await;
}
