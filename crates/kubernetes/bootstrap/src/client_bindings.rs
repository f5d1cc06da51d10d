//! Grants roles to the scoped kubeconfigs that are in their Secrets now, and to no earlier ones
//! (`docs/design/keys.md#scoped-kubeconfigs`).

mod plan;

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::time::Duration;

use base_names::ReleaseObjects;
use base_wait::job::{self, Job, Next, RESYNC, RETRY, TICK};
use futures_util::future::join_all;
use http::Method;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{ListParams, WatchParams};
use net::failure::Failure;
use net::management_api::{Followed, ManagementApi, follow};
use net::tls::TlsError;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use self::plan::{LABEL, Plan, Secrets};
use crate::bounded::{self, Projection, Query, RequestError, failed, next_change, one_line};
use crate::checks::{BINDINGS, REVOCATIONS};
use crate::nodes::support::NodeSupport;
use crate::reconcile::FIELD_MANAGER;

const CLUSTER_ROLE_BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const ROLE_BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/rolebindings";
const ROUND_TIMEOUT: Duration = Duration::from_secs(60);
/// Memory for the fields of one binding. Ours have a single subject.
const MAX_BINDING_BYTES: usize = 16 * 1024;

/// The bindings of all scoped kubeconfigs.
pub(crate) struct ClientBindings<'a> {
    support: &'a NodeSupport,
    secrets: RefCell<Secrets>,
    changed: Notify,
    is_pending: Cell<bool>,
}

/// The job that maintains the bindings.
struct Rounds<'a> {
    bindings: &'a ClientBindings<'a>,
    awaited: Awaited,
}

/// What starts the next round early. A change of the Secrets always does.
enum Awaited {
    /// Nothing else.
    Secrets,
    /// The API is up. An install waits for the bindings, and must not wait for a backoff too.
    Api,
    /// A binding changes after these versions, or its watch ends.
    Drift(Client, ListVersions),
}

impl Job for Rounds<'_> {
    async fn pass(&mut self) -> Next {
        let bindings = self.bindings;
        let round = timeout(ROUND_TIMEOUT, bindings.round()).await.unwrap_or(Err(RoundError::Timeout));

        // The main loop reports API servers that are starting or down.
        let api_is_up = bindings.support.registry.summary().is_responsive();
        if round.is_ok() || api_is_up {
            bindings.report(round.as_ref().err().map(|error| Failure::of(error)));
        }

        let Ok((client, versions)) = round else {
            self.awaited = if api_is_up { Awaited::Secrets } else { Awaited::Api };
            return Next::Retry(RETRY);
        };
        self.awaited = Awaited::Drift(client, versions);
        // This ends a watch whose server has died, and so bounds how long a tenant's edit can last.
        Next::After(RESYNC / 2)
    }

    async fn woken(&mut self) {
        tokio::select! {
            () = self.bindings.changed.notified() => {}
            () = self.awaited.happens(self.bindings.support) => {}
        }
    }
}

impl Awaited {
    async fn happens(&self, support: &NodeSupport) {
        match self {
            Self::Secrets => pending().await,
            Self::Api => support.until_api_is_up().await,
            Self::Drift(client, versions) => {
                let drift =
                    |path, version| next_change(client, path, WatchParams::default().labels(LABEL), version);
                tokio::select! {
                    _ = drift(CLUSTER_ROLE_BINDINGS, versions.cluster_role_bindings.as_str()) => {}
                    _ = drift(ROLE_BINDINGS, versions.role_bindings.as_str()) => {}
                }
                // This limits the load if another controller fights back.
                sleep(TICK).await;
            }
        }
    }
}

impl<'a> ClientBindings<'a> {
    pub(crate) fn new(support: &'a NodeSupport) -> Self {
        let bindings = Self {
            support,
            secrets: RefCell::default(),
            changed: Notify::new(),
            is_pending: Cell::new(false),
        };
        // This Pod's settings may grant less than those of the previous Pod, so a revocation may be due.
        if support.release.is_some() {
            bindings.set_pending();
        }
        bindings
    }

    fn set_pending(&self) {
        self.is_pending.set(true);
        REVOCATIONS.pending(&self.support.registry, "updating the bindings of the scoped kubeconfigs");
    }

