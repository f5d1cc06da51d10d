//! Re-encrypts the hosted cluster's Secrets and other encrypted objects after a rotation of the
//! encryption key. Each object gets an empty patch, which makes the API server encrypt it
//! with the current key or KMS plugin.

mod quota;
mod resources;
mod unknown_resources;

use std::collections::VecDeque;
use std::future::pending;
use std::path::PathBuf;

use base_fs::FileChanges;
use base_names::ResourceName;
use base_status::StatusRegistry;
use base_wait::job::{self, Job, Next, RESYNC, RETRY, SOON, TICK};
use http::Method;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, ListParams};
use net::failure::Failure;
use net::tls::{TlsFiles, kube_cause, kubernetes_client};
use pki_certificates::{PublishedGenerations, RuntimeDirectory};
use tokio::time::sleep;

use self::quota::Batch;
pub(crate) use self::quota::Quota;
use crate::bounded::{
    self, MERGE, Projected, Projection, Query, api_path, object_path, request, short_failure,
};
use crate::checks;
use crate::reconcile::ReconcileError;

/// The fewest objects per list request. The API server decodes a whole page, and a Secret can have
/// 1 MiB.
const MIN_PAGE: u32 = 10;
/// The most objects per list request, as in kubectl.
const MAX_PAGE: u32 = 500;
/// A page has one in this many of the remaining objects (`docs/design/etcd.md#scans`).
const PAGE_SHARE: u64 = 1000;
/// The list pauses while the remaining names take this much memory, which is at about 20,000.
const MAX_NAME_BYTES: usize = 2 * 1024 * 1024;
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
    quota: Option<Quota>,
}

/// One pass over all Secrets. It resumes after a failure.
#[derive(Debug)]
struct Pass {
    /// The generation of the encryption keys.
    generation: u64,
    /// The number of `resources` that are completely listed.
    listed_resources: usize,
    /// Where the list of the next one continues.
    continue_token: Option<String>,
    /// The number of objects that this list has after `continue_token`, as far as it is known.
    unlisted_objects: u64,
    /// The resources to re-encrypt, Secrets first.
    resources: Vec<ApiResource>,
    /// The listed objects that are not written yet.
    left: VecDeque<ListedObject>,
    written: usize,
    last_failure: Option<String>,
}

/// An object that a pass must write.
#[derive(Debug)]
struct ListedObject {
    /// An index into [`Pass::resources`].
    resource: usize,
    /// Empty for a cluster-scoped object.
    namespace: String,
    name: String,
}

/// The job that runs a [`Pass`] whenever the certificate authority requests one.
struct Requests<'a> {
    reencryptor: &'a Reencryptor,
    files: FileChanges,
    /// Whether the record has all configured resources.
    is_recorded: bool,
    /// The last pass, finished or not.
    pass: Option<Pass>,
    attempt: Attempt,
}

/// How the last attempt has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    NotRequested,
    Finished,
    Failed,
}

impl Job for Requests<'_> {
    async fn pass(&mut self) -> Next {
        let reencryptor = self.reencryptor;
        // A failure is only retried. The main job reports an API server that does not respond.
        if !self.is_recorded {
            self.is_recorded = reencryptor.record_resources().await;
        }
        if self.attempt == Attempt::Finished {
            self.pass = None;
        }

        let Some(generation) = reencryptor.requested() else {
            reencryptor.registry.detail(DETAIL, "");
            reencryptor.report_failure(None);
            self.attempt = Attempt::NotRequested;
            return if self.is_recorded { Next::Idle } else { Next::Tick(TICK) };
        };

        let pass = Pass::resume(&mut self.pass, generation);
        let written_before = pass.written;
        if let Err(error) = reencryptor.reencrypt(pass).await {
            let failure = short_failure(&error);
            reencryptor.report_failure(Some(&failure));
            pass.last_failure = Some(failure.to_string());
            reencryptor.registry.detail(DETAIL, &pass.summary());

            self.attempt = Attempt::Failed;
            let has_progressed = pass.written > written_before;
            return if has_progressed { Next::After(2 * TICK) } else { Next::Retry(RETRY) };
        }

        reencryptor.report_completion(pass);
        self.attempt = Attempt::Finished;
        // A pass misses objects if their resource is briefly not served, and the rotation then keeps waiting.
        Next::After(RESYNC)
    }

    async fn woken(&mut self) {
        match (self.attempt, &self.pass) {
            (Attempt::NotRequested, _) => self.files.changed().await,
            (Attempt::Finished, Some(pass)) => self.reencryptor.until_outdated(pass).await,
            _ => pending().await,
        }
        base_wait::next_tick(TICK).await;
    }
}

