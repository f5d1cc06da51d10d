//! How defragmentation is told: who is next and what is waited for. Stays the same while nothing changes, so that a line in
//! the log is a change. Refuses decisions.

use std::time::Duration;

use super::{DISK_RESERVE, DatabaseSpace, MIB, MemberSpace, Needy, SpaceView};
use crate::MemberId;

pub(super) const COMPACTS: &str = "the history is being compacted";

pub(super) fn running(view: &SpaceView, id: MemberId) -> String {
    let name = view.members.iter().find(|member| member.id == id).map(|member| member.name.clone());
    format!("{} is being defragmented", name.unwrap_or_else(|| id.to_string()))
}

pub(super) fn next(name: &str, leads: bool, calm: Duration, writes_stopped: bool) -> String {
    let last = if leads { ", the leader and the last" } else { "" };
    let calm = calm.as_secs();
    if writes_stopped {
        return format!("next {name}{last}; goes once the same members have served for {calm} s");
    }
    format!("next {name}{last}; goes once all have served for {calm} s")
}

pub(super) fn waiting_for(name: Option<&str>, waiting_for: &str) -> String {
    match name {
        Some(name) => format!("next {name}, waits for {waiting_for}"),
        None => format!("waits for {waiting_for}"),
    }
}

/// None where nobody is full of what is in use.
pub(super) fn full<'a>(members: impl Iterator<Item = &'a Needy<'a>>) -> Option<String> {
    let members: Vec<_> = members.collect();
    let quota = members.first()?.database.quota_bytes? / MIB;
    let names: Vec<&str> = members.iter().map(|needy| needy.member.name.as_str()).collect();
    let names = names.join(", ");
    Some(format!(
        "the objects themselves fill the quota of {quota} MiB of {names}: delete some, or raise the quota"
    ))
}

pub(super) fn no_room(member: &MemberSpace, database: DatabaseSpace) -> String {
    let name = &member.name;
    if member.disk_free_bytes.is_none() {
        return format!(
            "next {name}, waits for its supervisor to say how much its disk has free; beside --member, --peer-health says where to ask it"
        );
    }
    // Rounded up, or it would change with every write.
    let needed = (database.used_bytes + DISK_RESERVE).div_ceil(DISK_RESERVE) * DISK_RESERVE;
    format!(
        "{name} needs it, but its disk has less than {} MiB free for the new file beside the old one: enlarge the volume",
        needed / MIB
    )
}

pub(super) fn paused<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    format!("{} will be done again later: the last time was not long ago", names.join(", "))
}
