//! Whether this version of etcd may start on its volume and in its cluster, and which version the cluster is at, written beside
//! the data. Refuses to leave that to etcd: it would die of it, again and again, with a stack of goroutines for a reason.

use base_telemetry::error_chain;
use base_wait::{Condition, Pace, Progress, Sighting, wait_for};
use etcd_planner::MemberStatus;
use supervisor_flags::Release;
use supervisor_flags::skew::Permission;
use supervisor_runtime::PodEvents;

use crate::beside::Member;
use crate::volume::VolumeFiles;

/// etcd 3.6 is the first that writes its storage's version into it.
const FIRST_WRITTEN: u32 = 6;
const VERSION_DETAIL: &str = "etcdVersion";
const CLUSTER_DETAIL: &str = "clusterVersion";

/// Waits until `ours` may start.
pub(crate) async fn until_allowed(
    member: &Member,
    events: &PodEvents,
    ours: Release,
    progress: &dyn Progress,
) {
    member.board.detail(VERSION_DETAIL, &ours.to_string());
    wait_for(&mut Allowed { member, events, ours }, Pace::default(), progress).await;
}

struct Allowed<'a> {
    member: &'a Member,
    events: &'a PodEvents,
    ours: Release,
}

impl Condition for Allowed<'_> {
    type Output = ();

    fn awaits(&self) -> String {
        format!("etcd {} to be allowed here", self.ours)
    }

    async fn look(&mut self) -> Sighting<()> {
        let noted = match self.member.files.with(VolumeFiles::cluster_version).await {
            Ok(noted) => noted,
            Err(error) => return Sighting::NotYet(error_chain(&error)),
        };
        match permission(self.ours, noted, async || self.member.version_of_the_others().await).await {
            Permission::Granted => Sighting::Holds(()),
            Permission::Later(why) => Sighting::NotYet(why),
            Permission::Refused(why) => {
                self.events.refused(&why);
                Sighting::NotYet(why)
            }
        }
    }
}

/// `noted` is the version that the cluster was at when this member last served. It may have left the cluster since, and be wanted again:
/// what the others say now counts where nothing is noted, and where that would refuse.
async fn permission(
    ours: Release,
    noted: Option<Release>,
    others: impl AsyncFnOnce() -> Option<Release>,
) -> Permission {
    let permission = supervisor_flags::skew::etcd_member(ours, noted);
    if noted.is_some() && !matches!(permission, Permission::Refused(_)) {
        return permission;
    }
    match others().await {
        Some(now) => supervisor_flags::skew::etcd_member(ours, Some(now)),
        None => permission,
    }
}

impl Member {
    /// On which version the others have agreed, as far as they answer.
    async fn version_of_the_others(&self) -> Option<Release> {
        if self.members.may_change() {
            // Who the others are; nobody can be asked before that is known, and nobody needs to be who founds.
            let _seen = self.members.look().await;
        }
        let others = self.peers.statuses().await;
        others.into_iter().filter_map(|status| agreed(&status)).max()
    }

    /// Writes down which version the members have agreed on, up or down.
    pub(crate) async fn remember_cluster_version(&self, status: &MemberStatus) {
        let Some(version) = agreed(status) else { return };
        if self.seen.cluster_version.replace(Some(version)) == Some(version) {
            return;
        }
        self.board.detail(CLUSTER_DETAIL, &version.series());
        if let Err(error) = self.files.with(move |files| files.write_cluster_version(version)).await {
            self.seen.cluster_version.set(None);
            tracing::warn!(error = error_chain(&error), "the cluster's version cannot be noted");
        }
    }
}

/// The storage follows the version that all members have agreed on within seconds (etcd's `monitorStorageVersion`).
fn agreed(status: &MemberStatus) -> Option<Release> {
    written(status.storage_version.as_deref()?)
}

/// None of a storage without a version, which etcd calls 3.5 (server/storage/schema/schema.go): so is that of a new cluster for
/// the moment until its members have agreed.
fn written(storage_version: &str) -> Option<Release> {
    let version = Release::parse(storage_version).ok()?;
    (version.minor() >= FIRST_WRITTEN).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_that_was_away_while_its_cluster_changed_its_version_is_let_in() {
        let [older, newer] = ["3.6.16", "3.7.3"].map(|version| Release::parse(version).unwrap());
        assert_eq!(permission(older, Some(newer), async || Some(older)).await, Permission::Granted);
        for others in [None, Some(newer)] {
            let refused = permission(older, Some(newer), async || others).await;
            assert!(matches!(refused, Permission::Refused(_)), "{others:?}: {refused:?}");
        }
    }

    #[test]
    fn a_storage_that_has_no_version_yet_is_of_none() {
        assert_eq!(written("3.5.0"), None);
        assert_eq!(written(""), None);
        for version in ["3.6.0", "3.7.0"] {
            assert_eq!(written(version), Release::parse(version).ok());
        }
    }
}
