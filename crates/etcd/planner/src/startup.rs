//! Decides how a member starts: bootstrap, start with existing data, rejoin or wait. No I/O.
//!
//! The planner keeps no state, and every step is idempotent.

mod damage;
mod rejoin;
mod step;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::rejoin::{LostMajority, lost_majority};
use self::step::wait;
pub use self::step::{QuarantineReason, Step};
use crate::ClusterId;
use crate::observation::{Data, ListedMember, Observation, PeerVolume, Quorum, Record, RecordEntry};

/// After this many consecutive crashes, the member is in a crash loop. By default, the supervisor
/// exits after the same number of crashes.
pub(crate) const CRASH_LOOP_THRESHOLD: u32 = 5;
/// The time between starts in a crash loop.
pub(crate) const CRASH_LOOP_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Decides the next step.
pub fn next_step(view: &Observation) -> Step {
    if let Some(identity) = &view.volume.identity
        && identity.name != view.me
    {
        return Step::Fail {
            problem: format!("the volume holds the data of member {}, not of {}", identity.name, view.me),
            remedy: "give each member its own instance.dataDirectory, or set instance.name to the member \
                     that owns this volume"
                .into(),
        };
    }

    if view.desired_self().is_none() {
        let names: Vec<&str> = view.desired.iter().map(|member| member.name.as_str()).collect();
        return Step::Fail {
            problem: format!("{} is not in the member list ({})", view.me, names.join(", ")),
            remedy: "add it to peers.etcd.replicas, or correct instance.name".into(),
        };
    }

    if view.volume.data == Data::Present { with_data(view) } else { without_data(view) }
}

/// Plans for a member with data. The data is quarantined only on evidence: the record lists its
/// cluster as abandoned, or a quorum of the peers can replace it.
fn with_data(view: &Observation) -> Step {
    if view.volume.id.is_none() {
        return Step::WriteVolumeId;
    }
    if view.record == Record::Absent {
        return Step::RewriteRecord;
    }
    if view.data_is_abandoned() {
        return Step::QuarantineData(QuarantineReason::Abandoned);
    }

    // Usually no query is needed: if the member was removed, its peers reject it, etcd exits, and
    // planning starts again. This does not work for an abandoned cluster, whose members could form
    // their own quorum.
    if view.crashes.count == 0 && !view.data_may_be_abandoned() {
        return Step::StartExisting;
    }

    let Some(live) = &view.live else { return Step::QueryPeers };
    match &live.quorum {
        Some(quorum) => with_data_and_quorum(view, quorum),
        None if !is_in_crash_loop(view) => Step::StartExisting,
        None if is_damaged(view) => retry_or(view, wait_with_damaged_data(view)),
        None => retry_or(view, wait_for_retry(view)),
    }
}

/// Plans for a member with data whose peers have a quorum, and could thus replace the data.
fn with_data_and_quorum(view: &Observation, quorum: &Quorum) -> Step {
    if let Some(mine) = view.foreign_cluster(quorum) {
        return wait_for_own_cluster(view, quorum, mine);
    }

    let Some(owner) = view.data_owner(quorum) else {
        // The cluster is the right one, but no longer lists the member that owns the data.
        return Step::QuarantineData(QuarantineReason::Removed);
    };
    if !is_in_crash_loop(view) || replacement_failed(view, owner) {
        return Step::StartExisting;
    }

    // A full volume comes before damage, because it could not receive a new copy.
    if view.volume.full {
        return retry_or(view, wait_for_disk_space(view));
    }
    if is_damaged(view) {
        return Step::QuarantineData(QuarantineReason::Corrupt);
    }
    retry_or(view, wait_for_retry(view))
}

fn is_in_crash_loop(view: &Observation) -> bool {
    view.crashes.count >= CRASH_LOOP_THRESHOLD
}

fn is_damaged(view: &Observation) -> bool {
    damage::shows_damage(&view.crashes.last_exit)
}

/// Whether the data was already quarantined and its replacement never became a voter. That
/// replacement is not quarantined, because it would displace the original data. A replacement that
/// was promoted has worked, so it may be quarantined again.
fn replacement_failed(view: &Observation, owner: &ListedMember) -> bool {
    view.crashes.data_was_quarantined && owner.learner
}

