//! Makes every API server call a fake aggregated API and a fake kubelet continuously, to check that
//! its client certificates are renewed without a failed call.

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

use self::server::{FakeServer, GROUP};
use crate::wait::eventually;
use crate::{Instance, LocalPlane};

/// Name of the Service and of the Pod.
const NAME: &str = "called";
/// Pause between two rounds of calls.
const PAUSE: Duration = Duration::from_millis(500);

/// Continuous calls from every API server to the fake servers.
pub struct UpstreamCalls {
    client: Client,
    _servers: Vec<FakeServer>,
    stop: Arc<AtomicBool>,
    calls: JoinHandle<Calls>,
}

/// One API server and the client certificate profile that it uses for a call.
struct Caller {
    name: String,
    client: Client,
    profile: Profile,
    /// The API path that triggers the call.
    path: String,
}

/// The results of all calls.
#[derive(Debug, Default)]
struct Calls {
    /// Fingerprints of the certificates that each caller presented.
    presented: BTreeMap<String, BTreeSet<String>>,
    failed: Vec<FailedCall>,
}

#[derive(Debug)]
struct FailedCall {
    /// The name of the [`Caller`].
    caller: String,
    profile: Profile,
    in_flight: RangeInclusive<SystemTime>,
    message: String,
}

impl UpstreamCalls {
    /// Starts the fake servers whose client certificate profile is in `profiles`, and begins to
    /// call them. The objects that route to them are created in `namespace`.
    pub async fn start(plane: &LocalPlane, namespace: &str, profiles: &[&str]) -> Self {
        let client = crate::client(&plane.kubeconfig()).await;
        let published = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
        let published = published.get("extension-apiserver-authentication").await.expect("client CAs");
        let authorities = published.data.expect("the ConfigMap lists the client CAs");
        // An aggregated API's certificate must name its Service, and a kubelet's must name its
        // node. Naming the node after the Service lets one certificate serve both.
        let node = format!("{NAME}.{namespace}.svc");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let credentials = directory.path().join("node");
        let output = credentials.to_str().expect("a UTF-8 path");
        let made = plane.command(&["node-credentials", &node, "--address", "127.0.0.1", output]).await;
        assert_eq!(made.0, 0, "{made:?}");

        let (mut servers, mut routes) = (Vec::new(), Vec::new());
        for (profile, authority) in [
            (Profile::ApiserverFrontProxyClient, "requestheader-client-ca-file"),
            (Profile::ApiserverKubeletClient, "client-ca-file"),
        ] {
            if profiles.contains(&profile.name()) {
                let server = FakeServer::start(&credentials, &authorities[authority]).await;
                let path = if profile == Profile::ApiserverKubeletClient {
                    objects::register_kubelet(&client, namespace, server.port, &node).await
                } else {
                    let authority = credentials.join("cluster.crt");
                    objects::register_api(&client, namespace, server.port, &authority).await
                };
                routes.push((profile, path));
                servers.push(server);
            }
        }
        let callers = callers(plane, &routes).await;
        let stop = Arc::new(AtomicBool::new(false));
        let calls = tokio::spawn(call_until_stopped(callers, Arc::clone(&stop)));
        Self { client, _servers: servers, stop, calls }
    }

    /// Stops the calls. Panics if an API server never presented a new certificate, or if a call failed
    /// for another reason than an etcd election or the one closed connection per kubelet certificate.
    pub async fn stop_and_check(self, plane: &LocalPlane) {
        self.stop.store(true, Ordering::Relaxed);
        let calls = self.calls.await.expect("the calling task finishes");

        // An APIService without a backend would make API discovery fail.
        let services: Api<APIService> = Api::all(self.client);
        let _may_not_exist = services.delete(&format!("v1.{GROUP}"), &DeleteParams::default()).await;

        let elections = plane.elections();
        let mut failed: BTreeMap<String, u32> = BTreeMap::new();
        let mut renewals: BTreeMap<&String, usize> =
            calls.presented.iter().map(|(caller, seen)| (caller, seen.len().saturating_sub(1))).collect();
        for call in &calls.failed {
            let reported = format!("{}: {}", call.caller, call.message);
            if caused_by_election(call, &elections) {
                println!("failed because etcd elected another leader at that moment: {reported}");
            } else if let Some(left @ 1..) = renewals.get_mut(&call.caller).filter(|_| closed_by_reload(call))
            {
                *left -= 1;
                println!("failed because client-go loaded a renewed certificate: {reported}");
            } else {
                *failed.entry(reported).or_default() += 1;
            }
        }

        assert!(failed.is_empty(), "{failed:#?}; leaders of etcd were elected at {elections:?}");
        for (caller, presented) in &calls.presented {
            println!("{caller}: presented {} different certificates", presented.len());
            assert!(presented.len() > 1, "{caller} never presented a renewed certificate");
        }
    }
}