impl Reencryptor {
    /// Returns a re-encryptor for the API server at `server`. The certificate authority publishes
    /// its requests in the directory `published`.
    pub(crate) fn new(
        server: String,
        identity: TlsFiles,
        published: PathBuf,
        registry: StatusRegistry,
    ) -> Self {
        Self { server, identity, published, registry, resources: Vec::new(), quota: None }
    }

    /// Also re-encrypts the objects of these resources.
    #[must_use]
    pub(crate) fn with_resources(self, resources: Vec<ResourceName>) -> Self {
        Self { resources, ..self }
    }

    /// Pauses while etcd is near its quota.
    #[must_use]
    pub(crate) fn with_quota(self, quota: Option<Quota>) -> Self {
        Self { quota, ..self }
    }

    /// Runs forever. The future can be dropped at any time, and the next process starts a new pass.
    pub(crate) async fn run(&self) {
        let client = || kubernetes_client(&self.server, None, &self.identity).ok();
        let report = Box::pin(unknown_resources::report(&self.resources, client, &self.registry));
        let requests = Requests {
            reencryptor: self,
            files: FileChanges::default(),
            is_recorded: self.resources.is_empty(),
            pass: None,
            attempt: Attempt::NotRequested,
        };
        tokio::join!(report, job::run(requests));
    }

    fn report_completion(&self, pass: &Pass) {
        tracing::info!(generation = pass.generation, count = pass.written, "re-encrypted all Secrets");
        self.registry.key_generation(PublishedGenerations::REWRITTEN, pass.generation);
        self.registry.detail(DETAIL, "");
        self.report_failure(None);
    }