/// Starts etcd if the next retry is due, and else returns `otherwise`. The cause of the crashes may be
/// gone, and the peers may need this member.
fn retry_or(view: &Observation, otherwise: Step) -> Step {
    if view.crashes.since_last >= CRASH_LOOP_RETRY_INTERVAL { Step::StartExisting } else { otherwise }
}

fn without_data(view: &Observation) -> Step {
    let volume = &view.volume;
    if volume.id.is_none() || volume.data == Data::NoDirectory {
        return Step::PrepareVolume;
    }

    match &view.record {
        Record::Unreadable(why) => {
            wait("a readable cluster record, which a member without data needs to start", why)
        }
        Record::Absent => without_record(view),
        Record::Present { initial_members, mine, .. } => match initial_peer_url(initial_members, &view.me) {
            None => rejoin::rejoin(view),
            Some(url) => as_initial_member(view, url, mine.as_ref()),
        },
    }
}

/// Plans for an initial member without data. It has either never started or lost its data.
fn as_initial_member(view: &Observation, my_url: &str, mine: Option<&RecordEntry>) -> Step {
    // `next_step` has checked that the local member is desired.
    let configured = view.desired_self().map_or("", |me| &me.peer_url);
    match mine {
        // `started` is recorded only after etcd serves. If the entry names another volume, the
        // member may therefore have voted with data that is now lost.
        Some(entry) if entry.started || entry.volume_id != view.volume.id => rejoin::rejoin(view),
        _ if configured != my_url => Step::Fail {
            problem: format!(
                "the peer URL of {} is {my_url} in the cluster record, but {configured} in \
                 peers.etcd.replicas",
                view.me
            ),
            remedy: "use the recorded URL in peers.etcd.replicas until the cluster is bootstrapped".into(),
        },
        None => Step::WriteRecordEntry,
        Some(_) => bootstrap(view),
    }
}

/// Plans the first start of an initial member. Starting with state `new` is safe for as long as the
/// member's original entry has never started.
fn bootstrap(view: &Observation) -> Step {
    // After a crash, check whether the peers still list the member's original entry.
    if view.crashes.count > 0 && view.live.is_none() {
        return Step::QueryPeers;
    }

    let quorum = view.live.as_ref().and_then(|live| live.quorum.as_ref());
    // The start needs no quorum, because the peers may need this member to form one.
    let can_bootstrap = quorum.is_none_or(|quorum| view.listed(quorum).is_some_and(is_unused_original_entry));

    match (can_bootstrap, view.volume.data) {
        (false, _) => rejoin::rejoin(view),
        (true, Data::Leftovers) => Step::ClearLeftovers,
        (true, _) => Step::StartNew,
    }
}

/// Whether `entry` dates from the bootstrap and has never started. Only such an entry has a name
/// before it starts. An entry that was added later has none.
fn is_unused_original_entry(entry: &ListedMember) -> bool {
    !entry.started && !entry.learner && !entry.name.is_empty()
}

/// Plans for a member without data or record. This is the first start, or the record was lost.
fn without_record(view: &Observation) -> Step {
    let Some(live) = &view.live else { return Step::QueryPeers };
    if live.quorum.is_some() {
        return rejoin::rejoin(view);
    }

    for peer in &live.peers {
        match peer.report {
            PeerVolume::Data => return wait_for_lost_record(view, &peer.name),
            PeerVolume::NoEndpoint if peer.etcd_answers => return wait_for_lost_record(view, &peer.name),
            PeerVolume::Unresponsive => {
                return wait(
                    format!("{} to report that its volume is empty", peer.name),
                    format!(
                        "there is no cluster record yet, and {} may have data. {} bootstraps a cluster only \
                         when all members are known to be empty",
                        peer.name, view.me
                    ),
                );
            }
            // A peer without a supervisor address can never report its volume, so it is not awaited.
            PeerVolume::NoEndpoint | PeerVolume::Empty => {}
        }
    }

    Step::CreateRecord
}

fn initial_peer_url<'a>(initial_members: &'a [(String, String)], name: &str) -> Option<&'a str> {
    initial_members.iter().find(|(member, _)| member == name).map(|(_, url)| url.as_str())
}

