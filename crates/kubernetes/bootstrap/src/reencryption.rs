//! Re-encrypts the hosted cluster's Secrets and other encrypted objects after a rotation of the
//! encryption key. Each object is written back unchanged, which makes the API server encrypt it
//! with the current key or KMS plugin.

mod resources;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use base_names::{ResourceName, files};
use base_telemetry::error_chain;
use base_wait::Backoff;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, PostParams};
use kube::core::PartialObjectMeta;
use net_health::StatusRegistry;
use net_tls::{TlsFiles, kube_cause, kubernetes_client};
use pki_certificates::PublishedGenerations;

use crate::reconcile::ReconcileError;

/// Poll interval for a request from the certificate authority.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longest pause after a failure, before jitter.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// While a rotation waits after a pass: the time between checks for newly served resources.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);
/// While a rotation waits after a pass: the time until the next one. A pass misses objects if their
/// resource is briefly not served.
const REPEAT_AFTER: Duration = Duration::from_mins(10);
/// The longest failure in the status, in characters. A tenant's webhook chooses the text.
const MAX_FAILURE_LENGTH: usize = 600;
/// Objects per list request. A list of metadata includes annotations, of up to 256 KiB per object
/// (`kubectl apply` copies the whole Secret there), and the process has 64 MiB.
const PAGE: u32 = 10;
/// Retries after a conflict. A client that keeps changing a Secret re-encrypts it anyway.
const TRIES: usize = 10;
/// The /statusz detail that shows the progress.
const DETAIL: &str = "reencryptingSecrets";

/// Re-encrypts all Secrets on request.
#[derive(Debug)]
pub(crate) struct Reencryptor {
    server: String,
    identity: TlsFiles,
    published: PathBuf,
    registry: StatusRegistry,
    /// The encrypted resources other than Secrets.
    resources: Vec<ResourceName>,
}

/// One pass over all Secrets. It resumes after a failure.
#[derive(Debug)]
struct Pass {
    /// The generation of the encryption keys.
    generation: u64,
    listed: bool,
    /// The resources to re-encrypt, Secrets first.
    resources: Vec<ApiResource>,
    /// The index in `resources`, the namespace and the name of each remaining object.
    left: VecDeque<(usize, String, String)>,
    written: usize,
    last_failure: Option<String>,
}

impl Reencryptor {
    /// Returns a re-encryptor for the API server at `server`. The certificate authority publishes
    /// its requests in the directory `published`.
    #[must_use]
    pub(crate) fn new(
        server: String,
        identity: TlsFiles,
        published: PathBuf,
        registry: StatusRegistry,
    ) -> Self {
        Self { server, identity, published, registry, resources: Vec::new() }
    }

    /// Also re-encrypts the objects of these resources.
    #[must_use]
    pub(crate) fn with_resources(self, resources: Vec<ResourceName>) -> Self {
        Self { resources, ..self }
    }