    /// Sets or clears the failure. The certificate authority quotes the detail in its rotation.
    fn report_failure(&self, failure: Option<&Failure>) {
        let why = failure.map_or("", Failure::message);
        self.registry.detail(PublishedGenerations::REWRITE_FAILURE_DETAIL, why);
        checks::REENCRYPTION.report_failure(&self.registry, failure.cloned());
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
            sleep(SOON).await;
        }
    }

    /// Adds the configured resources to the record of all that were ever encrypted. Returns whether
    /// that has succeeded.
    async fn record_resources(&self) -> bool {
        let Ok(client) = kubernetes_client(&self.server, None, &self.identity) else { return false };
        resources::record(&client, &self.resources).await.is_ok()
    }

    /// Returns the generation of the keys for which the certificate authority requests a pass, if
    /// any.
    fn requested(&self) -> Option<u64> {
        RuntimeDirectory::published_generations(&self.published).rewrite_stored
    }

    /// Writes the remaining Secrets with a new client, because the certificate may have been
    /// renewed.
    async fn reencrypt(&self, pass: &mut Pass) -> Result<(), ReconcileError> {
        let client = kubernetes_client(&self.server, None, &self.identity).map_err(ReconcileError::Client)?;
        // Until the Secrets are listed, each attempt discovers the other resources again.
        if !pass.has_listed_secrets() {
            let others = resources::served(&client, &self.resources).await;
            let failed = |source| self.failed(format!("the resources in {}", resources::RECORD), source);
            pass.resources = vec![secrets()];
            pass.resources.extend(others.map_err(failed)?);
        }
        self.reencrypt_with(&client, pass).await
    }

    async fn reencrypt_with(&self, client: &kube::Client, pass: &mut Pass) -> Result<(), ReconcileError> {
        self.registry.detail(DETAIL, &pass.summary());
        self.list_more(client, pass).await?;

        let mut batch = Batch::default();
        while let Some(ListedObject { resource, namespace, name }) = pass.left.front() {
            if let Some(quota) = &self.quota {
                Box::pin(quota.reserve(&mut batch)).await?;
            }

            let written = self.reencrypt_one(client, &pass.resources[*resource], namespace, name).await;
            if let Err(error) = written {
                // The object moves to the back of the queue, so that it does not block the others.
                pass.left.rotate_left(1);
                return Err(error);
            }
            pass.left.pop_front();
            pass.written += 1;

            if pass.left.is_empty() {
                self.list_more(client, pass).await?;
            }
            self.registry.detail(DETAIL, &pass.summary());
        }
        Ok(())
    }

    /// Continues the lists until they are complete or the names fill their memory. Objects that are
    /// created later use the current key anyway.
    async fn list_more(&self, client: &kube::Client, pass: &mut Pass) -> Result<(), ReconcileError> {
        let mut bytes: usize = pass.left.iter().map(entry_bytes).sum();
        while bytes < MAX_NAME_BYTES && !pass.has_listed_all() {
            let page = self.list_page(client, pass).await?;
            bytes += page.iter().map(entry_bytes).sum::<usize>();
            pass.left.extend(page);
        }
        Ok(())
    }

    /// Returns the next page of the first resource that is not completely listed, and advances the
    /// position of `pass`.
    async fn list_page(
        &self,
        client: &kube::Client,
        pass: &mut Pass,
    ) -> Result<Vec<ListedObject>, ReconcileError> {
        let resource = &pass.resources[pass.listed_resources];
        let path = format!("{}/{}", api_path(&resource.api_version), resource.plural);
        let parameters = ListParams {
            continue_token: pass.continue_token.clone(),
            limit: Some(page_size(pass.unlisted_objects)),
            ..ListParams::default()
        };
        let fields = Projection::new(&["metadata.namespace", "metadata.name"], 8192);
        let mut query = Query { metadata_only: true, ..Query::new(&path, parameters, fields) };

        let mut page = Vec::new();
        let mut add = |object: Projected| {
            let namespace = object.text("/metadata/namespace").to_owned();
            let name = object.text("/metadata/name").to_owned();
            page.push(ListedObject { resource: pass.listed_resources, namespace, name });
        };
        let result = query.page(client, &mut add).await;
        // After a failure, this is 0, so the next page is a small one.
        pass.unlisted_objects = query.remaining;

        // An aggregated API server can send empty pages or errors forever.
        if page.is_empty() && pass.continue_token.is_some() {
            sleep(TICK).await;
        }

        match result {
            Ok(_) => pass.continue_token = query.parameters.continue_token,
            // A token expires after five to ten minutes. The error has one for the rest of the
            // list.
            Err(kube::Error::Api(status)) if status.code == 410 && pass.continue_token.is_some() => {
                pass.continue_token = status.metadata.and_then(|it| it.continue_);
                return Ok(Vec::new());
            }
            // The tenant has deleted the CustomResourceDefinition. The scan of etcd finds what
            // remains.
            Err(kube::Error::Api(status)) if status.code == 404 && pass.has_listed_secrets() => {
                pass.continue_token = None;
            }
            Err(error) => return Err(self.failed(format!("the list of {}", resource.plural), error)),
        }

        if pass.continue_token.is_none() {
            pass.listed_resources += 1;
        }
        Ok(page)
    }

    /// Sends an empty patch. The API server stores the object again if it was encrypted with
    /// another key.
    async fn reencrypt_one(
        &self,
        client: &kube::Client,
        resource: &ApiResource,
        namespace: &str,
        name: &str,
    ) -> Result<(), ReconcileError> {
        let path = object_path(&resource.api_version, &resource.plural, namespace, name);
        let write =
            async { bounded::write(client, request(Method::PATCH, &path, MERGE, "{}".to_owned())?).await };
        let object = || format!("{} {namespace}/{name}", resource.kind);

        match write.await {
            // Before Kubernetes 1.37, admission rejects the update of an object that has outlived
            // its namespace.
            Err(kube::Error::Api(status)) if !namespace.is_empty() && is_missing_namespace(&status) => {
                Err(ReconcileError::MissingNamespace { object: object(), namespace: namespace.to_owned() })
            }
            // Deleted in the meantime.
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            other => other.map_err(|source| self.failed(object(), source)),
        }
    }

    fn failed(&self, object: String, source: kube::Error) -> ReconcileError {
        ReconcileError::Request { server: self.server.clone(), object, source: kube_cause(source) }
    }
}

