//! A job that reconciles one object. It runs when the object changes, when woken, and at each resync.
//!
//! Repeated writes back off, so that the job does not fight another controller at full speed.

use std::future::pending;
use std::time::Duration;

use base_wait::job::{self, Job, Next, ROUTINE, SOON};
use base_wait::{Backoff, jitter};
use net::failure::Failure;
use net::management_api::{Followed, ManagementApi, ManagementError, Object, follow};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::authn::Unavailable;

/// Delay before the next pass after [`Reconciled::Requeue`].
const REQUEUE_DELAY: Duration = Duration::from_secs(3);
/// Initial delay between consecutive writes.
const INITIAL_WRITE_BACKOFF: Duration = Duration::from_millis(100);
/// The write backoff is reset after this long without a write.
const BACKOFF_RESET: Duration = Duration::from_secs(5 * 60);

/// The result of one reconcile pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reconciled {
    /// The object is up to date.
    UpToDate,
    /// The object cannot be updated yet.
    Requeue,
    /// This or another replica wrote the object. The next pass verifies it.
    Written,
}

/// A reconcile pass failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReconcileError {
    /// A request to the management API failed.
    #[error(transparent)]
    Api(#[from] ManagementError),
    /// A certificate cannot be issued.
    #[error(transparent)]
    Issue(#[from] crate::IssueError),
    /// A key cannot be generated.
    #[error("cannot generate a key")]
    Key(#[source] rcgen::Error),
    /// The state of the cluster prevents the update. Holds the explanation for `/statusz`.
    #[error("{0}")]
    Blocked(String),
}

/// A background task of a replica has failed. The message includes the causes.
#[derive(Debug, thiserror::Error)]
pub(super) enum TaskError {
    /// An object cannot be read or updated.
    #[error("{}", .0.summary())]
    Reconcile(ReconcileError),
    /// The callers' tokens cannot be verified.
    #[error("{}", .0.summary())]
    Authentication(Unavailable),
    /// An object cannot be watched.
    #[error("{}", .0.summary())]
    Watch(ManagementError),
}

impl TaskError {
    /// Returns this error for the status.
    pub(super) fn failure(&self) -> Failure {
        let message = self.to_string();
        match self {
            Self::Reconcile(error) => Failure::caused_by(error, message),
            Self::Authentication(Unavailable::Keys(error)) => Failure::caused_by(error.failure(), message),
            Self::Authentication(error) => Failure::caused_by(error, message),
            Self::Watch(error) => Failure::caused_by(error, message),
        }
    }
}

/// What starts a pass, besides a change of the object.
pub(super) struct Triggers<'a> {
    /// Starts a pass when it is notified.
    pub(super) wake: &'a Notify,
    /// The time between passes while the object is up to date, before jitter.
    pub(super) resync: Duration,
}

/// Reconciles the object `name` of kind `K` forever, and reports the result of each pass.
///
/// `on_version` receives the resource version, which is empty if the object does not exist, and
/// `None` if it cannot be read.
pub(super) async fn reconcile_forever<K: Object>(
    api: &ManagementApi,
    name: &str,
    triggers: Triggers<'_>,
    on_version: impl Fn(Option<&str>),
    report: impl Fn(Result<(), TaskError>),
    reconcile: impl AsyncFn() -> Result<Reconciled, ReconcileError>,
) -> ! {
    let changed = Notify::new();
    let mut last_version = None;
    let following = follow::<K>(api, name, |seen| {
        let version = match seen {
            Followed::Present(object) => object.meta().resource_version.clone(),
            Followed::Absent => Some(String::new()),
            Followed::Unavailable(_) => None,
        };

        on_version(version.as_deref());
        if version.is_some() && version != last_version {
            changed.notify_one();
        }
        last_version = version;
    });

    let passes = Passes {
        changed: &changed,
        triggers,
        report,
        reconcile,
        writes: Backoff::new(INITIAL_WRITE_BACKOFF, ROUTINE),
        last_write: Instant::now(),
        is_backing_off: false,
    };
    tokio::select! {
        never = following => never,
        never = job::run_forever(passes) => never,
    }
}

/// The job of [`reconcile_forever`].
struct Passes<'a, Report, Reconcile> {
    /// Notified when the object changes.
    changed: &'a Notify,
    triggers: Triggers<'a>,
    report: Report,
    reconcile: Reconcile,
    writes: Backoff,
    last_write: Instant,
    /// After a failure or a write, no trigger may cut the pause short.
    is_backing_off: bool,
}

impl<Report, Reconcile> Job for Passes<'_, Report, Reconcile>
where
    Report: Fn(Result<(), TaskError>),
    Reconcile: AsyncFn() -> Result<Reconciled, ReconcileError>,
{
    async fn pass(&mut self) -> Next {
        let result = (self.reconcile)().await;
        let reconciled = result.as_ref().ok().copied();
        (self.report)(result.map(drop).map_err(TaskError::Reconcile));

        self.is_backing_off = matches!(reconciled, None | Some(Reconciled::Written));
        if !self.is_backing_off && self.last_write.elapsed() > BACKOFF_RESET {
            self.writes.reset();
        }

        match reconciled {
            None => Next::Retry(SOON),
            Some(Reconciled::Written) => {
                self.last_write = Instant::now();
                Next::After(self.writes.next_delay())
            }
            Some(Reconciled::UpToDate) => Next::After(jitter(self.triggers.resync)),
            Some(Reconciled::Requeue) => Next::After(REQUEUE_DELAY),
        }
    }

    async fn woken(&mut self) {
        if self.is_backing_off {
            return pending().await;
        }
        tokio::select! {
            () = self.changed.notified() => {}
            () = self.triggers.wake.notified() => {}
        }
    }
}

/// Turns the `outcome` of a write into the result of a pass. A conflict counts as a write by another
/// replica, which the next pass verifies.
pub(super) fn written(outcome: Result<(), ManagementError>) -> Result<Reconciled, ReconcileError> {
    match outcome {
        Err(error) if !error.is_conflict() => Err(error.into()),
        _ => Ok(Reconciled::Written),
    }
}

impl ReconcileError {
    pub(super) fn summary(&self) -> String {
        match self {
            // After a timeout there is no API message to append.
            Self::Api(error @ ManagementError::Timeout { .. }) => error.to_string(),
            Self::Api(error) => format!("{error}: {}", error.summary()),
            other => base_telemetry::error_chain(other),
        }
    }
}
