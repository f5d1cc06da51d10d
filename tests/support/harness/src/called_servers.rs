//! Whom API servers call with leaves of their own: an aggregated API and a node's kubelet, both played by the test.
//! Refuses a single failed call, and an API server that goes on with a leaf that was renewed.

mod objects;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::{Api, DeleteParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use pki_certificates::Profile;
use serde_json::Value;
use tokio::task::JoinHandle;

use self::server::{CalledServer, GROUP};
use crate::wait::eventually;
use crate::{ControlPlane, Instance};

/// Of the Service, and of the Pod.
const NAME: &str = "called";
/// Between two rounds of calls.
const PAUSE: Duration = Duration::from_millis(500);

/// Those that are called again and again, by every API server.
pub struct CalledServers {
    client: Client,
    _servers: Vec<CalledServer>,
    stop: Arc<AtomicBool>,
    calls: JoinHandle<Calls>,
}

/// An API server that is known by one of its leaves to whom it calls.
struct Caller {
    name: String,
    client: Client,
    profile: Profile,
    /// What is asked of the API server so that it calls.
    path: String,
}

/// What came of the calls.
#[derive(Debug, Default)]
struct Calls {
    /// The leaves that each caller showed.
    shown: BTreeMap<String, BTreeSet<String>>,
    failed: Vec<FailedCall>,
}

#[derive(Debug)]
struct FailedCall {
    /// Who called whom.
    caller: String,
    profile: Profile,
    /// From when until when it was under way.
    on_its_way: RangeInclusive<SystemTime>,
    said: String,
}

impl CalledServers {
    /// Begins with those of the two that know API servers by a leaf of `profiles`. The objects that lead to them go into
    /// `namespace`.
    pub async fn start(plane: &ControlPlane, namespace: &str, profiles: &[&str]) -> Self {
        let client = crate::client(&plane.kubeconfig()).await;
        let published = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
        let published = published.get("extension-apiserver-authentication").await.expect("it is there");
        let authorities = published.data.expect("it tells by whom API servers' leaves are signed");
        // An aggregated API must carry its Service's name, and a node's leaf carries the node's: one leaf for both.
        let node = format!("{NAME}.{namespace}.svc");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let credentials = directory.path().join("node");
        let output = credentials.to_str().expect("a path that is text");
        let made =
            plane.command(&["node-credentials", &node, "--address", "127.0.0.1", "--output", output]).await;
        assert_eq!(made.0, 0, "{made:?}");

        let (mut servers, mut ways) = (Vec::new(), Vec::new());
        for (profile, authority) in [
            (Profile::ApiserverFrontProxyClient, "requestheader-client-ca-file"),
            (Profile::ApiserverKubeletClient, "client-ca-file"),
        ] {
            if profiles.contains(&profile.name()) {
                let server = CalledServer::start(&credentials, &authorities[authority]).await;
                let path = if profile == Profile::ApiserverKubeletClient {
                    objects::lead_to_kubelet(&client, namespace, server.port, &node).await
                } else {
                    let authority = credentials.join("cluster.crt");
                    objects::lead_to_api(&client, namespace, server.port, &authority).await
                };
                ways.push((profile, path));
                servers.push(server);
            }
        }
        let callers = callers(plane, &ways).await;
        let stop = Arc::new(AtomicBool::new(false));
        let calls = tokio::spawn(call_steadily(callers, Arc::clone(&stop)));
        Self { client, _servers: servers, stop, calls }
    }

