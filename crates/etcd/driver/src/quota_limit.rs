//! Limits a member's quota to what its volume holds (`docs/design/etcd.md#higher-quota`).

use etcd_planner::quota_for_volume;

use crate::member::Member;
use crate::volume::VolumeFiles;

/// Returns the quota with which etcd starts next.
pub(crate) async fn for_start(member: &Member) -> u64 {
    let database = member.volume.blocking(VolumeFiles::database_bytes).await.unwrap_or(0);
    limit(member, member.wanted_quota.get(), database).await
}

/// Returns as much of `wanted` as the volume holds.
pub(crate) async fn for_raise(member: &Member, wanted: u64) -> u64 {
    limit(member, wanted, 0).await
}

async fn limit(member: &Member, wanted: u64, database: u64) -> u64 {
    // Only the volume of a StatefulSet's Pod grows together with the quota.
    if member.desired.set().is_none() {
        return wanted;
    }

    match member.volume.blocking(|volume| Ok(volume.total_bytes())).await {
        Ok(Some(total)) => quota_for_volume(wanted, total, database),
        Ok(None) | Err(_) => wanted,
    }
}
