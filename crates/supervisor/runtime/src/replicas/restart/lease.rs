//! The restart lock as a Lease in the management cluster. The holder renews it, and it expires if
//! the holder stops. It cannot be acquired while the management API is unavailable.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use base_names::labels::recommended;
use base_names::{Component, ReleaseObjects};
use base_wait::Backoff;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::ObjectMeta;
use net::management_api::{Creation, ManagementApi, ManagementError, create_only, find, replace};
use pki_certificates::{LockError, RestartLock};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::credentials::trust_mirror::Owners;

/// Longest wait for a holder that exited without releasing the Lease.
const LEASE_SECONDS: u16 = 300;
/// How often the Lease is renewed. This allows three attempts before it expires.
const RENEW_INTERVAL: Duration = Duration::from_secs(LEASE_SECONDS as u64 / 4);
/// Stands for the holder if another replica wins the race for the Lease.
const UNKNOWN_HOLDER: &str = "another replica";

/// The latest error of a release that is still being retried.
type ReleaseFailure = Rc<RefCell<Option<String>>>;

/// The next step in acquiring the Lease.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Action {
    /// The Lease does not exist.
    Create,
    /// The Lease is free, expired, or held by an earlier process of this instance.
    Acquire,
    /// Another instance holds the Lease.
    Held(String),
}

/// Decides how to acquire the Lease. It has expired once it is `unchanged_for` its whole duration.
/// That time comes from the local clock, because the clocks of two nodes can differ by more than
/// the lease duration.
fn next_action(lease: Option<&Lease>, identity: &str, unchanged_for: Duration) -> Action {
    let Some(lease) = lease else { return Action::Create };
    let Some(spec) = &lease.spec else { return Action::Acquire };
    let seconds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let lasts = Duration::from_secs(seconds.unwrap_or(LEASE_SECONDS.into()));
    match spec.holder_identity.as_deref().filter(|holder| !holder.is_empty()) {
        Some(holder) if holder != identity && unchanged_for < lasts => Action::Held(holder.to_owned()),
        _ => Action::Acquire,
    }
}

/// Returns the Lease with `identity` as its holder.
fn acquired(mut lease: Lease, identity: &str, now: &MicroTime) -> Lease {
    let before = lease.spec.take().unwrap_or_default();
    let changes_holder =
        before.holder_identity.as_deref().is_some_and(|holder| !holder.is_empty() && holder != identity);
    lease.spec = Some(LeaseSpec {
        holder_identity: Some(identity.to_owned()),
        lease_duration_seconds: Some(LEASE_SECONDS.into()),
        acquire_time: Some(now.clone()),
        renew_time: Some(now.clone()),
        lease_transitions: Some(before.lease_transitions.unwrap_or(0) + i32::from(changes_holder)),
        ..LeaseSpec::default()
    });
    lease
}

/// Returns the Lease without a holder.
fn released(mut lease: Lease, now: &MicroTime) -> Lease {
    if let Some(spec) = &mut lease.spec {
        spec.holder_identity = None;
        spec.renew_time = Some(now.clone());
    }
    lease
}

/// The Lease's last resource version, and when it was first seen.
struct SeenVersion {
    /// `None` if the Lease did not exist.
    version: Option<String>,
    since: Instant,
}

/// The result of one attempt to acquire the Lease.
enum Attempt {
    Acquired,
    HeldBy(String),
}

/// A restart lock backed by one Lease.
pub(crate) struct LeaseLock {
    api: ManagementApi,
    name: String,
    identity: String,
    component: Component,
    owners: Option<Owners>,
    /// Field manager, unique to this process, so that concurrent creations conflict.
    creator: String,
    last_seen: Option<SeenVersion>,
    release_failure: ReleaseFailure,
}

/// A held Lease, renewed until it is released.
pub(crate) struct LeaseGuard {
    api: ManagementApi,
    name: String,
    identity: String,
    /// Set by the renewal if the Lease is gone or has another holder, so that there is nothing to
    /// release.
    lost: Rc<Cell<bool>>,
    renewing: AbortOnDropHandle<()>,
    release_failure: ReleaseFailure,
}

impl LeaseLock {
    /// A Lease that this lock creates gets the owners of the trust ConfigMap, so that both are
    /// deleted together.
    pub(crate) fn new(
        api: ManagementApi,
        name: &str,
        identity: &str,
        component: Component,
        owners: Option<Owners>,
    ) -> Self {
        let creator = format!("{identity}-{:016x}", rand::random::<u64>());
        Self {
            api,
            name: name.to_owned(),
            identity: identity.to_owned(),
            component,
            owners,
            creator,
            last_seen: None,
            release_failure: Rc::default(),
        }
    }