    /// Runs forever. The future can be dropped at any time, and the next process starts a new pass.
    pub(crate) async fn run(&self) {
        let mut in_progress = None;
        let mut backoff = Backoff::new(POLL_INTERVAL, MAX_BACKOFF);
        let mut recorded = self.resources.is_empty();
        loop {
            // The reconcile loop reports an API server that does not respond.
            recorded = recorded || self.record_resources().await.is_some();
            if let Some(generation) = self.requested() {
                let pass = Pass::resume(&mut in_progress, generation);
                let written_before = pass.written;
                match self.reencrypt(pass).await {
                    Ok(()) => {
                        let count = pass.written;
                        tracing::info!(generation, count, "re-encrypted all Secrets");
                        self.registry.key_generation(PublishedGenerations::REWRITTEN, generation);
                        self.registry.detail(DETAIL, "");
                        self.registry.detail(PublishedGenerations::REWRITE_FAILURE_DETAIL, "");
                        let _repeat = tokio::time::timeout(REPEAT_AFTER, self.until_outdated(pass)).await;
                        in_progress = None;
                        backoff.reset();
                    }
                    Err(error) => {
                        let why: String = error_chain(&error)
                            .replace(char::is_control, " ")
                            .chars()
                            .take(MAX_FAILURE_LENGTH)
                            .collect();
                        self.registry.detail(PublishedGenerations::REWRITE_FAILURE_DETAIL, &why);
                        tracing::warn!(generation, why, "cannot re-encrypt all Secrets; retrying");
                        if pass.written > written_before {
                            backoff.reset();
                        }
                        pass.last_failure = Some(why);
                        self.registry.detail(DETAIL, &pass.summary());
                        tokio::time::sleep(backoff.next_delay()).await;
                    }
                }
            } else {
                self.registry.detail(DETAIL, "");
                self.registry.detail(PublishedGenerations::REWRITE_FAILURE_DETAIL, "");
            }
            base_wait::next_tick(POLL_INTERVAL).await;
        }
    }

    /// Resolves when the request has changed, or a resource is served that `pass` did not cover.
    async fn until_outdated(&self, pass: &Pass) {
        while self.requested() == Some(pass.generation) {
            if let Ok(client) = kubernetes_client(&self.server, None, &self.identity)
                && let Ok(served) = resources::served(&client, &self.resources).await
                && served.iter().any(|resource| !pass.resources.contains(resource))
            {
                return;
            }
            tokio::time::sleep(DISCOVERY_INTERVAL).await;
        }
    }

    async fn record_resources(&self) -> Option<()> {
        let client = kubernetes_client(&self.server, None, &self.identity).ok()?;
        resources::record(&client, &self.resources).await.ok()
    }

    fn requested(&self) -> Option<u64> {
        let content = std::fs::read(self.published.join(files::GENERATIONS)).ok()?;
        PublishedGenerations::parse(&content).rewrite_stored
    }

    /// Writes the remaining Secrets with a new client, because the certificate may have been
    /// renewed.
    async fn reencrypt(&self, pass: &mut Pass) -> Result<(), ReconcileError> {
        let client = kubernetes_client(&self.server, None, &self.identity).map_err(ReconcileError::Client)?;
        if !pass.listed {
            let others = resources::served(&client, &self.resources).await;
            let failed = |source| self.failed(format!("the resources in {}", resources::RECORD), source);
            pass.resources.truncate(1);
            pass.resources.extend(others.map_err(failed)?);
        }
        self.reencrypt_with(&client, pass).await
    }

    async fn reencrypt_with(&self, client: &kube::Client, pass: &mut Pass) -> Result<(), ReconcileError> {
        self.registry.detail(DETAIL, &pass.summary());
        if !pass.listed {
            pass.left.clear();
            for (index, resource) in pass.resources.iter().enumerate() {
                let names = self.names(client, resource).await?;
                pass.left.extend(names.into_iter().map(|(namespace, name)| (index, namespace, name)));
            }
            pass.listed = true;
        }
        while let Some((index, namespace, name)) = pass.left.front() {
            let written = self.reencrypt_one(client, &pass.resources[*index], namespace, name).await;
            // Move it to the back, so that a rejected Secret does not block the others.
            pass.left.rotate_left(1);
            written?;
            pass.left.pop_back();
            pass.written += 1;
            self.registry.detail(DETAIL, &pass.summary());
        }
        Ok(())
    }

