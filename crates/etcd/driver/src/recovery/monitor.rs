//! The background task that handles recovery requests while etcd runs. It has etcd restarted when a
//! recovery can proceed, or when another member's recovery has abandoned this cluster.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use base_telemetry::error_chain;
use etcd_planner::health::STARTUP_TIMEOUT;
use tokio::time::Instant;

use super::files::{Response, Stage};
use super::requests::{RECOVERY_DETAIL, handle_request, respond};
use super::state::Recovery;
use super::view::read_record;
use crate::child::Child;
use crate::error::StepError;
use crate::member::Member;
use crate::volume::VolumeFiles;

const INTERVAL: Duration = Duration::from_secs(1);
/// An etcd that starts without a quorum responds to no client, but it does replay its log. Applied
/// entries reach the database within 100 ms (`backend-batch-interval`). The replay therefore counts
/// as complete after this time, once the file has not changed for [`REPLAY_IDLE`].
const MIN_REPLAY_TIME: Duration = Duration::from_secs(4);
const REPLAY_IDLE: Duration = Duration::from_secs(3);
/// The replay counts as complete if there is still no database file after this time. For a file
/// that keeps changing, the limit is [`STARTUP_TIMEOUT`].
const NO_DATABASE_TIMEOUT: Duration = Duration::from_secs(120);
/// Restart requests are repeated, because they are ignored while another restart is in progress.
const RESTART_REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(crate) async fn monitor(member: Rc<Member>, child: Rc<Child>, recovery: Rc<Recovery>) {
    let mut monitor = Monitor {
        member: &member,
        child: &child,
        recovery: &recovery,
        started: Instant::now(),
        replay_started: Instant::now(),
        cpu_time: None,
        response_read: false,
        installed: None,
        restart_requested: None,
        record_read: Instant::now(),
        database_change: None,
    };
    recovery.replayed.set(false);

    loop {
        if monitor.is_idle() {
            tokio::select! {
                () = child.recovery_due.notified() => {}
                () = child.serving_changed.notified() => {}
            }
        } else {
            tokio::time::sleep(INTERVAL).await;
        }

        if let Err(error) = Box::pin(monitor.round()).await {
            tracing::warn!(error = error_chain(&error), "failed to check for a recovery; will retry");
        }
    }
}

struct Monitor<'a> {
    member: &'a Member,
    child: &'a Child,
    recovery: &'a Recovery,
    started: Instant,
    /// When etcd was last seen loading its database, which it does before the replay.
    replay_started: Instant,
    /// etcd's CPU time when it was last observed.
    cpu_time: Option<Duration>,
    /// Whether the last response on the volume was read to initialize `installed`.
    response_read: bool,
    /// The nonce of a recovery that is waiting for this process to serve.
    installed: Option<String>,
    restart_requested: Option<Instant>,
    /// When the cluster record was last read.
    record_read: Instant,
    database_change: Option<DatabaseChange>,
}

/// The last change of the database file.
#[derive(Clone, Copy)]
struct DatabaseChange {
    modified: SystemTime,
    /// When this modification time was first observed.
    noticed: Instant,
}

/// Whether etcd has applied its whole log to its database.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replay {
    Incomplete,
    Complete,
}

