//! What the leader's supervisor sees of the members' database files: their sizes, and, where somebody needs it, the disks
//! and what else goes on. Refuses to decide.

use std::collections::BTreeMap;

use etcd_planner::{
    DatabaseSpace, ListedMember, MemberClient, MemberId, MemberSpace, MemberStatus, SpaceView,
};

use crate::beside::Member;
use crate::members::KnownMember;
use crate::peers::SpaceReport;
use crate::set_changes::changing;
use crate::volume::VolumeFiles;

/// Every listed member and its database, as far as it answers; whether it serves is not known yet.
pub(crate) async fn sizes(
    member: &Member,
    status: &MemberStatus,
    listed: &[ListedMember],
    writes_stopped: bool,
) -> SpaceView {
    let statuses = member.peers.statuses().await;
    let databases: BTreeMap<MemberId, DatabaseSpace> =
        statuses.iter().chain([status]).map(|status| (status.member, database(status))).collect();
    let members = listed.iter().map(|listed| MemberSpace {
        id: listed.id,
        name: if listed.name.is_empty() { listed.id.to_string() } else { listed.name.clone() },
        votes: listed.started && !listed.learner,
        serves: false,
        rewrites: false,
        database: databases.get(&listed.id).copied(),
        disk_free_bytes: None,
    });
    SpaceView {
        me: status.member,
        members: members.collect(),
        writes_stopped,
        revision: status.revision,
        awaits: None,
    }
}

/// What is asked only where somebody needs it.
pub(crate) async fn look_closely(member: &Member, view: &mut SpaceView, listed: &[ListedMember]) {
    let peers = &member.peers;
    let (serving, reports) = tokio::join!(peers.serving_of(member.members.others()), peers.space_reports());
    // The member beside just answered one.
    let own_disk = member.files.with(|files| Ok(VolumeFiles::free_bytes(files))).await.ok().flatten();
    let own_report = SpaceReport { disk_free_bytes: own_disk, rewrites: false, arrived_bytes: None };
    for seen in &mut view.members {
        let me = seen.id == view.me;
        let name = known(member, listed, seen.id).map(|known| known.name);
        seen.serves = me || name.as_ref().is_some_and(|name| serving.contains(name));
        let report = if me { Some(own_report) } else { name.and_then(|name| reports.get(&name).copied()) };
        seen.disk_free_bytes = report.and_then(|report| report.disk_free_bytes);
        seen.rewrites = report.is_some_and(|report| report.rewrites);
    }
    // Nobody can join while nobody can write, and a change that is stuck must not keep writes away.
    if !view.writes_stopped {
        view.awaits = member.seen.change.get().map(str::to_owned).or_else(|| changing(member, listed));
    }
}

pub(crate) async fn client_of(
    member: &Member,
    listed: &[ListedMember],
    id: MemberId,
) -> Option<MemberClient> {
    let url = known(member, listed, id)?.client_url;
    MemberClient::new(&url, member.peers.files()).await.ok()
}

fn known(member: &Member, listed: &[ListedMember], id: MemberId) -> Option<KnownMember> {
    let listed = listed.iter().find(|listed| listed.id == id)?;
    member.members.known().iter().find(|known| listed.stands_for(&known.wanted())).cloned()
}

fn database(status: &MemberStatus) -> DatabaseSpace {
    DatabaseSpace {
        file_bytes: status.database_bytes,
        used_bytes: status.used_bytes,
        quota_bytes: status.quota_bytes,
    }
}
