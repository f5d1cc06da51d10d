//! Runs one session after the other, and holds what they share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use backup_store::{Store, StoreConfig, StoreError};
use base_names::timings::BACKUP_FLUSH_TIMEOUT;
use base_telemetry::error_chain;
use base_wait::{Backoff, CheckResult, Condition, Pace, Progress, wait_for};
use k8s_openapi::api::core::v1::ConfigMap;
use net_health::State;
use net_management_api::ManagementApi;
use pki_age::Identity;
use pki_certificates::{Authority, Profile};
use sha2::{Digest as _, Sha256};
use supervisor_runtime::{Context, RuntimeError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::etcd::Member;
use crate::keys::Revocation;
use crate::log::Moment;
use crate::session::Session;
use crate::{bases, control, follow, keys, maintenance, report, upload};

/// The file in the runtime directory that holds the owner and the data identity.
const SOURCE_FILE: &str = "backup-source.json";
/// With jitter, the store is tried again at most 4 s after it has returned.
const LONGEST_RETRY: Duration = Duration::from_secs(2);
/// An ongoing failure is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The settings of the service.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Where backups go.
    pub store: StoreConfig,
    /// The control plane's name in the store. It has no `_` and no `/`.
    pub cluster: String,
    /// etcd's client URLs. At least one.
    pub etcd_endpoints: Vec<String>,
    /// The ConfigMap whose UID identifies this control plane. Without it, the host name and the
    /// runtime directory do.
    pub owner_config_map: Option<String>,
    /// How far back every state stays restorable.
    pub retention: Duration,
    /// The longest time between two bases.
    pub base_interval: Duration,
    /// The time between two rounds of verification and retention.
    pub verify_interval: Duration,
    /// How long a change waits for others before it is uploaded.
    pub max_upload_delay: Duration,
}

/// The activities that can fail, most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Task {
    Open,
    Upload,
    Keys,
    Watch,
    Base,
    Verification,
    Retention,
}

pub(crate) struct Service {
    pub(crate) settings: Settings,
    pub(crate) context: Context,
    pub(crate) identity: Identity,
    pub(crate) owner: u64,
    pub(crate) session: RefCell<Option<Rc<Session>>>,
    pub(crate) uploads: Cell<u64>,
    pub(crate) revocation: Cell<Revocation>,
    /// The current failure of each task, and when it was last logged.
    failures: RefCell<BTreeMap<Task, (String, Instant)>>,
    store: RefCell<Option<Store>>,
    /// The index of the endpoint that is tried first.
    endpoint: Cell<usize>,
    started: Instant,
}

/// Backs up etcd until `stop` is canceled, then stores the last changes.
pub async fn run(settings: Settings, context: Context, stop: CancellationToken) -> Result<(), RuntimeError> {
    let owner = match &settings.owner_config_map {
        Some(name) => Some((context.management.api()?, name.clone())),
        None => None,
    };
    let listener = control::listen(context.paths.runtime_directory()).map_err(RuntimeError::Process)?;
    let mut source = Source { context: &context, owner };
    // Longer than both requests, so that the cached result gets its turn.
    let (pace, waiting) = (Pace { probe_timeout: Duration::from_secs(15), ..Pace::EAGER }, Waiting(&context));
    let source = wait_for(&mut source, pace, &waiting);
    let Some((identity, owner)) = stop.run_until_cancelled(source).await else { return Ok(()) };
    let service = Service {
        settings,
        context,
        identity,
        owner,
        session: RefCell::default(),
        uploads: Cell::default(),
        revocation: Cell::default(),
        failures: RefCell::default(),
        store: RefCell::default(),
        endpoint: Cell::default(),
        started: Instant::now(),
    };
    let shut_down = async {
        stop.cancelled().await;
        service.flush().await;
    };
    tokio::select! {
        () = shut_down => Ok(()),
        never = Box::pin(service.run_sessions()) => match never {},
        never = report::report(&service, &stop) => match never {},
        never = Box::pin(control::serve(&service, &listener)) => match never {},
    }
}

impl Service {
    async fn run_sessions(&self) -> std::convert::Infallible {
        let mut diverged = None;
        loop {
            let open = async || Session::open(self, diverged.as_deref()).await;
            let session = Rc::new(self.retry(Task::Open, open).await);
            self.session.replace(Some(Rc::clone(&session)));
            let write = async {
                tokio::select! {
                    () = follow::follow(self, &session) => {}
                    never = keys::store_bundles(self, &session) => match never {},
                    never = bases::take_bases(self, &session) => match never {},
                    never = maintenance::maintain(self, &session) => match never {},
                }
                session.ended.cancel();
                tracing::warn!(
                    timeline = session.id,
                    "etcd was restored or set back; beginning a new timeline"
                );
                // These changes exist nowhere else now, and a new timeline needs the store too.
                upload::drain(&session).await;
            };
            tokio::select! {
                () = write => {}
                never = upload::upload(self, &session) => match never {},
            }
            self.session.take();
            self.failures.take();
            diverged = Some(session.id.clone());
        }
    }

    /// Gives the running tasks time to store the last changes and a pending revocation.
    async fn flush(&self) {
        let changes = async {
            let Some(session) = self.session.borrow().clone() else { return };
            upload::flush(self, &session).await;
        };
        let (changes, revocation) = tokio::join!(
            tokio::time::timeout(BACKUP_FLUSH_TIMEOUT, changes),
            tokio::time::timeout(BACKUP_FLUSH_TIMEOUT, keys::flush(self))
        );
        if changes.is_err() {
            tracing::warn!("the last changes are not stored; the next start reads them from etcd again");
        }
        if revocation.is_err() {
            tracing::warn!(
                error = self.failure(),
                "the backup may lack the revocation of the admin kubeconfigs until the next start; if you \
                 restore it before that, revoke them again"
            );
        }
    }

