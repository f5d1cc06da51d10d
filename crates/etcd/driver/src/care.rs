//! Once a second beside the running child: tell who it is, write down what must be remembered, and, beside the leader,
//! promote learners and remove those that stall. Refuses to end the task: what fails is tried again.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::record::{ClusterRecord, MemberLine};
use etcd_planner::{
    Care, Caretaker, ClusterView, EtcdError, Identity, ListedMember, MemberClient, MemberStatus,
};
use tokio::time::{Instant, timeout};

use crate::beside::Member;
use crate::crash_note::CrashNote;
use crate::volume::VolumeFiles;

const ROUND: Duration = Duration::from_secs(1);
/// Until a member serves and is written down: whoever waits for its ids waits no longer than this.
const FIRST_ROUNDS: Duration = Duration::from_millis(200);
/// While there is a member that nobody knows.
const MEMBERS_EVERY: Duration = Duration::from_secs(5);
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// After it could not be written.
const RECORD_AGAIN: Duration = Duration::from_secs(10);
/// The record must not hold up what is done for the members.
const RECORD_LIMIT: Duration = Duration::from_secs(5);

/// Until dropped.
pub(crate) async fn care(member: Rc<Member>) {
    let began = Instant::now();
    let mut caretaker = Caretaker::default();
    let mut remembered = Remembered::default();
    loop {
        let round = Box::pin(member.round(&mut caretaker, &mut remembered, began.elapsed()));
        if let Err(error) = round.await {
            tracing::debug!(error = error.told(), "the member beside us did not answer");
        }
        let settled = member.seen.serves.get() && remembered.record_checked.is_some();
        tokio::time::sleep(if settled { ROUND } else { FIRST_ROUNDS }).await;
    }
}

/// What this task already did for the present child.
#[derive(Default)]
struct Remembered {
    identity: Option<Identity>,
    record_checked: Option<Instant>,
    record_failure: Option<String>,
    aside_cleared: bool,
}

impl Member {
    async fn round(
        &self,
        caretaker: &mut Caretaker,
        remembered: &mut Remembered,
        now: Duration,
    ) -> Result<(), EtcdError> {
        // Beside the leader `set_changes` looks more often. The others must know whom to ask as well, above all when etcd hangs.
        self.members.look_unless_lately(self.record.look_every()).await;
        let own = self.own.grpc().await?;
        let status = own.status(CALL_LIMIT).await?;
        self.tell(&status);
        self.remember_identity(&status, remembered).await;
        self.remember_cluster_version(&status).await;
        if self.seen.serves.get() && !status.learner {
            self.note_crashes(CrashNote::default()).await;
            self.remember_in_record(&status, remembered).await;
            self.give_lock_back(&own).await;
            self.clear_aside(remembered).await;
        }
        if status.leader != Some(status.member) {
            caretaker.look(&view(&status, Vec::new()), now);
            return Ok(());
        }
        self.care_for_others(&own, &status, caretaker, now).await
    }

    fn tell(&self, status: &MemberStatus) {
        let leads = status.leader == Some(status.member);
        self.seen.member.set(Some(status.member));
        self.seen.leads.set(leads);
        self.board.detail("memberId", &status.member.to_string());
        self.board.detail("clusterId", &status.cluster.to_string());
        self.board.detail("leader", if leads { "true" } else { "false" });
        if !leads {
            self.board.detail("members", "");
        }
        self.board.detail("learner", if status.learner { "true" } else { "false" });
        self.board.detail("databaseBytes", &status.database_bytes.to_string());
        self.board.detail("databaseUsedBytes", &status.used_bytes.to_string());
    }

    async fn remember_identity(&self, status: &MemberStatus, remembered: &mut Remembered) {
        let identity =
            Identity { name: self.instance.clone(), cluster: status.cluster, member: status.member };
        if remembered.identity.as_ref() == Some(&identity) {
            return;
        }
        let wanted = identity.clone();
        match self.files.with(move |files| files.write_identity(&wanted)).await {
            Ok(()) => remembered.identity = Some(identity),
            Err(error) => {
                tracing::warn!(
                    error = base_telemetry::error_chain(&error),
                    "the member's ids cannot be written"
                );
            }
        }
    }

