//! Rotates both shared keys while clients use them, and kills the certificate authority at every stage.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base_names::Component::{CertificateAuthority, KubeApiserver};
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::Client;
use kube::api::{Api, PostParams};
use pki_certificates::RotationTarget::{Encryption, ServiceAccount as SigningKey};
use test_harness::{
    Endpoint, Fault, Phase, Plane, Rotation, Writer, check_encrypted_with, create_secret, create_token,
    eventually, has_secret,
};
use test_load::SHUTTING_DOWN;
use tokio::time::Instant;

/// Covers four kube-apiserver reloads of up to a minute each, and a minute for requests.
const TIMEOUT: Duration = Duration::from_secs(400);
const RELOAD_TIMEOUT: Duration = Duration::from_secs(90);
const SECRETS: usize = 50;
/// client-go's retry count, and the delay that a stopping API server sets with `Retry-After: 1`.
const MAX_RETRIES: usize = 10;
const RETRY_AFTER: Duration = Duration::from_secs(1);
const NAMESPACE: &str = "rotation";
const ACCOUNT: &str = "robot";

/// The control plane needs two API servers and `serviceAccountKeyOverlap` set to `overlap`. `start`
/// starts both rotations. Returns how often the certificate authority was killed.
pub(crate) async fn rotate_both_keys(
    plane: &impl Plane,
    overlap: Duration,
    start: impl AsyncFnOnce(),
) -> usize {
    let admin = plane.admin().await.unwrap();
    let first_token = create_token(&admin.client, NAMESPACE, ACCOUNT).await;
    for number in 0..SECRETS {
        create_secret(&admin.client, NAMESPACE, &secret_name(number)).await;
    }
    let servers = Servers::of(plane).await;
    assert_eq!(servers.accept(&first_token).await, [Some(true); 2]);
    check_encrypted_with(plane, 1, SECRETS).await.unwrap();

    let writer = Writer::start(admin.client.clone(), NAMESPACE, Duration::from_millis(50));
    let checker = Checker::start(admin.client.clone(), servers.clone(), first_token.clone(), overlap);
    start().await;
    plane.until_rotation(SigningKey, RELOAD_TIMEOUT, |now| now.phase == Some(Phase::Introduced)).await;
    let error = plane.start_rotation("service-account-key").await.unwrap_err();
    assert!(error.contains("a rotation is already in progress: key 2"), "{error}");
    let kills = kill_at_every_stage(plane, &checker).await;

    eventually("no API server trusts the old key", RELOAD_TIMEOUT, async || {
        let accepted = servers.accept(&first_token).await;
        if accepted == [Some(false); 2] { Ok(()) } else { Err(accepted) }
    })
    .await;
    let seen = checker.stop().await;
    let report = writer.stop_and_check().await;
    println!(
        "{seen:?}; {} writes, longest gap {:?}, failed: {:?}",
        report.acknowledged.len(),
        report.longest_gap,
        report.failed
    );
    assert_eq!(seen.rejected, Vec::<String>::new());
    // Two API servers restart three times each. Every restart may hit one read and one write.
    assert!(seen.repeated_reads <= 6, "{seen:?}");
    assert!(report.failed.values().sum::<u32>() <= 6, "{:?}", report.failed);
    assert!(seen.tokens > 100 && seen.acceptances > 500 && seen.reads > 100, "{seen:?}");

    check_encrypted_with(plane, 2, SECRETS).await.unwrap();
    for number in 0..SECRETS {
        assert!(has_secret(&admin.client, NAMESPACE, &secret_name(number)).await);
    }
    assert_old_encryption_key_is_gone(plane).await;
    kills
}

