//! The one place where a process keeps what it tells about itself; cheap to clone, written by whoever knows.
//! Refuses opinions: it stores, stamps changes of state with the time, and logs each of them once.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base_names::Component;
use time::OffsetDateTime;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::document::{AuthorityInUse, CertificateStatus, RotationStatus, State, StatusDocument};

/// Readiness older than this is no longer told as truth.
pub const READINESS_AGE_LIMIT: Duration = Duration::from_secs(2);

/// A shared handle on the process' status document.
#[derive(Debug, Clone)]
pub struct StatusBoard {
    inner: Arc<Mutex<Inner>>,
    /// Whether the child ever served its purpose.
    was_ready: watch::Sender<bool>,
}

#[derive(Debug)]
struct Inner {
    document: StatusDocument,
    ready_at: Option<Instant>,
    alive: Result<(), String>,
}

impl StatusBoard {
    /// A board for an instance that has just begun to bootstrap.
    #[must_use]
    pub fn new(name: &str, component: Component, version: &str) -> Self {
        let document = StatusDocument {
            name: name.to_owned(),
            component,
            version: version.to_owned(),
            state: State::Bootstrapping,
            reason: "just started".to_owned(),
            since: OffsetDateTime::now_utc(),
            last_observation: None,
            ready: false,
            not_ready_because: "just started".to_owned(),
            pid: None,
            supervisor_pid: std::process::id(),
            restarts: 0,
            certificates: Vec::new(),
            key_generations: std::collections::BTreeMap::new(),
            authorities: std::collections::BTreeMap::new(),
            rotations: Vec::new(),
            details: std::collections::BTreeMap::new(),
        };
        let inner = Inner { document, ready_at: None, alive: Ok(()) };
        Self { inner: Arc::new(Mutex::new(inner)), was_ready: watch::Sender::new(false) }
    }

    /// Enters a state for a reason; logs one line, but not for each step of a wait. Leaving Running clears readiness. What was
    /// seen before belongs to what was waited for then, and is forgotten.
    pub fn enter(&self, state: State, reason: &str) {
        let mut inner = self.lock();
        inner.document.last_observation = None;
        if inner.document.state == state && inner.document.reason == reason {
            return;
        }
        let from = inner.document.state;
        if from != state {
            inner.document.since = OffsetDateTime::now_utc();
        }
        inner.document.state = state;
        reason.clone_into(&mut inner.document.reason);
        if !matches!(state, State::Running) {
            inner.document.ready = false;
            reason.clone_into(&mut inner.document.not_ready_because);
        }
        drop(inner);
        if from == state && matches!(state, State::Bootstrapping | State::Waiting) {
            // What is waited for is on /statusz at once; in the log every ten seconds if it takes long.
            tracing::debug!(%state, reason, "reason");
        } else {
            tracing::info!(%from, to = %state, reason, "state");
        }
    }

    /// Records what the present wait last saw.
    pub fn observed(&self, seen: &str) {
        self.lock().document.last_observation = Some(seen.to_owned());
    }

    /// Records a fresh answer to "does the child serve its purpose now"; logs one line when the answer changes.
    pub fn readiness(&self, answer: Result<(), String>) {
        let mut inner = self.lock();
        inner.ready_at = Some(Instant::now());
        let ready = answer.is_ok();
        // Why it was not ready is over. What else was seen is not, such as what a restart waits for that is held back.
        if ready && inner.document.last_observation.as_ref() == Some(&inner.document.not_ready_because) {
            inner.document.last_observation = None;
        }
        let because = answer.err().unwrap_or_default();
        let changed = inner.document.ready != ready;
        inner.document.ready = ready;
        inner.document.not_ready_because.clone_from(&because);
        drop(inner);
        if changed {
            tracing::info!(ready, because, "readiness");
        }
        if ready {
            self.was_ready.send_replace(true);
        }
    }

    /// Waits until the child has served its purpose for the first time; it need not do so any more.
    pub async fn was_ready(&self) {
        let mut news = self.was_ready.subscribe();
        // An error would mean that the sender is gone, and we hold it.
        let _ready = news.wait_for(|ready| *ready).await;
    }