    pub(crate) fn now(&self) -> Moment {
        signed(self.started.elapsed())
    }

    /// Connects to the first member that has a quorum.
    pub(crate) async fn connect(&self) -> Result<Member, Error> {
        let files = self.context.paths.tls_files(Profile::EtcdBackupClient, Authority::Etcd);
        let endpoints = &self.settings.etcd_endpoints;
        let (first, mut tried) = (self.endpoint.get(), 0);
        loop {
            let index = (first + tried) % endpoints.len();
            let member = Box::pin(Member::connect(&endpoints[index], &files)).await;
            tried += 1;
            if member.is_ok() || tried == endpoints.len() {
                self.endpoint.set(index);
                return member;
            }
        }
    }

    pub(crate) fn store(&self) -> Result<Store, StoreError> {
        let mut cached = self.store.borrow_mut();
        match &*cached {
            Some(store) => Ok(store.clone()),
            None => Ok(cached.insert(Store::open(&self.settings.store)?).clone()),
        }
    }

    pub(crate) fn uploaded(&self) {
        self.uploads.set(self.uploads.get() + 1);
    }

    /// Repeats `attempt` until it succeeds, and reports its failures.
    pub(crate) async fn retry<T>(&self, task: Task, mut attempt: impl AsyncFnMut() -> Result<T, Error>) -> T {
        // A verification reads a whole base again.
        let longest = if task == Task::Verification { LOG_INTERVAL } else { LONGEST_RETRY };
        let mut backoff = Backoff::new(Duration::from_millis(200), longest);
        loop {
            match attempt().await {
                Ok(result) => {
                    self.succeeded(task);
                    return result;
                }
                Err(error) => self.failed(task, &error),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    pub(crate) fn failed(&self, task: Task, error: &Error) {
        if matches!(error, Error::Store(_)) {
            // The next attempt reads the credentials again, which may have been replaced.
            self.store.take();
        }
        let (error, mut failures) = (error_chain(error), self.failures.borrow_mut());
        let logged = failures.get(&task).map(|(_, at)| *at).filter(|at| at.elapsed() < LOG_INTERVAL);
        if logged.is_none() {
            tracing::warn!(?task, error, "backup task failed; retrying");
        }
        failures.insert(task, (error, logged.unwrap_or_else(Instant::now)));
    }

    pub(crate) fn succeeded(&self, task: Task) {
        if self.failures.borrow_mut().remove(&task).is_some() {
            tracing::info!(?task, "backup task recovered");
        }
    }

    /// The most important current failure.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failures.borrow().values().next().map(|(error, _)| error.clone())
    }
}

/// Converts a duration. Sums of results cannot overflow.
pub(crate) fn signed(duration: Duration) -> time::Duration {
    time::Duration::ZERO + duration.min(Duration::from_secs(u32::MAX.into()))
}

/// The data identity, and the number that tells this control plane from copies of its volumes.
struct Source<'a> {
    context: &'a Context,
    owner: Option<(ManagementApi, String)>,
}

impl Source<'_> {
    async fn fetch(&self) -> Result<(String, String), Error> {
        let identity = self.context.authority.backup_keys().await?.identity;
        let owner = if let Some((api, name)) = &self.owner {
            let found = net_management_api::find::<ConfigMap>(api, name).await?;
            found.and_then(|it| it.metadata.uid).ok_or_else(|| Error::NoOwner(name.clone()))?
        } else {
            let host = nix::unistd::gethostname().unwrap_or_default();
            format!("{}:{}", host.display(), self.context.paths.runtime_directory().display())
        };
        Ok((identity, owner))
    }

    /// Falls back to the last result, so that a container can restart during an outage of the
    /// certificate-authority or the management API.
    async fn load(&self) -> Result<(Identity, u64), Error> {
        let path = self.context.paths.runtime_directory().join(SOURCE_FILE);
        let (identity, owner) = match self.fetch().await {
            Ok(fetched) => {
                base_fs::write_private(&path, &serde_json::to_vec(&fetched).unwrap_or_default())?;
                fetched
            }
            Err(error) => {
                let cached = base_fs::read_private(&path, 64 * 1024).ok();
                cached.and_then(|json| serde_json::from_slice(&json).ok()).ok_or(error)?
            }
        };
        let identity: Identity = identity.parse()?;
        // Objects for another identity cannot be read, so they must be in another timeline.
        let hash = Sha256::digest(format!("{owner}\n{}", identity.recipient()));
        Ok((identity, hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))))
    }
}

impl Condition for Source<'_> {
    type Output = (Identity, u64);

    fn awaits(&self) -> String {
        "the key that encrypts backups".to_owned()
    }

    async fn check(&mut self) -> CheckResult<Self::Output> {
        self.load().await.map_or_else(|error| CheckResult::NotYet(error_chain(&error)), CheckResult::Met)
    }
}

struct Waiting<'a>(&'a Context);

impl Progress for Waiting<'_> {
    fn waiting(&self, awaits: &str, last_seen: Option<&str>) {
        self.0.registry.enter(State::Waiting, awaits);
        if let Some(seen) = last_seen {
            self.0.registry.observed(seen);
        }
    }
}