    /// My line says: this volume, started. A record that is gone is written anew, with all members as started.
    async fn remember_in_record(&self, status: &MemberStatus, remembered: &mut Remembered) {
        let every = self.record.look_every();
        let pause = if remembered.record_failure.is_some() { every.min(RECORD_AGAIN) } else { every };
        if remembered.record_checked.is_some_and(|at| at.elapsed() < pause) {
            return;
        }
        remembered.record_checked = Some(Instant::now());
        let written = async {
            let volume_id = match self.files.with(VolumeFiles::read).await {
                Ok(volume) => volume.id,
                Err(error) => return Err(base_telemetry::error_chain(&error)),
            };
            if self.record.read().await.map_err(|error| base_telemetry::error_chain(&error))?.is_none() {
                let record = self.record_anew(volume_id.as_deref());
                self.record.create(&record).await.map_err(|error| base_telemetry::error_chain(&error))?;
                tracing::warn!(
                    record = self.record.origin(),
                    "the cluster record was gone and is written anew"
                );
            }
            let line = MemberLine { volume_id, started: true };
            let cluster = status.cluster.to_string();
            let change = |record: &mut ClusterRecord| {
                if !record.given_up.contains(&cluster) {
                    record.members.insert(self.instance.clone(), line.clone());
                    record.cluster_id = Some(cluster.clone());
                }
            };
            let record =
                self.record.change(change).await.map_err(|error| base_telemetry::error_chain(&error))?;
            if record.given_up.contains(&cluster) {
                self.seen.given_up.set(true);
            }
            *self.last_record.borrow_mut() = Some(record);
            Ok(())
        };
        let failure = match timeout(RECORD_LIMIT, written).await {
            Ok(written) => written.err(),
            Err(_late) => Some(format!("{} does not answer within {RECORD_LIMIT:?}", self.record.origin())),
        };
        if let Some(error) = failure.as_ref().filter(|_| failure != remembered.record_failure) {
            tracing::warn!(error, "this member's line cannot be written to the cluster record; tried again");
        }
        remembered.record_failure = failure;
    }

    async fn give_lock_back(&self, own: &MemberClient) {
        let Some(lock) = self.rejoin_lock.borrow_mut().take() else { return };
        match lock.release(own).await {
            Ok(()) => tracing::info!("this member votes again; the next one may be replaced"),
            Err(error) => {
                tracing::debug!(error = error.told(), "the rejoin lock could not be given back yet");
                *self.rejoin_lock.borrow_mut() = Some(lock);
            }
        }
    }

    /// It votes, so that what was set aside is nobody's last copy, and takes the room that its database needs. Not where its cluster was
    /// given up: then the others have another one. Nor where a recovery made the cluster, or nobody knows: it may have begun with less.
    async fn clear_aside(&self, remembered: &mut Remembered) {
        let went_on = self.last_record.borrow().as_ref().is_some_and(|record| record.recovery.is_none());
        if !went_on || self.seen.given_up.get() || std::mem::replace(&mut remembered.aside_cleared, true) {
            return;
        }
        if let Err(error) = self.files.with(VolumeFiles::clear_aside).await {
            tracing::warn!(
                error = base_telemetry::error_chain(&error),
                "what was set aside cannot be deleted"
            );
        }
    }

    /// A member that joined since we looked can only be asked how far it is when we know where it is.
    async fn get_to_know(&self, members: &[ListedMember]) {
        let known = self.members.known();
        let stranger = |member: &ListedMember| !known.iter().any(|known| member.stands_for(&known.wanted()));
        if members.iter().any(stranger) {
            self.members.look_unless_lately(MEMBERS_EVERY).await;
        }
    }

    async fn care_for_others(
        &self,
        own: &MemberClient,
        status: &MemberStatus,
        caretaker: &mut Caretaker,
        now: Duration,
    ) -> Result<(), EtcdError> {
        let members = own.quorum(CALL_LIMIT).await?.members;
        self.board.detail("members", &told(&members));
        self.get_to_know(&members).await;
        let mut view = view(status, members);
        if view.members.iter().any(|member| member.learner) {
            let (statuses, reports) = tokio::join!(self.peers.statuses(), self.peers.space_reports());
            view.applied = statuses.into_iter().map(|peer| (peer.member, peer.applied)).collect();
            let known = self.members.known();
            // By address: one that joins has no name before it has its copy.
            let arrived_at = |member: &ListedMember| {
                let known = known.iter().find(|known| member.stands_for(&known.wanted()))?;
                Some((member.id, reports.get(&known.name)?.arrived_bytes?))
            };
            view.arrived = view.members.iter().filter_map(arrived_at).collect();
        }
        for care in caretaker.look(&view, now) {
            match care {
                Care::Promote(learner) => match own.promote(learner).await {
                    Ok(true) => tracing::info!(%learner, "a learner votes now"),
                    Ok(false) => tracing::debug!(%learner, "a learner has not caught up yet"),
                    Err(error) => {
                        tracing::warn!(%learner, error = error.told(), "a learner cannot be promoted yet");
                    }
                },
                Care::RemoveStalled(learner) => {
                    tracing::warn!(%learner, "a learner made no progress for 5 minutes and is removed; it may join again");
                    own.remove(learner).await?;
                }
            }
        }
        Ok(())
    }
}

/// The list as the leader has it, for people.
fn told(members: &[ListedMember]) -> String {
    let mut names: Vec<String> = members
        .iter()
        .map(|member| {
            let name = if member.name.is_empty() { member.id.to_string() } else { member.name.clone() };
            if member.learner { name + " (learner)" } else { name }
        })
        .collect();
    names.sort();
    names.join(", ")
}

fn view(status: &MemberStatus, members: Vec<ListedMember>) -> ClusterView {
    let (applied, arrived) = (BTreeMap::new(), BTreeMap::new());
    ClusterView { me: status.member, leader: status.leader, members, applied, arrived }
}
