//! Rotates the shared keys under load, and kills the certificate-authority at every stage.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base_process::{Spawn, capture};
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::Client;
use kube::api::{Api, ObjectMeta, PostParams};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use test_harness::{LocalPlane, Rotation, Writer, client, component, create_namespace, eventually};
use test_load::SHUTTING_DOWN;
use tokio::time::Instant;

const OVERLAP: Duration = Duration::from_secs(20);
/// Covers four kube-apiserver reloads of up to a minute each, and a minute for requests.
const TIMEOUT: Duration = Duration::from_secs(400);
/// The `ca_rotation` module covers the CAs.
const KEYS: [&str; 2] = ["service-account", "encryption"];
const SECRETS: usize = 40;
/// client-go's retry count, and the delay that a stopping API server sets with `Retry-After: 1`.
const MAX_RETRIES: usize = 10;
const RETRY_AFTER: Duration = Duration::from_secs(1);
const NAMESPACE: &str = "rotation";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_both_keys_is_invisible_to_clients() {
    let plane =
        LocalPlane::ready(&["--set=certificateAuthority.rotation.serviceAccountKeyOverlap=20s"]).await;
    let client = client(&plane.kubeconfig()).await;
    create_namespace(&client, NAMESPACE).await;
    make_secrets(&client).await;
    let servers = Servers::of(&plane).await;
    let first_token = token(&client).await.unwrap();
    assert_eq!(servers.accept(&first_token).await, [Some(true); 2]);
    let stored = stored_objects(&plane, "secrets").await;
    assert!(stored.values().all(|value| value.starts_with("k8s:enc:secretbox:v1:key1:")));

    let writer = Writer::start(client.clone(), NAMESPACE, Duration::from_millis(50));
    let checker = Checker::start(client.clone(), servers.clone(), first_token.clone());
    let begun = Instant::now();
    for key in ["service-account-key", "encryption-key"] {
        let (code, output, error) = plane.command(&["rotate", key]).await;
        assert_eq!((code, output.contains("Started the rotation to key 2.")), (0, true), "{output}{error}");
    }
    until_stage(&plane, "service-account", "key 2 is published").await;
    let (code, _, error) = plane.command(&["rotate", "service-account-key"]).await;
    assert_eq!((code, error.contains("a rotation is already in progress: key 2")), (1, true), "{error}");

    // Kill the certificate-authority after every stage change.
    let mut stages = BTreeMap::new();
    let mut killed = 0;
    eventually("both rotations finish", TIMEOUT, async || {
        let reported = rotations(&plane).await;
        if reported.len() < 2 {
            // The certificate-authority is restarting.
            return Err(stages.clone());
        }
        let stage = |set: &str| reported.get(set).map(|reported| reported.stage.clone());
        if stage("service-account").is_some_and(|stage| stage.contains("being retired")) {
            checker.first_token_may_expire.store(true, Ordering::Relaxed);
        }
        let now: BTreeMap<String, String> =
            reported.iter().map(|(set, reported)| (set.clone(), reported.stage.clone())).collect();
        if now != stages {
            println!("{:?}: {now:?}", begun.elapsed());
            stages.clone_from(&now);
            let authority = plane.instance("certificate-authority-0").await;
            if let Some(pid) = authority.supervisor_pid {
                kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap();
                killed += 1;
            }
        }
        if reported.values().all(|reported| reported.key == 2 && !reported.in_progress) {
            Ok(())
        } else {
            Err(now)
        }
    })
    .await;
    println!(
        "both keys replaced after {:?}; the certificate-authority was killed {killed} times",
        begun.elapsed()
    );
    assert!(killed >= 5, "the certificate-authority was killed at every stage");

    eventually("no API server trusts the old key", Duration::from_secs(60), async || {
        let accepted = servers.accept(&first_token).await;
        if accepted == [Some(false); 2] { Ok(()) } else { Err(accepted) }
    })
    .await;
    let seen = checker.stop().await;
    let report = writer.stop_and_check().await;
    println!(
        "{} tokens checked {} times, {} Secrets read ({} reads needed {} retries), {} requests unanswered; \
         {} writes, longest gap {:?}, failed: {:?}, of which {} were applied",
        seen.tokens,
        seen.acceptances,
        seen.reads,
        seen.repeated_reads,
        seen.retries,
        seen.unanswered,
        report.acknowledged.len(),
        report.longest_gap,
        report.failed,
        report.applied_despite_error
    );
    assert_eq!(seen.rejected, Vec::<String>::new());
    // Two API servers restart three times each. Every restart may hit one read and one write.
    assert!(seen.repeated_reads <= 6, "{seen:?}");
    assert!(report.failed.values().sum::<u32>() <= 6, "{:?}", report.failed);
    assert!(seen.tokens > 100 && seen.acceptances > 500 && seen.reads > 100, "{seen:?}");

    let stored = stored_objects(&plane, "secrets").await;
    assert!(stored.len() >= SECRETS);
    for (name, value) in stored {
        assert!(value.starts_with("k8s:enc:secretbox:v1:key2:"), "{name} is encrypted with an older key");
    }
    for (name, content) in secrets(&client).await {
        assert_eq!(content, name, "the Secret's content is unchanged");
    }
    eventually("no API server has the old encryption key", Duration::from_secs(90), async || {
        let (_code, output, _error) = plane.command(&["status", "-o", "json"]).await;
        let rows: Vec<Value> = test_harness::status_rows(&output).unwrap();
        let mut servers = rows.iter().filter(|row| row["component"] == "kube-apiserver");
        if servers.all(|row| row["keyGenerations"]["encryption"] == 4) { Ok(()) } else { Err(output) }
    })
    .await;
    for server in ["kube-apiserver-0", "kube-apiserver-1"] {
        let runtime = plane.state_directory().join("instances").join(server).join("runtime");
        let configuration = std::fs::read_to_string(runtime.join("configuration/encryption.json")).unwrap();
        assert!(configuration.contains("\"key2\"") && !configuration.contains("\"key1\""), "{server}");
    }
}