    /// Lists all objects of a resource. Those created later use the current key anyway.
    ///
    /// The list is completed before the first write, because writing can take hours and a continue
    /// token expires after five to ten minutes (kube-apiserver's compaction of etcd).
    async fn names(
        &self,
        client: &kube::Client,
        resource: &ApiResource,
    ) -> Result<VecDeque<(String, String)>, ReconcileError> {
        let all: Api<DynamicObject> = Api::all_with(client.clone(), resource);
        let mut parameters = ListParams::default().limit(PAGE);
        let mut names = VecDeque::new();
        loop {
            let page = all
                .list_metadata(&parameters)
                .await
                .map_err(|source| self.failed(format!("the list of {}", resource.plural), source))?;
            names.extend(page.items.into_iter().map(|PartialObjectMeta { metadata, .. }| {
                (metadata.namespace.unwrap_or_default(), metadata.name.unwrap_or_default())
            }));
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => parameters = parameters.continue_token(&token),
                None => return Ok(names),
            }
        }
    }

    /// Writes an object back unchanged. The API server stores it again if it was encrypted with
    /// another key.
    async fn reencrypt_one(
        &self,
        client: &kube::Client,
        resource: &ApiResource,
        namespace: &str,
        name: &str,
    ) -> Result<(), ReconcileError> {
        let objects: Api<DynamicObject> = if namespace.is_empty() {
            Api::all_with(client.clone(), resource)
        } else {
            Api::namespaced_with(client.clone(), namespace, resource)
        };
        let failed = |source| self.failed(format!("{} {namespace}/{name}", resource.kind), source);
        let mut tries = 0;
        loop {
            let Some(object) = objects.get_opt(name).await.map_err(failed)? else { return Ok(()) };
            match objects.replace(name, &PostParams::default(), &object).await {
                Ok(_) => return Ok(()),
                // Deleted in the meantime.
                Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
                Err(kube::Error::Api(status)) if status.code == 409 && tries < TRIES => tries += 1,
                Err(error) => return Err(failed(error)),
            }
        }
    }

    fn failed(&self, object: String, source: kube::Error) -> ReconcileError {
        ReconcileError::Request { server: self.server.clone(), object, source: kube_cause(source) }
    }
}

impl Pass {
    /// Returns the pass in progress for this generation, or a new one.
    fn resume(in_progress: &mut Option<Self>, generation: u64) -> &mut Self {
        if in_progress.as_ref().is_some_and(|pass| pass.generation != generation) {
            *in_progress = None;
        }
        in_progress.get_or_insert_with(|| {
            tracing::info!(generation, "re-encrypting all Secrets with the current key");
            let resources = vec![ApiResource::erase::<Secret>(&())];
            Self {
                generation,
                listed: false,
                resources,
                left: VecDeque::new(),
                written: 0,
                last_failure: None,
            }
        })
    }

    /// Returns the progress, for the status.
    fn summary(&self) -> String {
        let (left, all) = (self.left.len(), self.left.len() + self.written);
        let left = self.listed.then(|| format!(", {left} of {all} left"));
        let failure = self.last_failure.as_ref().map(|why| format!("; last failure: {why}"));
        format!(
            "for generation {} of the encryption keys{}{}",
            self.generation,
            left.unwrap_or_default(),
            failure.unwrap_or_default()
        )
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use std::rc::Rc;

    use base_names::Component;
    use http::Method;
    use net_http::Request;
    use serde_json::{Value, json};

    use super::*;
    use crate::fake_api_server::{self, rejection, unused_files};

    const SECRETS: usize = 600;

    /// An API server whose continue tokens expire once a Secret has been read, as they do after
    /// five minutes of writing.
    #[derive(Default)]
    struct Fake {
        pages: usize,
        secret_was_read: bool,
        written: BTreeMap<String, usize>,
        /// The number of times each Secret is rejected before it is accepted.
        rejections: BTreeMap<String, usize>,
    }

    impl Fake {
        fn answer(&mut self, request: &Request) -> (u16, Value) {
            if request.path == "/api/v1/secrets" {
                return self.page(request.query.as_deref().unwrap_or_default());
            }
            let name = request.path.rsplit('/').next().unwrap_or_default().to_owned();
            self.secret_was_read = true;
            let rejections = self.rejections.entry(name.clone()).or_default();
            match request.method {
                Method::PUT if *rejections > 0 => {
                    *rejections -= 1;
                    return rejection(403, "rejected by a webhook");
                }
                Method::PUT => *self.written.entry(name.clone()).or_default() += 1,
                _ => {}
            }
            let metadata = json!({"name": name, "namespace": "n", "resourceVersion": "1"});
            (200, json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata}))
        }