    /// Notes the Lease's resource version. Returns how long it has been the same, by the local clock.
    fn observe_version(&mut self, lease: Option<&Lease>) -> Duration {
        let version = lease.and_then(|lease| lease.metadata.resource_version.clone());
        if let Some(seen) = &self.last_seen
            && seen.version == version
        {
            return seen.since.elapsed();
        }

        self.last_seen = Some(SeenVersion { version, since: Instant::now() });
        Duration::ZERO
    }

    /// Tries once to acquire the Lease.
    async fn take(&mut self) -> Result<Attempt, ManagementError> {
        let found = find::<Lease>(&self.api, &self.name).await?;
        let unchanged_for = self.observe_version(found.as_ref());
        let now = MicroTime(Timestamp::now());

        match next_action(found.as_ref(), &self.identity, unchanged_for) {
            Action::Held(holder) => Ok(Attempt::HeldBy(holder)),
            Action::Create => {
                let lease = acquired(self.new_lease(), &self.identity, &now);
                let creation = create_only(&self.api, &self.creator, &lease).await?;
                Ok(if creation == Creation::Created {
                    Attempt::Acquired
                } else {
                    Attempt::HeldBy(UNKNOWN_HOLDER.to_owned())
                })
            }
            Action::Acquire => {
                let lease = acquired(found.unwrap_or_default(), &self.identity, &now);
                match replace(&self.api, &lease).await {
                    Ok(_) => Ok(Attempt::Acquired),
                    Err(error) if error.is_conflict() => Ok(Attempt::HeldBy(UNKNOWN_HOLDER.to_owned())),
                    Err(error) => Err(error),
                }
            }
        }
    }

    /// Returns the Lease to create, without a holder.
    fn new_lease(&self) -> Lease {
        let release = ReleaseObjects::of_restart_lease(&self.name, self.component);
        let metadata = ObjectMeta {
            name: Some(self.name.clone()),
            namespace: Some(self.api.namespace().to_owned()),
            labels: Some(recommended(release.as_ref(), self.component)),
            owner_references: self.owners.as_ref().and_then(Owners::now),
            ..ObjectMeta::default()
        };
        Lease { metadata, spec: None }
    }
}

impl RestartLock for LeaseLock {
    type Guard = LeaseGuard;

    fn describe(&self) -> String {
        format!("Lease {}/{}", self.api.namespace(), self.name)
    }

    /// No timeout is needed: the Lease of a dead holder expires, and during an API outage every
    /// replica keeps running as it is.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    async fn try_acquire(&mut self) -> Result<LeaseGuard, LockError> {
        // Wait until the last release has succeeded. Its background retry could otherwise release
        // the Lease in the middle of the next restart.
        if let Some(error) = self.release_failure.borrow().as_ref() {
            return Err(LockError::Unavailable(error.clone()));
        }
        match self.take().await.map_err(|error| LockError::Unavailable(error.summary()))? {
            Attempt::Acquired => Ok(LeaseGuard::begin(self)),
            Attempt::HeldBy(holder) => Err(LockError::Held(holder)),
        }
    }
}

impl LeaseGuard {
    fn begin(lock: &LeaseLock) -> Self {
        let lost = Rc::new(Cell::new(false));
        let renewal = renew(lock.api.clone(), lock.name.clone(), lock.identity.clone(), Rc::clone(&lost));
        Self {
            api: lock.api.clone(),
            name: lock.name.clone(),
            identity: lock.identity.clone(),
            lost,
            renewing: AbortOnDropHandle::new(tokio::task::spawn_local(renewal)),
            release_failure: Rc::clone(&lock.release_failure),
        }
    }

    /// Releases the Lease. After a failure, it retries in the background, so that the caller can
    /// report its next pending restart.
    pub(crate) async fn release(self) {
        self.renewing.abort();
        if self.lost.get() {
            return;
        }

        let Err(error) = self.try_release().await else { return };
        let error = error.summary();
        tracing::warn!(lease = self.name, error, "cannot release the restart Lease; retrying");
        self.release_failure.replace(Some(error));
        tokio::task::spawn_local(self.retry_release());
    }

