//! The leader's background task that manages database space (`docs/design/etcd.md#defragmentation`). It
//! compacts the history, defragments one member at a time and clears the NOSPACE alarm.
//!
//! Its rounds also drive [`crate::alarms`] and [`crate::quota`], because a corrupt database and a restart
//! for a higher quota both rule out a defragmentation.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base_status::{Problem, Reason};
use base_telemetry::error_chain;
use etcd_api::{Alarms, EtcdError, MemberClient, MemberStatus, URGENT_DEFRAGMENTATION};
use etcd_planner::{
    DatabaseSpace, DefragmentationAction, DefragmentationPlan, Defragmenter, ListedMember, MemberId,
    MemberSpace, SpaceView,
};
use supervisor_runtime::{RestartRequester, container_memory_limit};
use tokio::time::Instant;

use crate::alarms::{CorruptAlarm, NoSpaceAlarm};
use crate::child::{Child, Maintenance};
use crate::cluster::{KnownMember, REQUEST_TIMEOUT, display_name};
use crate::member::Member;
use crate::membership::{best_successor, hand_over};
use crate::quota::QuotaMonitor;
use crate::status_line::StatusLine;
use crate::volume::MIB;

/// How often etcd's status is checked for alarms.
const ALARM_INTERVAL: Duration = Duration::from_secs(10);
/// How often sizes are checked while no member needs defragmenting. A database grows over hours.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// How often sizes are checked while a member needs defragmenting.
const ACTIVE_INTERVAL: Duration = Duration::from_secs(2);
const FAILURE_CHECK: &str = "defragmentation";

/// Runs until it is dropped.
pub(crate) async fn run(member: Rc<Member>, child: Rc<Child>, restarts: RestartRequester) {
    let settings = &member.config.etcd.defragmentation;
    let policy = settings.enabled.then_some(etcd_planner::DefragmentationPolicy {
        free_percent: settings.min_free_percent,
        free_bytes: settings.min_free_bytes.0,
        stable_period: settings.settle_time.0,
    });

    let now = Instant::now();
    let mut manager = SpaceManager {
        member: &member,
        child: &child,
        restarts,
        started: now,
        planner: Defragmenter::new(policy),
        check_interval: policy.map(|policy| IDLE_INTERVAL.min(policy.stable_period)),
        next_check: now,
        quota: QuotaMonitor::new(&member, &child),
        status: StatusLine::new(&member.status, "defragmentation", "defragmentation"),
        no_space: NoSpaceAlarm::new(&member.status),
        corrupt: CorruptAlarm::new(&member.status),
        last_error: None,
        may_be_interrupted: true,
    };

    loop {
        tokio::time::sleep(manager.pause()).await;
        let Err(error) = Box::pin(manager.round()).await else { continue };
        if manager.no_space.is_shown() {
            manager.no_space.show_error(&error);
        } else {
            tracing::debug!(%error, "failed to check the database sizes");
            manager.next_check = manager.next_check.max(Instant::now() + ALARM_INTERVAL);
        }
    }
}

struct SpaceManager<'a> {
    member: &'a Rc<Member>,
    child: &'a Child,
    restarts: RestartRequester,
    started: Instant,
    planner: Defragmenter,
    /// `None` if members are defragmented only after the quota is exceeded.
    check_interval: Option<Duration>,
    next_check: Instant,
    quota: QuotaMonitor<'a>,
    status: StatusLine,
    no_space: NoSpaceAlarm,
    corrupt: CorruptAlarm,
    /// Why the last defragmentation failed.
    last_error: Option<String>,
    /// False once the volume is known to record no interrupted defragmentation.
    may_be_interrupted: bool,
}