/// The rotation status of each key. Empty while the certificate-authority is down.
async fn rotations(plane: &LocalPlane) -> BTreeMap<String, Rotation> {
    let mut reported = plane.rotations().await;
    reported.retain(|set, _| KEYS.contains(&set.as_str()));
    reported
}

async fn until_stage(plane: &LocalPlane, set: &str, wanted: &str) {
    eventually(wanted, Duration::from_secs(30), async || {
        let reported = rotations(plane).await;
        let stage = reported.get(set).map(|reported| reported.stage.clone()).unwrap_or_default();
        if stage.contains(wanted) { Ok(()) } else { Err(stage) }
    })
    .await;
}

async fn token(client: &Client) -> Result<String, kube::Error> {
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), NAMESPACE);
    let request = TokenRequest::default();
    // A controller creates the account shortly after its namespace.
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        match accounts.create_token_request("default", &PostParams::default(), &request).await {
            Err(kube::Error::Api(status)) if status.code == 404 && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            other => return other.map(|made| made.status.expect("a token").token),
        }
    }
}

async fn make_secrets(client: &Client) {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
    for number in 0..SECRETS {
        let name = format!("secret-{number}");
        let secret = Secret {
            metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
            string_data: Some([("content".to_owned(), name)].into()),
            ..Secret::default()
        };
        secrets.create(&PostParams::default(), &secret).await.unwrap();
    }
}

async fn secrets(client: &Client) -> BTreeMap<String, String> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
    let list = secrets.list(&kube::api::ListParams::default()).await.expect("Secrets are readable");
    list.items.into_iter().map(|secret| (secret.metadata.name.unwrap(), content_of(secret.data))).collect()
}

fn content_of(data: Option<BTreeMap<String, k8s_openapi::ByteString>>) -> String {
    String::from_utf8(data.unwrap()["content"].0.clone()).unwrap()
}

/// The etcd key and the first bytes of the stored value of every object of a resource.
pub(crate) async fn stored_objects(plane: &LocalPlane, resource: &str) -> BTreeMap<String, String> {
    let urls = plane.instance("etcd-0").await.child_flag("listen-client-urls").unwrap();
    let runtime = plane.state_directory().join("instances/kube-apiserver-0/runtime");
    let certificate_dir = runtime.join("certificates/apiserver-etcd-client");
    let file = |flag: &str, path: &Path| format!("{flag}={}", path.display());
    let spawn = Spawn::new(component("etcdctl"))
        .arguments([format!("--endpoints={urls}")])
        .arguments([file("--cacert", &runtime.join("trust/etcd.crt"))])
        .arguments([
            file("--cert", &certificate_dir.join("tls.crt")),
            file("--key", &certificate_dir.join("tls.key")),
        ])
        .arguments(["get", &format!("/registry/{resource}/"), "--prefix", "-w", "json"])
        .allow_any_thread();
    let captured = capture(&spawn, Duration::from_secs(20)).await.expect("etcdctl runs");
    let answer: Value = serde_json::from_slice(&captured.stdout).expect("etcdctl answers");
    let text = |value: &Value| {
        use base64::Engine as _;
        let bytes = base64::engine::general_purpose::STANDARD.decode(value.as_str().unwrap()).unwrap();
        String::from_utf8_lossy(&bytes[..bytes.len().min(120)]).into_owned()
    };
    answer["kvs"].as_array().unwrap().iter().map(|pair| (text(&pair["key"]), text(&pair["value"]))).collect()
}