    /// Ends the calls; panics if one failed for which no election of etcd is to blame, or if an API server showed the same leaf all
    /// the time.
    pub async fn stop_and_check(self, plane: &ControlPlane) {
        self.stop.store(true, Ordering::Relaxed);
        let calls = self.calls.await.expect("the calls end");
        // Nobody answers for it any more, and whoever asks what there is would hear of an error.
        let services: Api<APIService> = Api::all(self.client);
        let _none_if_only_a_kubelet_was_called =
            services.delete(&format!("v1.{GROUP}"), &DeleteParams::default()).await;
        let elections = plane.elections();
        let mut failed: BTreeMap<String, u32> = BTreeMap::new();
        for call in &calls.failed {
            let told = format!("{}: {}", call.caller, call.said);
            if is_etcds_fault(call, &elections) {
                println!("failed because etcd elected another leader at that moment: {told}");
            } else {
                *failed.entry(told).or_default() += 1;
            }
        }
        assert!(failed.is_empty(), "{failed:#?}; leaders of etcd were elected at {elections:?}");
        for (caller, shown) in &calls.shown {
            println!("{caller}: {} leaves one after the other", shown.len());
            assert!(shown.len() > 1, "{caller}: the same leaf all the time");
        }
    }
}

/// Every API server with each of `ways`, as soon as it finds whom it is to call.
async fn callers(plane: &ControlPlane, ways: &[(Profile, String)]) -> Vec<Caller> {
    let mut callers = Vec::new();
    let instances = plane.status().await.expect("the status can be read");
    for server in instances.iter().filter(|instance| instance.component == "kube-apiserver") {
        let client = client_of(plane, server).await;
        for (profile, path) in ways {
            let name = format!("{} as {profile}", server.name);
            eventually(&name, Duration::from_secs(30), async || call(&client, path).await).await;
            callers.push(Caller { name, client: client.clone(), profile: *profile, path: path.clone() });
        }
    }
    callers
}

async fn call_steadily(callers: Vec<Caller>, stopped: Arc<AtomicBool>) -> Calls {
    let nothing_yet = callers.iter().map(|caller| (caller.name.clone(), BTreeSet::new()));
    let mut calls = Calls { shown: nothing_yet.collect(), ..Calls::default() };
    while !stopped.load(Ordering::Relaxed) {
        for caller in &callers {
            let begun = SystemTime::now();
            match call(&caller.client, &caller.path).await {
                Ok(leaf) => _ = calls.shown.entry(caller.name.clone()).or_default().insert(leaf),
                Err(said) => calls.failed.push(FailedCall {
                    caller: caller.name.clone(),
                    profile: caller.profile,
                    on_its_way: begun..=SystemTime::now(),
                    said,
                }),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    calls
}

/// To find a kubelet, an API server asks etcd for the Pod and its node, and waits while no member leads. Trouble with a leaf is
/// told as such, by either side.
fn is_etcds_fault(call: &FailedCall, elections: &BTreeMap<u64, SystemTime>) -> bool {
    call.profile == Profile::ApiserverKubeletClient
        && !["certificate", "tls: ", "x509: "].iter().any(|word| call.said.contains(word))
        && elections.values().any(|at| call.on_its_way.contains(at))
}

/// The leaf that the API server of `client` showed to the one that is behind `path`.
async fn call(client: &Client, path: &str) -> Result<String, String> {
    let request = http::Request::get(path).body(Vec::new()).expect("a request");
    let answer = tokio::time::timeout(Duration::from_secs(10), client.request_text(request)).await;
    let answer = answer.map_err(|_elapsed| "no answer within 10 s")?;
    let answer = answer.map_err(|error| base_telemetry::error_chain(&error))?;
    let told =
        serde_json::from_str::<Value>(&answer).ok().and_then(|told| Some(told["shown"].as_str()?.to_owned()));
    told.ok_or(answer)
}

/// A client of one API server, past the front.
async fn client_of(plane: &ControlPlane, server: &Instance) -> Client {
    let port = server.child_flag("secure-port").expect("it has a port");
    let kubeconfig = Kubeconfig::read_from(plane.kubeconfig()).expect("the kubeconfig reads");
    let options = KubeConfigOptions::default();
    let mut configuration =
        Config::from_custom_kubeconfig(kubeconfig, &options).await.expect("the kubeconfig is usable");
    configuration.cluster_url = format!("https://127.0.0.1:{port}").parse().expect("a URL");
    configuration.default_retry = false;
    Client::try_from(configuration).expect("a client")
}
