//! Beside the leader: looks at the members' database files and at the alarm NOSPACE, and does what etcd-membership says:
//! compacts the history, has files rewritten one after the other, lets writes in again. The alarm CORRUPT it can only tell.
//! Refuses to decide, and to give an order for a member that does not lead at that very moment.

use std::rc::Rc;
use std::time::Duration;

use etcd_planner::{
    Alarmed, Defragmenter, EtcdError, ListedMember, MemberClient, MemberId, MemberStatus, Order, SpaceView,
};
use net_health::ALARM_DETAIL;
use tokio::time::Instant;

use crate::beside::Member;
use crate::space_view::{client_of, look_closely, sizes};
use crate::told::Told;

/// Whether writes have stopped. Each question is an entry in etcd's log, where renewed leases make one every second.
const ALARM_EVERY: Duration = Duration::from_secs(10);
/// The sizes, while nobody needs it. A database grows for hours.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// While somebody does.
const ROUND: Duration = Duration::from_secs(2);
const CALL_LIMIT: Duration = Duration::from_secs(2);
const MIB: u64 = 1024 * 1024;
const NO_MAJORITY: &str = "CORRUPT; the members' data differs, and etcd found no majority that has the same: wait until all members \
     serve, then compare with `etcdctl endpoint hashkv --cluster`; where a majority agrees, delete the other volume; where none does, \
     keep only the right one and run `etcd-supervisor recover` beside it; then `etcdctl alarm disarm`";
const NOBODY_ELSE: &str =
    "CORRUPT; it came with the data, and there is no other member to differ from: `etcdctl alarm disarm`";

/// Until dropped.
pub(crate) async fn keep_space(member: Rc<Member>) {
    let mut space = Space::of(&member);
    loop {
        tokio::time::sleep(space.pause()).await;
        if let Err(error) = Box::pin(space.round(&member)).await {
            space.failed(&error);
        }
    }
}

/// What is remembered as long as the child lives.
struct Space {
    began: Instant,
    defragmenter: Defragmenter,
    /// None where files are not rewritten before writes have stopped.
    look_every: Option<Duration>,
    next_look: Instant,
    told: Told,
    /// Of the alarm NOSPACE.
    alarm: Told,
    /// Of the alarm CORRUPT, under the same name; never beside the other.
    corrupt: Told,
    /// Why the last rewriting failed.
    failure: Option<String>,
}

/// Of one round.
struct Seen<'a> {
    own: &'a MemberClient,
    status: &'a MemberStatus,
    alarms: &'a [Alarmed],
    listed: &'a [ListedMember],
    view: SpaceView,
}

impl Space {
    fn of(member: &Member) -> Self {
        let policy = member.configuration.defragmentation;
        let now = Instant::now();
        let board = &member.board;
        Self {
            began: now,
            defragmenter: Defragmenter::new(policy),
            look_every: policy.map(|policy| LOOK_EVERY.min(policy.calm)),
            next_look: now,
            told: Told::new(board, "defragmentation", "defragmentation of the members' databases"),
            alarm: Told::warning(board, ALARM_DETAIL, "etcd ran out of its quota and takes no writes"),
            corrupt: Told::warning(board, ALARM_DETAIL, "members' data differs, and etcd takes no writes"),
            failure: None,
        }
    }

    /// Until something may be to be done.
    fn pause(&self) -> Duration {
        if !self.alarm.is_silent() {
            return ROUND;
        }
        let until_look = self.next_look.saturating_duration_since(Instant::now());
        let next = self.look_every.map_or(ALARM_EVERY, |_| until_look.min(ALARM_EVERY));
        next.max(Duration::from_millis(100))
    }

    /// Somebody else leads, or nothing can be done.
    fn rest(&mut self) {
        self.defragmenter.rest();
        self.told.tell("");
        self.alarm.tell("");
        self.next_look = Instant::now() + self.look_every.unwrap_or(LOOK_EVERY);
    }