/// Waits until both rotations are complete. The new processes must resume from the stored state.
async fn kill_at_every_stage(plane: &impl Plane, checker: &Checker) -> usize {
    let began = Instant::now();
    let mut stages = Vec::new();
    eventually("both rotations finish", TIMEOUT, async || {
        let mut reported = plane.status().await.rotations();
        let [Some(signing), Some(encryption)] =
            [SigningKey, Encryption].map(|key| reported.remove(key.name()))
        else {
            return Err("the certificate authority is restarting".to_owned());
        };

        if signing.phase == Some(Phase::Retiring) {
            checker.first_token_may_expire.store(true, Ordering::Relaxed);
        }

        let stage = [&signing, &encryption].map(|rotation| (rotation.key, rotation.phase));
        if stages.last() != Some(&stage) {
            println!("{:.0?}: {stage:?}", began.elapsed());
            stages.push(stage);
            plane.inject(&Fault::KillAll(CertificateAuthority)).await;
        }

        let is_complete = |rotation: &Rotation| rotation.key == 2 && !rotation.in_progress;
        if is_complete(&signing) && is_complete(&encryption) { Ok(()) } else { Err(format!("{stage:?}")) }
    })
    .await;
    stages.len()
}

async fn assert_old_encryption_key_is_gone(plane: &impl Plane) {
    eventually("every API server has loaded the last generation", RELOAD_TIMEOUT, async || {
        let status = plane.status().await;
        let loaded: Vec<_> = status
            .rows_of(KubeApiserver)
            .map(|row| row.key_generations.get(Encryption.name()).copied())
            .collect();
        if loaded == [Some(4); 2] { Ok(()) } else { Err(loaded) }
    })
    .await;
    for server in plane.replicas(KubeApiserver).await {
        let configuration = String::from_utf8(server.file("encryption-provider-config").unwrap()).unwrap();
        assert!(configuration.contains("\"key2\"") && !configuration.contains("\"key1\""), "{}", server.name);
    }
}

fn secret_name(number: usize) -> String {
    format!("secret-{number}")
}

async fn token(client: &Client) -> Result<String, kube::Error> {
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), NAMESPACE);
    let response =
        accounts.create_token_request(ACCOUNT, &PostParams::default(), &TokenRequest::default()).await?;
    Ok(response.status.expect("a token").token)
}

/// Direct access to both API servers, without credentials.
#[derive(Clone)]
struct Servers {
    clients: [Client; 2],
    _endpoints: Arc<Vec<(String, Endpoint)>>,
}

impl Servers {
    async fn of(plane: &impl Plane) -> Self {
        let anonymous = plane.admin().await.unwrap().credentials.anonymous();
        let endpoints = plane.api_servers().await.unwrap();
        let clients = [0, 1].map(|index| anonymous.client_of(&endpoints[index].1));
        Self { clients, _endpoints: Arc::new(endpoints) }
    }

    /// Whether each API server accepts the token. `None` if it is unresponsive or shutting down.
    async fn accept(&self, token: &str) -> [Option<bool>; 2] {
        let mut accepted = [None, None];
        for (accepted, client) in accepted.iter_mut().zip(&self.clients) {
            let request = http::Request::get("/api").header("authorization", format!("Bearer {token}"));
            *accepted = match client.request_text(request.body(Vec::new()).unwrap()).await {
                Ok(_) => Some(true),
                Err(kube::Error::Api(status)) if [401, 403].contains(&status.code) => {
                    Some(status.code == 403)
                }
                Err(_) => None,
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
    fn start(client: Client, servers: Servers, first_token: String, overlap: Duration) -> Self {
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
                tokens.retain(|(made, _)| made.elapsed() + Duration::from_secs(5) < overlap);
                let all = seen.tokens % 10 == 0;
                for (made, token) in tokens.iter().take(if all { usize::MAX } else { 1 }) {
                    let accepted = servers.accept(token).await;
                    seen.note(accepted, || format!("a token of {:?}", made.elapsed()));
                }

                let accepted = servers.accept(&first_token).await;
                if !first_token_may_expire.load(Ordering::Relaxed) {
                    seen.note(accepted, || "the first token".to_owned());
                }

                let name = secret_name(seen.reads as usize % SECRETS);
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
                    Ok(Secret { data: Some(data), .. }) if data["value"].0 == name.as_bytes() => {
                        seen.reads += 1;
                    }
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
                Some(false) => self.rejected.push(format!("API server {server} rejects {}", what())),
                None => self.unanswered += 1,
            }
        }
    }
}