impl SpaceManager<'_> {
    /// The time until the next round.
    fn pause(&self) -> Duration {
        // A follower must report its capacity promptly during an alarm.
        if self.no_space.is_shown() || self.child.status.borrow().as_ref().is_some_and(|it| it.has_errors) {
            return ACTIVE_INTERVAL;
        }
        // A change is complete only once the member has noticed its larger volume.
        if self.quota.is_limited() {
            return ACTIVE_INTERVAL;
        }
        if self.check_interval.is_none() {
            return ALARM_INTERVAL;
        }

        let until_check = self.next_check.saturating_duration_since(Instant::now());
        until_check.clamp(Duration::from_millis(100), ALARM_INTERVAL)
    }

    /// Forgets the plan and clears its reports, because another member leads or the data is corrupt.
    fn reset(&mut self) {
        self.planner.reset();
        self.status.clear();
        self.member.status.failure(FAILURE_CHECK, None);
        self.no_space.reset();
        self.next_check = Instant::now() + self.check_interval.unwrap_or(IDLE_INTERVAL);
    }

    /// Observes the cluster and carries out at most one action.
    async fn round(&mut self) -> Result<(), EtcdError> {
        let etcd = self.member.etcd.grpc().await?;
        let status = match self.idle_follower_status() {
            Some(cached) => cached,
            None => etcd.status(REQUEST_TIMEOUT).await?,
        };
        self.refresh_interruption(status.used_bytes).await;

        if !status.has_errors {
            self.quota.reset();
            self.quota.follow_volume(&self.restarts).await;
        } else if let Some(raise) = Box::pin(self.quota.plan_raise(&etcd, &status)).await {
            // Keeps a defragmentation from starting while etcd stops.
            self.planner.reset();
            self.quota.restart_with(raise, &self.restarts);
            return Ok(());
        }

        if !status.is_leader() {
            self.follow(&status).await;
            return Ok(());
        }

        let alarms = if status.has_errors { etcd.alarms(REQUEST_TIMEOUT).await? } else { Alarms::default() };
        if !alarms.corrupt.is_empty() {
            // etcd rejects even compaction in this state.
            self.reset();
            self.corrupt.show(&etcd, &alarms.corrupt).await;
            return Ok(());
        }
        self.corrupt.clear();

        if alarms.no_space.is_empty() {
            self.no_space.reset();

            let Some(interval) = self.check_interval else { return Ok(()) };
            if Instant::now() < self.next_check {
                return Ok(());
            }
            self.next_check = Instant::now() + interval;
        } else {
            self.no_space.show(self.member);
        }

        Box::pin(self.manage_space(&etcd, &status, &alarms.no_space)).await
    }

    /// The membership task's status, which is recent enough for a follower that has nothing to report.
    fn idle_follower_status(&self) -> Option<MemberStatus> {
        let status = self.child.status.borrow().clone()?;
        if status.is_leader() || status.has_errors || self.planner.capacity_matters(space(&status)) {
            return None;
        }
        Some(status)
    }

    /// The round of a follower, which only publishes what the leader needs to know about it.
    async fn follow(&mut self, status: &MemberStatus) {
        self.planner.observe_follower(status.member, status.database_bytes, self.started.elapsed());
        self.reset();
        self.corrupt.clear();

        if self.planner.capacity_matters(space(status)) {
            self.report_capacity().await;
        } else {
            // This withdraws the capacity, which would become stale.
            self.member.peer_status.update(|published| published.heap_bytes = None);
        }
    }

    /// Checks the sizes of all members, and carries out the planner's action. `alarmed` has the IDs
    /// for which a NOSPACE alarm is active.
    async fn manage_space(
        &mut self,
        etcd: &MemberClient,
        status: &MemberStatus,
        alarmed: &[MemberId],
    ) -> Result<(), EtcdError> {
        let writes_stopped = !alarmed.is_empty();
        let listed = etcd.quorum(REQUEST_TIMEOUT).await?.members;
        let mut view = self.observe_sizes(status, &listed, writes_stopped).await;
        if self.planner.is_needed(&view, self.started.elapsed()) {
            self.next_check = Instant::now() + ACTIVE_INTERVAL;
            self.observe_health(&mut view, &listed).await;
        }

        // This alarm tells the backup to cancel and postpone its snapshots.
        let is_urgent = self.planner.is_urgent(&view, self.started.elapsed());
        if is_urgent != alarmed.contains(&URGENT_DEFRAGMENTATION) {
            etcd.set_no_space_alarm(URGENT_DEFRAGMENTATION, is_urgent).await?;
        }

        let plan = self.planner.plan(&view, self.started.elapsed());
        self.report_plan(&view, &plan);

        match plan.action {
            DefragmentationAction::Nothing => {}
            DefragmentationAction::Compact => {
                let result = etcd.compact(status.revision).await;
                self.planner.compacted(result.is_ok().then_some(status.revision), self.started.elapsed());
                result?;
            }
            DefragmentationAction::Defragment(id) => {
                Box::pin(self.defragment(etcd, &view, &listed, id)).await;
            }
            DefragmentationAction::HandOver => Box::pin(self.hand_over(etcd)).await,
            DefragmentationAction::Disarm => {
                for &id in alarmed {
                    etcd.set_no_space_alarm(id, false).await?;
                }
                self.last_error = None;
                self.no_space.clear();
                tracing::info!("cleared the NOSPACE alarm; etcd accepts writes again");
            }
        }
        Ok(())
    }

    /// Shows the plan's status, and any problem that keeps a member from being defragmented.
    fn report_plan(&mut self, view: &SpaceView, plan: &DefragmentationPlan) {
        // A repeated compaction has no status of its own, and leaves the previous one in place.
        if plan.status.is_some() || plan.action != DefragmentationAction::Compact {
            self.report(view.writes_stopped, plan.status.as_deref().unwrap_or_default());
        }

        let problem = if let Some(warning) = self.planner.warning(view) {
            let remedy = "follow the steps in the message before the database reaches etcd.quota";
            Some(Problem::new(Reason::DefragmentationFailed, warning, remedy))
        } else if plan.status.is_some() {
            self.last_error.as_deref().map(defragmentation_failed)
        } else {
            None
        };
        self.member.status.failure(FAILURE_CHECK, problem);
    }

    /// Updates the record of an interrupted defragmentation, and publishes whether it forbids the
    /// next one.
    async fn refresh_interruption(&mut self, used_bytes: u64) {
        if !self.may_be_interrupted {
            return;
        }

        match self.member.volume.blocking(move |volume| volume.update_interruption(used_bytes)).await {
            Ok(applies) => self.may_be_interrupted = applies,
            Err(error) => {
                tracing::warn!(
                    error = error_chain(&error),
                    "cannot check for an interrupted defragmentation"
                );
            }
        }
        self.member.peer_status.update(|status| status.defragmentation_interrupted = self.may_be_interrupted);
    }

    /// Publishes what the leader needs to know before it defragments this member.
    async fn report_capacity(&self) {
        let Some(load) = self.member.etcd.load().await else { return };
        self.member.peer_status.update(|status| {
            status.heap_bytes = Some(load.heap_bytes);
            status.memory_limit_bytes = container_memory_limit();
            status.sends_snapshot = load.sends_snapshot;
        });
    }

    /// The database size of each listed member that responds. `observe_health` fills in the rest.
    async fn observe_sizes(
        &self,
        local: &MemberStatus,
        listed: &[ListedMember],
        writes_stopped: bool,
    ) -> SpaceView {
        let statuses = self.member.peers.etcd_statuses().await;
        let databases: BTreeMap<MemberId, DatabaseSpace> =
            statuses.iter().chain([local]).map(|status| (status.member, space(status))).collect();

        let members = listed.iter().map(|listed| MemberSpace {
            id: listed.id,
            name: display_name(listed),
            votes: listed.started && !listed.learner,
            serves: false,
            defragmenting: false,
            database: databases.get(&listed.id).copied(),
            capacity: None,
        });
        SpaceView {
            me: local.member,
            members: members.collect(),
            writes_stopped,
            revision: local.revision,
            waiting_for: None,
        }
    }

    /// Adds the observations that are needed only when a member has to be defragmented.
    async fn observe_health(&self, view: &mut SpaceView, listed: &[ListedMember]) {
        let Member { peers, desired, peer_status, .. } = &**self.member;
        let (serving, supervisors) =
            tokio::join!(peers.serving_among(desired.others()), peers.supervisor_statuses());
        self.report_capacity().await;

        for space in &mut view.members {
            if space.id == view.me {
                // The local member has just served a linearizable read.
                space.serves = true;
                space.capacity = peer_status.current().capacity();
            } else if let Some(known) = self.find(listed, space.id) {
                // A supervisor that does not respond leaves the capacity unknown.
                let supervisor = supervisors.get(&known.name).copied().unwrap_or_default();
                space.serves = serving.contains(&known.name);
                space.capacity = supervisor.capacity();
                space.defragmenting = supervisor.defragmenting;
            }
        }

        // No member can join while writes are rejected, so a stuck change must not block the fix.
        if !view.writes_stopped {
            let pod_change = self.child.maintenance.borrow().pod_change;
            view.waiting_for = pod_change.map(str::to_owned).or_else(|| desired.pending_change(listed));
        }
    }

    fn find(&self, listed: &[ListedMember], id: MemberId) -> Option<KnownMember> {
        self.member.desired.find(listed.iter().find(|listed| listed.id == id)?)
    }

    /// Shows `text` as the status, which an empty text clears. While writes are stopped, it becomes
    /// part of the alarm text instead.
    fn report(&mut self, writes_stopped: bool, text: &str) {
        if !writes_stopped {
            return self.status.set(text);
        }
        self.status.clear();
        self.no_space.show_progress(text, self.last_error.as_deref());
    }

    /// Defragments the member `id`, unless the plan became stale while it was being made.
    async fn defragment(
        &mut self,
        etcd: &MemberClient,
        view: &SpaceView,
        listed: &[ListedMember],
        id: MemberId,
    ) {
        let Some(target) = view.members.iter().find(|space| space.id == id) else {
            return self.planner.canceled();
        };

        // This blocks new evictions. One that has already begun shows in `evicting` or
        // `pod_change`.
        let maintenance = &self.child.maintenance;
        maintenance.borrow_mut().defragmenting = Some(target.name.clone());

        let client = if id == view.me {
            Some(etcd.clone())
        } else if let Some(known) = self.find(listed, id) {
            MemberClient::new(&known.client_url, self.member.peers.tls()).await.ok()
        } else {
            None
        };
        let leads = etcd.confirm_leadership(REQUEST_TIMEOUT).await;
        let pods_change = pods_take_precedence(&maintenance.borrow(), view.writes_stopped);

        if leads
            && !pods_change
            && let Some(client) = client
        {
            self.report(view.writes_stopped, &format!("{} is being defragmented", target.name));
            let result = defragment_and_log(self.member, &client, target).await;
            self.record_result(result);
        } else {
            self.planner.canceled();
        }
        maintenance.borrow_mut().defragmenting = None;
    }

    /// Transfers the leadership, unless the plan became stale while it was being made. The next leader's
    /// supervisor carries on.
    async fn hand_over(&mut self, etcd: &MemberClient) {
        let successor = best_successor(self.member, self.child).await;
        let leads = etcd.confirm_leadership(REQUEST_TIMEOUT).await;
        let pods_change = {
            let maintenance = self.child.maintenance.borrow();
            maintenance.evicting || maintenance.pod_change.is_some()
        };
        if !leads || pods_change {
            return self.planner.canceled();
        }
        // After a failure, the planner defragments the leader itself.
        let Some(successor) = successor else { return self.planner.failed(self.started.elapsed()) };

        let result = hand_over(self.member, self.child, successor, "this member must be defragmented").await;
        if let Err(error) = &result {
            tracing::warn!(%error, "cannot transfer leadership");
        }
        self.record_result(result);
    }

    /// Passes the result of an action to the planner, and keeps an error for the status.
    fn record_result(&mut self, result: Result<(), EtcdError>) {
        match result {
            Ok(()) => self.planner.finished(self.started.elapsed()),
            Err(_) => self.planner.failed(self.started.elapsed()),
        }
        self.last_error = result.err().map(|error| error.to_string());
    }
}