    /// Returns whether a change has yet to be sent, for which sleeping API servers must wake.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.get()
    }

    /// Follows the Secrets, if there are any.
    pub(crate) async fn watch_secrets(&self) {
        let Some((api, objects)) = &self.support.release else { return };
        let clients = self.support.settings.kubeconfigs.keys();
        join_all(clients.map(|client| self.watch_secret(api, objects, client))).await;
    }

    async fn watch_secret(&self, api: &ManagementApi, objects: &ReleaseObjects, client: &str) {
        follow::<Secret>(api, &objects.scoped_kubeconfig(client), |followed| {
            let uid = match followed {
                // A finalizer must not delay a revocation.
                Followed::Present(secret) if secret.metadata.deletion_timestamp.is_some() => None,
                Followed::Present(secret) => secret.metadata.uid,
                Followed::Absent => None,
                // The last known state stays, so that an outage revokes nothing.
                Followed::Unavailable(_) => return,
            };

            let previous = self.secrets.borrow_mut().insert(client.to_owned(), uid.clone());
            if previous != Some(uid) {
                self.set_pending();
                self.changed.notify_one();
            }
        })
        .await;
    }

    /// Maintains the bindings of a release. It also runs without clients, to revoke the last one.
    pub(crate) async fn run(&self) {
        if self.support.release.is_some() {
            job::run(Rounds { bindings: self, awaited: Awaited::Secrets }).await;
        }
    }

    /// Reports the result of a round: under [`REVOCATIONS`] while a revocation may be pending, and else
    /// under [`BINDINGS`]. An empty message clears a check.
    fn report(&self, failure: Option<Failure>) {
        let NodeSupport { registry, settings, .. } = self.support;
        let all_are_read = self.secrets.borrow().len() == settings.kubeconfigs.len();

        if self.is_pending() {
            BINDINGS.clear(registry);
            if let Some(failure) = failure {
                let failure = failure.context("a revoked kubeconfig may still work");
                REVOCATIONS.report_failure(registry, Some(failure));
            }
            return;
        }

        BINDINGS.report_failure(registry, failure);
        if all_are_read {
            REVOCATIONS.clear(registry);
        }
    }

    /// Brings the bindings up to date. Returns the client, and the versions at which they were correct.
    async fn round(&self) -> Result<(Client, ListVersions), RoundError> {
        let client = self.support.watching_client()?;
        let secrets = self.secrets.borrow().clone();
        let unlisted = |error| failed("list the bindings of the kubeconfigs", error);
        let (mut plan, mut versions) = self.plan(&client, &secrets).await.map_err(unlisted)?;

        let written = write(&client, &plan).await;
        if plan.first_change().is_some() {
            // Read the bindings again, because a webhook or a finalizer can undo a successful write.
            (plan, versions) = self.plan(&client, &secrets).await.map_err(unlisted)?;
        }

        let secrets_have_changed = *self.secrets.borrow() != secrets;
        self.is_pending.set(plan.revokes() || secrets_have_changed);

        // A failed write matters only if a binding is still wrong.
        let Some(path) = plan.first_change() else { return Ok((client, versions)) };
        written?;
        Err(RoundError::NoEffect { path: one_line(path) })
    }

    /// Lists the bindings. Returns the changes that they need, and the versions that were read.
    async fn plan(&self, client: &Client, secrets: &Secrets) -> kube::Result<(Plan, ListVersions)> {
        let mut plan = Plan::new(&self.support.settings.kubeconfigs, secrets);
        let cluster_role_bindings = labeled_bindings(CLUSTER_ROLE_BINDINGS)
            .all(client, &mut |live| plan.observe(&live.value))
            .await?;
        let role_bindings =
            labeled_bindings(ROLE_BINDINGS).all(client, &mut |live| plan.observe(&live.value)).await?;
        Ok((plan, ListVersions { cluster_role_bindings, role_bindings }))
    }
}

/// The resource versions of the two lists of bindings, from which their watches start.
struct ListVersions {
    cluster_role_bindings: String,
    role_bindings: String,
}

/// Returns the query for the bindings at `path` that have [`LABEL`].
fn labeled_bindings(path: &str) -> Query<'_> {
    let fields = ["metadata.name", "metadata.namespace", "roleRef", "subjects"];
    Query::new(path, ListParams::default().labels(LABEL), Projection::new(&fields, MAX_BINDING_BYTES))
}

/// Why a round has not brought the bindings up to date.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Client(#[from] TlsError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("a change to {path} had no effect; check its finalizers and the admission webhooks")]
    NoEffect { path: String },
    #[error("the update of the kubeconfigs' bindings timed out")]
    Timeout,
}

async fn send(
    client: &Client,
    method: Method,
    path: &str,
    content_type: &str,
    body: String,
) -> kube::Result<()> {
    bounded::write(client, bounded::request(method, path, content_type, body)?).await
}

/// Tries every change, and returns the first failure.
async fn write(client: &Client, plan: &Plan) -> Result<(), RequestError> {
    let mut result = Ok(());
    for path in &plan.delete {
        let deleted = send(client, Method::DELETE, path, "application/json", String::new()).await;
        result = result.and(deleted.map_err(|error| failed(&format!("delete {path}"), error)));
    }

    for (path, body) in &plan.apply {
        let url = format!("{path}?fieldManager={FIELD_MANAGER}&force=true");
        let applied = send(client, Method::PATCH, &url, bounded::APPLY, body.to_string()).await;
        let action = format!("apply the binding {}", body["metadata"]["name"]);
        result = result.and(applied.map_err(|error| failed(&action, error)));
    }
    result
}