/// Returns one caller per API server and route. Waits until each route works.
async fn callers(plane: &LocalPlane, routes: &[(Profile, String)]) -> Vec<Caller> {
    let mut callers = Vec::new();
    let instances = plane.instances().await.expect("the status can be read");
    for server in instances.iter().filter(|instance| instance.component == "kube-apiserver") {
        let client = client_of(plane, server).await;
        for (profile, path) in routes {
            let name = format!("{} as {profile}", server.name);
            eventually(&name, Duration::from_secs(30), async || call(&client, path).await).await;
            callers.push(Caller { name, client: client.clone(), profile: *profile, path: path.clone() });
        }
    }
    callers
}

async fn call_until_stopped(callers: Vec<Caller>, stopped: Arc<AtomicBool>) -> Calls {
    let nothing_yet = callers.iter().map(|caller| (caller.name.clone(), BTreeSet::new()));
    let mut calls = Calls { presented: nothing_yet.collect(), ..Calls::default() };
    while !stopped.load(Ordering::Relaxed) {
        for caller in &callers {
            let started = SystemTime::now();
            match call(&caller.client, &caller.path).await {
                Ok(fingerprint) => {
                    calls.presented.entry(caller.name.clone()).or_default().insert(fingerprint);
                }
                Err(message) => calls.failed.push(FailedCall {
                    caller: caller.name.clone(),
                    profile: caller.profile,
                    in_flight: started..=SystemTime::now(),
                    message,
                }),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    calls
}

/// To reach a kubelet, an API server reads the Pod and its node from etcd, which blocks during an
/// election. Certificate errors are never excused.
fn caused_by_election(call: &FailedCall, elections: &BTreeMap<u64, SystemTime>) -> bool {
    call.profile == Profile::ApiserverKubeletClient
        && !["certificate", "tls: ", "x509: "].iter().any(|word| call.message.contains(word))
        && elections.values().any(|at| call.in_flight.contains(at))
}

/// client-go closes all connections when it loads a new certificate, including the one whose handshake
/// asked for it (`transport/cert_rotation.go`). This is why the certificate lasts a year by default.
fn closed_by_reload(call: &FailedCall) -> bool {
    call.profile == Profile::ApiserverKubeletClient
        && call.message.contains("use of closed network connection")
}

/// Requests `path` and returns the fingerprint of the certificate that the fake server saw.
async fn call(client: &Client, path: &str) -> Result<String, String> {
    let request = http::Request::get(path).body(Vec::new()).expect("a request");
    let answer = tokio::time::timeout(Duration::from_secs(10), client.request_text(request)).await;
    let answer = answer.map_err(|_elapsed| "no answer within 10 s")?;
    let answer = answer.map_err(|error| base_telemetry::error_chain(&error))?;
    let reported = serde_json::from_str::<Value>(&answer)
        .ok()
        .and_then(|reported| Some(reported["shown"].as_str()?.to_owned()));
    reported.ok_or(answer)
}

/// A client that connects to one API server directly, bypassing the proxy.
async fn client_of(plane: &LocalPlane, server: &Instance) -> Client {
    let port = server.child_flag("secure-port").expect("--secure-port is set");
    let kubeconfig = Kubeconfig::read_from(plane.kubeconfig()).expect("the kubeconfig is readable");
    let options = KubeConfigOptions::default();
    let mut configuration =
        Config::from_custom_kubeconfig(kubeconfig, &options).await.expect("the kubeconfig is usable");
    configuration.cluster_url = format!("https://127.0.0.1:{port}").parse().expect("a URL");
    configuration.default_retry = false;
    Client::try_from(configuration).expect("a client")
}