fn secrets() -> ApiResource {
    ApiResource::erase::<Secret>(&())
}

/// Returns the memory of an entry in [`Pass::left`].
fn entry_bytes(entry: &ListedObject) -> usize {
    size_of_val(entry) + entry.namespace.len() + entry.name.len()
}

/// Returns the number of objects to request. For each page, the API server or etcd visits all
/// `unlisted` objects, so pages of a fixed size would make the work quadratic.
fn page_size(unlisted: u64) -> u32 {
    u32::try_from(unlisted / PAGE_SHARE).unwrap_or(MAX_PAGE).clamp(MIN_PAGE, MAX_PAGE)
}

fn is_missing_namespace(status: &kube::core::Status) -> bool {
    status.code == 404 && status.details.as_ref().is_some_and(|it| it.kind == "namespaces")
}

impl Pass {
    /// Returns the pass in progress for this generation, or a new one.
    fn resume(in_progress: &mut Option<Self>, generation: u64) -> &mut Self {
        if in_progress.as_ref().is_some_and(|pass| pass.generation != generation) {
            *in_progress = None;
        }
        in_progress.get_or_insert_with(|| {
            tracing::info!(generation, "re-encrypting all Secrets with the current key");
            Self {
                generation,
                listed_resources: 0,
                continue_token: None,
                unlisted_objects: 0,
                resources: vec![secrets()],
                left: VecDeque::new(),
                written: 0,
                last_failure: None,
            }
        })
    }

    /// Secrets are the first of the resources.
    fn has_listed_secrets(&self) -> bool {
        self.listed_resources > 0
    }

    fn has_listed_all(&self) -> bool {
        self.listed_resources >= self.resources.len()
    }

    /// Returns the progress, for the status.
    fn summary(&self) -> String {
        let mut summary = format!("for generation {} of the encryption keys", self.generation);
        if self.has_listed_all() {
            let left = self.left.len();
            summary = format!("{summary}, {left} of {} left", left + self.written);
        }
        if let Some(why) = &self.last_failure {
            summary = format!("{summary}; last failure: {why}");
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use std::rc::Rc;

    use base_names::Component;
    use net::http::Request;
    use serde_json::{Value, json};

    use super::*;
    use crate::fake_api_server::{self, rejection, unused_files};

    const SECRETS: usize = 600;

    /// An API server whose continue tokens expire once a Secret has been read, as they do after
    /// five minutes of writing.
    #[derive(Default)]
    struct Fake {
        pages: usize,
        expired: usize,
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
                Method::PATCH if *rejections > 0 => {
                    *rejections -= 1;
                    return rejection(403, "rejected by a webhook");
                }
                Method::PATCH => *self.written.entry(name.clone()).or_default() += 1,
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
            if from > 0 && std::mem::take(&mut self.secret_was_read) {
                let (code, mut status) = rejection(410, "Expired");
                status["metadata"] = json!({"continue": from.to_string()});
                self.expired += 1;
                return (code, status);
            }
            self.pages += 1;
            let until = SECRETS.min(from + limit);
            // The names of all Secrets do not fit into memory together.
            let namespace = "n".repeat(4000);
            let item = |index| json!({"metadata": {"name": format!("s{index}"), "namespace": namespace}});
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
            assert_eq!(fake.borrow().pages, SECRETS / MIN_PAGE as usize);
            assert!(fake.borrow().expired > 0);
            let written = &fake.borrow().written;
            assert!(written.len() == SECRETS && written.values().all(|times| *times == 1), "{written:?}");
        })
        .await;
    }