fn wait_for_own_cluster(view: &Observation, quorum: &Quorum, mine: ClusterId) -> Step {
    let other = quorum.cluster;
    if let Record::Unreadable(why) = &view.record {
        return wait(
            format!("a readable cluster record, to check whether a recovery abandoned cluster {mine}"),
            format!(
                "this volume has data of cluster {mine}, but the peers form the healthy cluster {other}; {why}"
            ),
        );
    }
    wait(
        format!("peers of cluster {mine}, whose data is on this volume"),
        format!(
            "the peers form the healthy cluster {other}, so {} has the wrong volume. Attach its own volume, or \
             wipe this one to let it join the peers",
            view.me
        ),
    )
}

fn wait_for_disk_space(view: &Observation) -> Step {
    wait(
        "space on the data volume",
        format!(
            "{}, and the volume is full. Expand the volume or free space on it. The \
             supervisor retries automatically",
            crash_loop(view)
        ),
    )
}

fn crash_loop(view: &Observation) -> String {
    format!("etcd exited {} times in a row ({})", view.crashes.count, view.crashes.last_exit)
}

fn wait_for_retry(view: &Observation) -> Step {
    wait(
        "the next start of etcd",
        format!(
            "{}. This does not show that the data is damaged, so the data is kept. Correct the cause, or \
             find it in etcd's log. The supervisor retries automatically",
            crash_loop(view)
        ),
    )
}

fn wait_with_damaged_data(view: &Observation) -> Step {
    wait(
        "a quorum of the other members, or the next retry",
        format!(
            "{}. Its data is damaged, and there is no quorum to provide a new \
             copy. If a majority of members is damaged, run `etcd-supervisor recover \
             --discard-data {}` on a member with good data. It shows what may be lost, and changes nothing \
             without --yes",
            crash_loop(view),
            view.me
        ),
    )
}

fn wait_for_lost_record(view: &Observation, holder: &str) -> Step {
    wait(
        format!("{holder} to re-create the cluster record"),
        format!(
            "there is no cluster record and {holder} has data, so {} must not bootstrap a new cluster. Start \
             {holder}'s supervisor and check its status, or delete its data if that data is obsolete",
            view.me
        ),
    )
}

impl Observation {
    /// Whether the peers list the local member as a learner. A learner can publish its name, and so
    /// count as started, before it has received any data.
    pub fn awaits_database(&self) -> bool {
        self.own_entry().is_some_and(|me| me.learner)
    }

    /// The local member's entry, if the peers were queried, have a quorum and list it.
    pub fn own_entry(&self) -> Option<&ListedMember> {
        self.listed(self.live.as_ref()?.quorum.as_ref()?)
    }

    /// The local member's entry among the desired members.
    fn desired_self(&self) -> Option<&crate::DesiredMember> {
        self.desired.iter().find(|member| member.name == self.me)
    }

    /// The local member's entry in etcd's member list, regardless of its ID.
    fn listed<'a>(&self, quorum: &'a Quorum) -> Option<&'a ListedMember> {
        let me = self.desired_self()?;
        quorum.members.iter().find(|member| member.matches(me))
    }

    /// The listed member that owns the local data. Without an identity, matches by URL or name.
    fn data_owner<'a>(&self, quorum: &'a Quorum) -> Option<&'a ListedMember> {
        match &self.volume.identity {
            Some(identity) => quorum.members.iter().find(|member| member.id == identity.member),
            None => self.listed(quorum),
        }
    }

    fn data_is_abandoned(&self) -> bool {
        let Record::Present { abandoned, .. } = &self.record else { return false };
        self.volume.identity.as_ref().is_some_and(|identity| abandoned.contains(&identity.cluster))
    }

    /// Whether a recovery may have abandoned the data's cluster although the record does not list
    /// it.
    fn data_may_be_abandoned(&self) -> bool {
        let Some(identity) = &self.volume.identity else { return false };
        match &self.record {
            Record::Absent => false,
            Record::Present { cluster, .. } => cluster.is_some_and(|cluster| cluster != identity.cluster),
            Record::Unreadable(_) => true,
        }
    }

    /// The local data's cluster, if it differs from the cluster that answered.
    fn foreign_cluster(&self, quorum: &Quorum) -> Option<ClusterId> {
        self.volume.identity.as_ref().map(|identity| identity.cluster).filter(|mine| *mine != quorum.cluster)
    }
}