        fn page(&mut self, query: &str) -> (u16, Value) {
            let value = |name: &str| {
                let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
                pairs.find(|(key, _)| *key == name).and_then(|(_, value)| value.parse::<usize>().ok())
            };
            let (from, limit) = (value("continue").unwrap_or(0), value("limit").unwrap_or(SECRETS));
            if from > 0 && self.secret_was_read {
                return rejection(410, "Expired");
            }
            self.pages += 1;
            let until = SECRETS.min(from + limit);
            let item = |index| json!({"metadata": {"name": format!("s{index}"), "namespace": "n"}});
            let items: Vec<Value> = (from..until).map(item).collect();
            let next = if until < SECRETS { until.to_string() } else { String::new() };
            (200, json!({"metadata": {"continue": next, "resourceVersion": "1"}, "items": items}))
        }
    }

    /// Runs `test` with a re-encryptor and a client of the fake.
    async fn against(fake: &Rc<RefCell<Fake>>, test: impl AsyncFnOnce(Reencryptor, kube::Client)) {
        let fake = Rc::clone(fake);
        let answer = move |request: &Request| fake.borrow_mut().answer(request);
        fake_api_server::against(answer, async |server, client| {
            let registry = StatusRegistry::new("cluster-bootstrap-0", Component::ClusterBootstrap, "0");
            test(Reencryptor::new(server, unused_files(), PathBuf::new(), registry), client).await;
        })
        .await;
    }

    #[tokio::test]
    async fn a_pass_outlasts_continue_tokens_and_retries_only_failed_secrets() {
        let rejections = BTreeMap::from([("s7".to_owned(), 1), ("s300".to_owned(), 2)]);
        let fake = Rc::new(RefCell::new(Fake { rejections, ..Fake::default() }));
        against(&fake, async |reencryptor, client| {
            let mut in_progress = None;
            let mut failures = Vec::new();
            while let Err(error) =
                reencryptor.reencrypt_with(&client, Pass::resume(&mut in_progress, 3)).await
            {
                failures.push(error.to_string());
                assert!(failures.len() < 10, "{failures:?}");
            }
            // Both are retried after all others, and s300 fails twice.
            let status: Vec<bool> = ["s7", "s300", "s300"]
                .iter()
                .zip(&failures)
                .map(|(name, status)| status.ends_with(name))
                .collect();
            assert_eq!((status, failures.len()), (vec![true; 3], 3), "{failures:?}");
            assert_eq!(in_progress.as_ref().map(|pass| pass.written), Some(SECRETS));
            assert_eq!(fake.borrow().pages, SECRETS / PAGE as usize);
            let written = &fake.borrow().written;
            assert!(written.len() == SECRETS && written.values().all(|times| *times == 1), "{written:?}");
        })
        .await;
    }

    #[test]
    fn a_new_generation_starts_a_new_pass_and_progress_is_reported() {
        let mut in_progress = None;
        let pass = Pass::resume(&mut in_progress, 3);
        assert_eq!(pass.summary(), "for generation 3 of the encryption keys");
        pass.left = VecDeque::from([(0, "n".to_owned(), "s".to_owned())]);
        (pass.listed, pass.written, pass.last_failure) = (true, 2, Some("refused".to_owned()));
        let status = "for generation 3 of the encryption keys, 1 of 3 left; last failure: refused";
        assert_eq!(Pass::resume(&mut in_progress, 3).summary(), status);
        assert_eq!(Pass::resume(&mut in_progress, 6).summary(), "for generation 6 of the encryption keys");
    }
}