    /// Records whether this process can still heal its child; a process that cannot fails /livez.
    pub fn liveness(&self, answer: Result<(), String>) {
        self.lock().alive = answer;
    }

    /// Records the child's process id, none when it has ended.
    pub fn child(&self, pid: Option<u32>) {
        self.lock().document.pid = pid;
    }

    /// Counts one more start of the child after its first.
    pub fn restarted(&self) {
        self.lock().document.restarts += 1;
    }

    /// Replaces the status of the leaf of the same profile.
    pub fn certificate(&self, status: CertificateStatus) {
        let mut inner = self.lock();
        let certificates = &mut inner.document.certificates;
        match certificates.iter_mut().find(|known| known.profile == status.profile) {
            Some(known) => *known = status,
            None => certificates.push(status),
        }
    }

    /// Whether this machine's clock is within the life of a profile's leaf, with the reason if not; of one that is unknown it is.
    pub fn in_date(&self, profile: &str) -> Result<(), String> {
        let inner = self.lock();
        let leaf = inner.document.certificates.iter().find(|leaf| leaf.profile == profile);
        leaf.map_or(Ok(()), |leaf| leaf.in_date(OffsetDateTime::now_utc()))
    }

    /// Records the generation in use of a shared key set.
    pub fn key_generation(&self, name: &str, generation: u64) {
        self.lock().document.key_generations.insert(name.to_owned(), generation);
    }

    /// Records what is in use of a CA.
    pub fn authority(&self, name: &str, in_use: AuthorityInUse) {
        self.lock().document.authorities.insert(name.to_owned(), in_use);
    }

    /// Replaces the status of the rotation of the same set.
    pub fn rotation(&self, status: RotationStatus) {
        let mut inner = self.lock();
        let rotations = &mut inner.document.rotations;
        match rotations.iter_mut().find(|known| known.key_set == status.key_set) {
            Some(known) => *known = status,
            None => rotations.push(status),
        }
    }

    /// Gives another reason for the same state, for people; whoever knows it logs it.
    pub fn reason(&self, reason: &str) {
        reason.clone_into(&mut self.lock().document.reason);
    }

    /// Records something that only this component knows; an empty text removes it.
    pub fn detail(&self, name: &str, value: &str) {
        let mut inner = self.lock();
        if value.is_empty() {
            inner.document.details.remove(name);
        } else {
            inner.document.details.insert(name.to_owned(), value.to_owned());
        }
    }

    /// The document as it is now; readiness that is older than [`READINESS_AGE_LIMIT`] counts as none.
    #[must_use]
    pub fn document(&self) -> StatusDocument {
        let inner = self.lock();
        let mut document = inner.document.clone();
        let fresh = inner.ready_at.is_some_and(|at| at.elapsed() <= READINESS_AGE_LIMIT);
        if document.ready && !fresh {
            document.ready = false;
            document.not_ready_because = format!("no fresh answer within {READINESS_AGE_LIMIT:?}");
        }
        document
    }

    /// Whether our own loop can still heal the child, with the reason if not.
    pub fn alive(&self) -> Result<(), String> {
        self.lock().alive.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // A panic while the lock is held can only leave a field half-told; telling the rest stays right.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(board: &StatusBoard) -> Option<String> {
        board.document().last_observation
    }

    #[test]
    fn what_was_seen_is_told_no_longer_than_it_matters() {
        let board = StatusBoard::new("kube-apiserver-0", Component::KubeApiserver, "1");
        board.enter(State::Waiting, "etcd");
        board.observed("connection refused");
        assert_eq!(seen(&board).unwrap(), "connection refused");
        board.enter(State::Waiting, "its port");
        assert_eq!(seen(&board), None, "that was another wait");

        board.enter(State::Running, "the child is ready");
        board.observed("failed check: etcd");
        board.readiness(Err("failed check: etcd".to_owned()));
        assert_eq!(seen(&board).unwrap(), "failed check: etcd");
        board.readiness(Ok(()));
        assert_eq!(seen(&board), None, "it is ready again");

        board.enter(State::Restarting, "SIGTERM is held back, waiting for a quorum");
        board.observed("2 of 3 members");
        board.readiness(Ok(()));
        assert_eq!(seen(&board).unwrap(), "2 of 3 members", "it serves while it waits");
    }
}