/// Whether a defragmentation must wait for a rollout or a scale-down.
///
/// While writes are stopped, a stuck update must not block the fix. An eviction still takes
/// precedence, because the update may be raising the quota.
fn pods_take_precedence(maintenance: &Maintenance, writes_stopped: bool) -> bool {
    maintenance.evicting || (maintenance.pod_change.is_some() && !writes_stopped)
}

fn space(status: &MemberStatus) -> DatabaseSpace {
    DatabaseSpace {
        file_bytes: status.database_bytes,
        used_bytes: status.used_bytes,
        quota_bytes: status.quota_bytes,
    }
}

/// Defragments `target`, and reports the outcome in the log and in `/statusz`.
async fn defragment_and_log(
    member: &Member,
    client: &MemberClient,
    target: &MemberSpace,
) -> Result<(), EtcdError> {
    let name = &target.name;
    let bytes_before = target.database.map_or(0, |database| database.file_bytes);
    let free_bytes = target.database.map_or(0, |database| database.free_bytes());
    tracing::info!(name, file_bytes = bytes_before, free_bytes, "defragmenting");

    let started = Instant::now();
    let result = async {
        client.defragment().await?;
        client.status(REQUEST_TIMEOUT).await
    }
    .await;

    let summary = match &result {
        Ok(after) => {
            let bytes_after = after.database_bytes;
            let took = started.elapsed();
            tracing::info!(
                name,
                bytes_before,
                bytes_after,
                took = base_telemetry::seconds(took),
                "defragmented"
            );
            format!(
                "{name}, from {} to {} MiB in {:.1} s",
                bytes_before / MIB,
                bytes_after / MIB,
                took.as_secs_f32()
            )
        }
        Err(error) => {
            tracing::warn!(name, %error, "defragmentation failed");
            format!("{name}, failed: {error}")
        }
    };
    member.status.detail("lastDefragmentation", &summary);
    result.map(drop)
}

fn defragmentation_failed(error: &str) -> Problem {
    Problem::new(
        Reason::DefragmentationFailed,
        format!("cannot defragment etcd: {error}"),
        "check the members' disks and logs before the database reaches etcd.quota",
    )
}