impl Monitor<'_> {
    /// Whether there is nothing to do until another task finds a request or an abandoned cluster.
    fn is_idle(&self) -> bool {
        self.child.serves() && self.response_read && self.installed.is_none() && !self.child.abandoned.get()
    }

    /// Handles a pending request, and asks for a restart if a recovery needs etcd to stop.
    async fn round(&mut self) -> Result<(), StepError> {
        let _exclusive = self.recovery.steps.lock().await;
        self.report_completion().await?;
        self.mark_if_abandoned().await;

        if !self.child.abandoned.get() {
            if self.observe_replay().await? == Replay::Incomplete {
                return Ok(());
            }
            Box::pin(handle_request(self.member, &self.recovery.etcdutl)).await?;
        }

        // Another task may have found the cluster abandoned while the request was handled.
        let reason = if self.child.abandoned.get() {
            "it joins the recovered cluster"
        } else if self.member.volume.blocking(VolumeFiles::recovery_checkpoint).await?.is_some() {
            self.recovery.replayed.set(true);
            "its data is being recovered into a new cluster"
        } else {
            return Ok(());
        };

        if self.restart_requested.is_none_or(|at| at.elapsed() >= RESTART_REQUEST_INTERVAL) {
            self.restart_requested = Some(Instant::now());
            self.recovery.context.restart_requester.request(reason);
        }
        Ok(())
    }

    /// Notifies the `recover` command once the recovered cluster serves.
    async fn report_completion(&mut self) -> Result<(), StepError> {
        let member = self.member;
        if !self.response_read {
            let response = member.volume.blocking(VolumeFiles::recovery_response).await?;
            self.installed = match response {
                Some(Response { nonce, stage: Stage::Installed, .. }) => Some(nonce),
                _ => None,
            };
            self.response_read = true;
        }

        if self.child.serves()
            && let Some(nonce) = self.installed.take()
        {
            respond(member, nonce, Stage::Serving, format!("{} is serving", member.name)).await?;
            member.status.detail(RECOVERY_DETAIL, "done");
        }
        Ok(())
    }

    /// Observes etcd and its database file, and estimates from that whether the replay is over.
    async fn observe_replay(&mut self) -> Result<Replay, StepError> {
        // An etcd that responds to clients is past its replay.
        if self.child.member_id().is_some() {
            return Ok(Replay::Complete);
        }

        let previous_cpu_time = self.cpu_time;
        self.cpu_time = self.member.status.document().pid.and_then(base_process::cpu_time);
        if self.is_loading(previous_cpu_time).await {
            self.replay_started = Instant::now();
            self.database_change = None;
            return Ok(Replay::Incomplete);
        }

        if self.replay_started.elapsed() >= STARTUP_TIMEOUT {
            return Ok(Replay::Complete);
        }

        let modified = self.member.volume.blocking(|volume| Ok(volume.database_written())).await?;
        let is_complete = if let Some(modified) = modified {
            self.record_modification(modified);
            self.is_database_idle() && self.replay_started.elapsed() >= MIN_REPLAY_TIME
        } else {
            self.replay_started.elapsed() >= NO_DATABASE_TIMEOUT
        };
        Ok(if is_complete { Replay::Complete } else { Replay::Incomplete })
    }

    /// Whether etcd is still reading a large database. The file does not change meanwhile, although
    /// the replay has not begun. etcd serves its peer port only afterwards.
    async fn is_loading(&self, previous_cpu_time: Option<Duration>) -> bool {
        let has_used_cpu = self.cpu_time != previous_cpu_time;
        has_used_cpu
            && self.started.elapsed() < STARTUP_TIMEOUT
            && self.member.etcd.stored_member_list().await.is_none()
    }

    fn record_modification(&mut self, modified: SystemTime) {
        if self.database_change.is_none_or(|change| change.modified != modified) {
            self.database_change = Some(DatabaseChange { modified, noticed: Instant::now() });
        }
    }

    fn is_database_idle(&self) -> bool {
        self.database_change.is_some_and(|change| change.noticed.elapsed() >= REPLAY_IDLE)
    }

    /// Marks the cluster as abandoned if the record says so. A failed read is repeated in a later round.
    /// This is skipped while the member serves, because the membership task then reads the record.
    async fn mark_if_abandoned(&mut self) {
        let member = self.member;
        if self.child.serves() || self.record_read.elapsed() < member.record.poll_interval() {
            return;
        }

        self.record_read = Instant::now();
        let Ok(record) = read_record(member).await else { return };
        let Ok(volume) = member.volume.blocking(VolumeFiles::read).await else { return };
        if volume.identity.is_some_and(|identity| record.abandoned.contains(&identity.cluster.to_string())) {
            self.child.abandoned.set(true);
        }
    }
}