/// Direct access to each API server, bypassing the proxy.
#[derive(Clone)]
struct Servers {
    urls: [String; 2],
    http: reqwest::Client,
}

impl Servers {
    async fn of(plane: &LocalPlane) -> Self {
        let mut urls = [String::new(), String::new()];
        for (index, url) in urls.iter_mut().enumerate() {
            let server = plane.instance(&format!("kube-apiserver-{index}")).await;
            *url = format!("https://127.0.0.1:{}/api", server.child_flag("secure-port").unwrap());
        }
        let bundle = plane.state_directory().join("trust/cluster.crt");
        let http = net::tls::http_client(&bundle, None, Duration::from_secs(5)).unwrap();
        Self { urls, http }
    }

    /// Whether each API server accepts the token. `None` if it is unresponsive or shutting down.
    async fn accept(&self, token: &str) -> [Option<bool>; 2] {
        let mut accepted = [None, None];
        for (accepted, url) in accepted.iter_mut().zip(&self.urls) {
            *accepted = match self.http.get(url).bearer_auth(token).send().await {
                Ok(answer) if answer.status() == 401 => Some(false),
                Ok(answer) if answer.status() == 200 || answer.status() == 403 => Some(true),
                _ => None,
            };
        }
        accepted
    }
}

/// Whether client-go would retry a read after this error: the 503 with Retry-After from an API
/// server that is shutting down, or an idle HTTP/1.1 connection that closed just as it was reused.
fn is_retryable(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status.code == 503 && status.message == SHUTTING_DOWN,
        kube::Error::Service(_) => true,
        _ => false,
    }
}

/// Continuously creates tokens, presents new and older ones to each API server, and reads Secrets.
struct Checker {
    stop: Arc<AtomicBool>,
    first_token_may_expire: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<Checked>,
}

#[derive(Debug, Default)]
struct Checked {
    tokens: u32,
    acceptances: u32,
    unanswered: u32,
    reads: u32,
    repeated_reads: u32,
    retries: usize,
    rejected: Vec<String>,
}

impl Checker {
    fn start(client: Client, servers: Servers, first_token: String) -> Self {
        let (stop, may_end) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let (stopped, first_token_may_expire) = (Arc::clone(&stop), Arc::clone(&may_end));
        let task = tokio::spawn(async move {
            let mut seen = Checked::default();
            let mut tokens: VecDeque<(Instant, String)> = VecDeque::new();
            while !stopped.load(Ordering::Relaxed) {
                match token(&client).await {
                    Ok(token) => {
                        seen.tokens += 1;
                        tokens.push_front((Instant::now(), token));
                    }
                    Err(_) => seen.unanswered += 1,
                }
                // Check the newest token, and in every tenth round all that should still be valid.
                tokens.retain(|(made, _)| made.elapsed() + Duration::from_secs(5) < OVERLAP);
                let all = seen.tokens % 10 == 0;
                for (made, token) in tokens.iter().take(if all { usize::MAX } else { 1 }) {
                    let accepted = servers.accept(token).await;
                    seen.note(accepted, || format!("a token of {:?}", made.elapsed()));
                }
                let accepted = servers.accept(&first_token).await;
                if !first_token_may_expire.load(Ordering::Relaxed) {
                    seen.note(accepted, || "the first token".to_owned());
                }
                let number = seen.reads as usize % SECRETS;
                let name = format!("secret-{number}");
                let secrets: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
                let mut read = secrets.get(&name).await;
                let mut retries = 0;
                while retries < MAX_RETRIES && read.as_ref().is_err_and(is_retryable) {
                    tokio::time::sleep(RETRY_AFTER).await;
                    // The retry may use another open connection to the same API server.
                    read = secrets.get(&name).await;
                    retries += 1;
                }
                seen.repeated_reads += u32::from(retries > 0);
                seen.retries += retries;
                match read {
                    Ok(secret) if content_of(secret.data.clone()) == name => seen.reads += 1,
                    other => seen.rejected.push(format!("{name}: {other:?}")),
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            seen
        });
        Self { stop, first_token_may_expire: may_end, task }
    }

    async fn stop(self) -> Checked {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

impl Checked {
    fn note(&mut self, accepted: [Option<bool>; 2], what: impl Fn() -> String) {
        for (server, accepted) in accepted.into_iter().enumerate() {
            match accepted {
                Some(true) => self.acceptances += 1,
                Some(false) => self.rejected.push(format!("kube-apiserver-{server} rejects {}", what())),
                None => self.unanswered += 1,
            }
        }
    }
}