    fn failed(&mut self, error: &EtcdError) {
        // Who is not known to lead, still or again, has nothing to tell.
        if self.alarm.is_silent() {
            tracing::debug!(error = error.told(), "space was not looked at");
        } else {
            self.alarm.tell(&format!("NOSPACE; it cannot be ended yet: {}", error.told()));
        }
    }

    /// Looks, and does one thing if something is to be done.
    async fn round(&mut self, member: &Member) -> Result<(), EtcdError> {
        let own = member.own.grpc().await?;
        let status = own.status(CALL_LIMIT).await?;
        if status.leader != Some(status.member) {
            self.rest();
            self.corrupt.tell("");
            return Ok(());
        }
        let (alarms, corrupt) = own.alarms(CALL_LIMIT).await?;
        if !corrupt.is_empty() {
            // etcd does not even compact.
            self.rest();
            let listed = own.listed(CALL_LIMIT).await.unwrap_or_default();
            self.corrupt.tell(&differing(&corrupt, &listed));
            return Ok(());
        }
        self.corrupt.tell("");
        if alarms.is_empty() {
            self.alarm.tell("");
            let Some(look_every) = self.look_every.filter(|_| Instant::now() >= self.next_look) else {
                return Ok(());
            };
            self.next_look = Instant::now() + look_every;
        } else if self.alarm.is_silent() {
            self.alarm.tell("NOSPACE");
        }
        let listed = own.quorum(CALL_LIMIT).await?.members;
        let mut view = sizes(member, &status, &listed, !alarms.is_empty()).await;
        if self.defragmenter.wants(&view, self.began.elapsed()) {
            self.next_look = Instant::now() + ROUND;
            look_closely(member, &mut view, &listed).await;
        }
        let look = self.defragmenter.look(&view, self.began.elapsed());
        if look.told.is_some() || look.order != Order::Compact {
            self.tell(view.writes_stopped, look.told.as_deref().unwrap_or_default());
        }
        let seen = Seen { own: &own, status: &status, alarms: &alarms, listed: &listed, view };
        match look.order {
            Order::Nothing => {}
            Order::Compact => {
                let compacted = own.compact(status.revision).await;
                let revision = compacted.is_ok().then_some(status.revision);
                self.defragmenter.compacted(revision, self.began.elapsed());
                compacted?;
            }
            Order::Rewrite(id) => Box::pin(self.rewrite(member, &seen, id)).await,
            Order::Disarm => self.disarm(&seen).await?,
        }
        Ok(())
    }

    /// Under one of two names, and both are never there at the same time.
    fn tell(&mut self, writes_stopped: bool, text: &str) {
        if !writes_stopped {
            return self.told.tell(text);
        }
        self.told.tell("");
        let failure = self.failure.as_ref().map(|failure| format!("the last one failed: {failure}"));
        let text = Some(text.to_owned()).filter(|text| !text.is_empty());
        let parts: Vec<String> = ["NOSPACE".to_owned()].into_iter().chain(text).chain(failure).collect();
        self.alarm.tell(&parts.join("; "));
    }

    async fn rewrite(&mut self, member: &Member, round: &Seen<'_>, id: MemberId) {
        let Seen { own, status, view, .. } = round;
        let Some(seen) = view.members.iter().find(|seen| seen.id == id) else {
            return self.defragmenter.not_begun();
        };
        // From here on nobody is evicted; whoever was about to be is seen in `change`, or in `evicting`.
        member.seen.defragmenting.replace(Some(seen.name.clone()));
        let client = if id == status.member {
            Some((*own).clone())
        } else {
            client_of(member, round.listed, id).await
        };
        let leads = async {
            own.read_linearizable(CALL_LIMIT).await?;
            own.status(CALL_LIMIT).await
        };
        let leads = leads.await.is_ok_and(|status| status.leader == Some(status.member));
        // An update that cannot go on must not keep writes away; one that raises the quota must be able to.
        let changes =
            member.seen.evicting.get() || (member.seen.change.get().is_some() && !view.writes_stopped);
        match client.filter(|_| leads && !changes) {
            Some(client) => {
                self.tell(view.writes_stopped, &format!("{} is being defragmented", seen.name));
                self.failure = rewritten(member, &client, seen).await.err();
                self.defragmenter.ended(self.began.elapsed());
            }
            None => self.defragmenter.not_begun(),
        }
        member.seen.defragmenting.replace(None);
    }