    /// Retries the release until it succeeds. There is no deadline: another replica measures the
    /// expiry from its own first read, so an outage of the API does not reliably use up the Lease's
    /// duration.
    async fn retry_release(self) {
        let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));
        while let Err(error) = self.try_release().await {
            self.release_failure.replace(Some(error.summary()));
            tokio::time::sleep(backoff.next_delay()).await;
        }
        self.release_failure.replace(None);
        tracing::info!(lease = self.name, "this replica no longer holds the restart Lease");
    }

    /// Clears the holder, unless the Lease is gone or belongs to another replica.
    async fn try_release(&self) -> Result<(), ManagementError> {
        let lease = find::<Lease>(&self.api, &self.name).await?;
        if let Some(lease) = lease.filter(|lease| holder(lease) == Some(self.identity.as_str())) {
            replace(&self.api, &released(lease, &MicroTime(Timestamp::now()))).await?;
        }
        Ok(())
    }
}

/// Renews the Lease until the task is aborted or another replica takes it over.
async fn renew(api: ManagementApi, name: String, identity: String, lost: Rc<Cell<bool>>) {
    loop {
        tokio::time::sleep(RENEW_INTERVAL).await;

        match find::<Lease>(&api, &name).await {
            Ok(Some(mut lease)) if holder(&lease) == Some(identity.as_str()) => {
                if let Some(spec) = &mut lease.spec {
                    spec.renew_time = Some(MicroTime(Timestamp::now()));
                }
                if let Err(error) = replace(&api, &lease).await {
                    tracing::debug!(lease = name, error = error.summary(), "cannot renew the restart Lease");
                }
            }
            Ok(_) => {
                lost.set(true);
                tracing::warn!(
                    lease = name,
                    "another replica took over the restart Lease before the child was ready again"
                );
                return;
            }
            Err(error) => {
                tracing::debug!(lease = name, error = error.summary(), "cannot renew the restart Lease");
            }
        }
    }
}

fn holder(lease: &Lease) -> Option<&str> {
    lease.spec.as_ref()?.holder_identity.as_deref()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LASTS: Duration = Duration::from_secs(LEASE_SECONDS as u64);

    fn held_by(holder: Option<&str>) -> Lease {
        let spec = LeaseSpec {
            holder_identity: holder.map(str::to_owned),
            lease_duration_seconds: Some(LEASE_SECONDS.into()),
            lease_transitions: Some(7),
            ..LeaseSpec::default()
        };
        Lease { spec: Some(spec), ..Lease::default() }
    }

    #[test]
    fn free_own_and_expired_leases_are_acquired() {
        assert_eq!(next_action(None, "a", Duration::ZERO), Action::Create);
        assert_eq!(next_action(Some(&Lease::default()), "a", Duration::ZERO), Action::Acquire);
        for holder in [None, Some(""), Some("a")] {
            assert_eq!(
                next_action(Some(&held_by(holder)), "a", Duration::ZERO),
                Action::Acquire,
                "{holder:?}"
            );
        }
        let other = held_by(Some("b"));
        assert_eq!(next_action(Some(&other), "a", Duration::from_secs(299)), Action::Held("b".into()));
        assert_eq!(next_action(Some(&other), "a", LASTS), Action::Acquire);
    }

    proptest! {
        #[test]
        fn a_lease_has_one_holder_until_it_is_released(
            holder in proptest::option::of("[abc]"), unchanged in 0_u64..600,
        ) {
            let lease = held_by(holder.as_deref());
            let now = MicroTime(Timestamp::UNIX_EPOCH);
            for identity in ["a", "b"] {
                if next_action(Some(&lease), identity, Duration::from_secs(unchanged)) == Action::Acquire {
                    let mine = acquired(lease.clone(), identity, &now);
                    let other = if identity == "a" { "b" } else { "a" };
                    prop_assert_eq!(next_action(Some(&mine), other, Duration::ZERO), Action::Held(identity.to_owned()));
                    prop_assert_eq!(next_action(Some(&released(mine, &now)), other, Duration::ZERO), Action::Acquire);
                }
            }
        }
    }

    #[test]
    fn transitions_count_changes_of_holder() {
        let now = MicroTime(Timestamp::UNIX_EPOCH);
        let transitions = |holder| acquired(held_by(holder), "a", &now).spec.unwrap().lease_transitions;
        assert_eq!(transitions(Some("b")), Some(8));
        assert_eq!(transitions(Some("a")), Some(7));
        assert_eq!(transitions(None), Some(7));
    }
}