    #[test]
    fn the_work_for_a_list_grows_in_line_with_its_objects() {
        for objects in [100, 100_000, 400_000] {
            let mut unlisted: u64 = objects;
            let mut visited = 0;
            while unlisted > 0 {
                visited += unlisted;
                unlisted = unlisted.saturating_sub(page_size(unlisted).into());
            }
            assert!(visited <= objects * 1100, "{visited} visits for {objects} objects");
        }
    }

    #[tokio::test]
    async fn the_size_of_a_page_follows_the_count_in_the_previous_one() {
        let queries = Rc::new(RefCell::new(Vec::new()));
        let received = Rc::clone(&queries);
        let answer = move |request: &Request| {
            let mut queries = received.borrow_mut();
            queries.push(request.query.clone().unwrap_or_default());
            let metadata = match [70_000, u64::MAX, 5].get(queries.len() - 1) {
                Some(count) => json!({"continue": "next", "remainingItemCount": count}),
                None => json!({}),
            };
            (200, json!({"metadata": metadata, "items": [{"metadata": {"name": "a"}}]}))
        };
        Box::pin(fake_api_server::against(answer, async |server, client| {
            let registry = StatusRegistry::new("cluster-bootstrap-0", Component::ClusterBootstrap, "0");
            let reencryptor = Reencryptor::new(server, unused_files(), PathBuf::new(), registry);
            reencryptor.list_more(&client, Pass::resume(&mut None, 1)).await.unwrap();
        }))
        .await;

        let queries = queries.borrow();
        let pairs = queries.iter().flat_map(|query| query.split('&'));
        let limits: Vec<&str> = pairs.filter_map(|pair| pair.strip_prefix("limit=")).collect();
        assert_eq!(limits, ["10", "70", "500", "10"]);
    }

    #[tokio::test]
    async fn a_secret_without_its_namespace_is_reported_and_a_deleted_one_is_skipped() {
        let answer = |request: &Request| {
            let (code, mut status) = rejection(404, "NotFound");
            let missing = if request.path.ends_with("/orphan") { "namespaces" } else { "secrets" };
            status["details"] = json!({"kind": missing});
            (code, status)
        };
        Box::pin(fake_api_server::against(answer, async |server, client| {
            let registry = StatusRegistry::new("cluster-bootstrap-0", Component::ClusterBootstrap, "0");
            let reencryptor = Reencryptor::new(server, unused_files(), PathBuf::new(), registry);
            let secrets = ApiResource::erase::<Secret>(&());
            reencryptor.reencrypt_one(&client, &secrets, "gone", "deleted").await.unwrap();
            let error = reencryptor.reencrypt_one(&client, &secrets, "gone", "orphan").await.unwrap_err();
            let text = error.to_string();
            assert!(text.contains("Secret gone/orphan") && text.contains("create namespace gone"), "{text}");
        }))
        .await;
    }

    #[test]
    fn a_new_generation_starts_a_new_pass_and_progress_is_reported() {
        let mut in_progress = None;
        let pass = Pass::resume(&mut in_progress, 3);
        assert_eq!(pass.summary(), "for generation 3 of the encryption keys");

        pass.left =
            VecDeque::from([ListedObject { resource: 0, namespace: "n".to_owned(), name: "s".to_owned() }]);
        (pass.listed_resources, pass.written, pass.last_failure) = (1, 2, Some("refused".to_owned()));
        let status = "for generation 3 of the encryption keys, 1 of 3 left; last failure: refused";
        assert_eq!(Pass::resume(&mut in_progress, 3).summary(), status);
        assert_eq!(Pass::resume(&mut in_progress, 6).summary(), "for generation 6 of the encryption keys");
    }
}