    async fn disarm(&mut self, round: &Seen<'_>) -> Result<(), EtcdError> {
        for alarm in round.alarms {
            round.own.disarm(*alarm).await?;
        }
        self.failure = None;
        self.alarm.tell("");
        tracing::warn!("etcd has space again and takes writes");
        Ok(())
    }
}

/// Whose data is to be replaced, and what lets writes in again after that. etcd names member 0 where no majority of all that it lists
/// has the same data (`checkPeerHashes`). Silent ones are listed: once they are back it may name somebody beside it.
fn differing(corrupt: &[MemberId], listed: &[ListedMember]) -> String {
    if listed.len() == 1 {
        return NOBODY_ELSE.to_owned();
    }
    if corrupt.iter().all(|id| *id == MemberId(0)) {
        return NO_MAJORITY.to_owned();
    }
    let name = |id: &MemberId| {
        let member = listed.iter().find(|member| member.id == *id);
        member.map_or_else(|| id.to_string(), |member| member.name.clone())
    };
    let names: Vec<String> = corrupt.iter().filter(|id| **id != MemberId(0)).map(name).collect();
    format!(
        "CORRUPT; the data of {} is not what the others have: delete its volume while they serve, then `etcdctl alarm disarm`",
        names.join(", ")
    )
}

/// Its end is logged and told, whatever it is.
async fn rewritten(
    member: &Member,
    client: &MemberClient,
    seen: &etcd_planner::MemberSpace,
) -> Result<(), String> {
    let before = seen.database.map_or(0, |database| database.file_bytes);
    let free = seen.database.map_or(0, |database| database.free_bytes());
    let name = &seen.name;
    tracing::info!(name, file_bytes = before, free_bytes = free, "defragmenting");
    let began = Instant::now();
    let done = async {
        client.defragment().await?;
        client.status(CALL_LIMIT).await
    };
    let (told, ended) = match done.await {
        Ok(after) => {
            let took = began.elapsed();
            tracing::info!(
                name,
                bytes_before = before,
                bytes_after = after.database_bytes,
                ?took,
                "defragmented"
            );
            let (before, after) = (before / MIB, after.database_bytes / MIB);
            (format!("{name}, from {before} to {after} MiB in {:.1} s", took.as_secs_f32()), Ok(()))
        }
        Err(error) => {
            let why = error.told();
            tracing::warn!(name, error = why, "a defragmentation failed");
            (format!("{name}, which failed: {why}"), Err(why))
        }
    };
    member.board.detail("lastDefragmentation", &told);
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_only_to_be_deleted_where_a_majority_has_other_data() {
        let listed = |id: u64| ListedMember {
            id: MemberId(id),
            name: format!("etcd-{id}"),
            peer_urls: Vec::new(),
            started: true,
            learner: false,
        };
        let three = [1, 2, 3].map(listed);
        let told = |corrupt: &[u64], listed: &[ListedMember]| {
            differing(&corrupt.iter().copied().map(MemberId).collect::<Vec<_>>(), listed)
        };
        assert_eq!(told(&[0], &three), NO_MAJORITY);
        assert!(told(&[0, 2], &three).contains("the data of etcd-2 is not"), "a silent member came back");
        assert_eq!(told(&[2], &three[..1]), NOBODY_ELSE, "what a recovery began with had the alarm");
    }
}
