//! Makes the changes that are the same in both places.

use pki_certificates::RotationTarget;

use super::{CHANGE_TIMEOUT, SETTLE_TIMEOUT, find_target, rotation_argument};
use crate::{Change, EtcdMember, Plane, Rotation, eventually};

pub(super) async fn apply(plane: &impl Plane, change: &Change) {
    // Commands are repeated, because a fault can make them fail.
    match change {
        Change::Set(values) => {
            eventually("the values are accepted", SETTLE_TIMEOUT, async || plane.set_values(values).await)
                .await;
        }
        Change::RollBack => {
            eventually("the rollback", SETTLE_TIMEOUT, async || plane.roll_back().await).await;
        }
        Change::Rotate(target) => rotate(plane, *target).await,
        Change::RevokeAdminKubeconfig => {
            let revoke = async || plane.start_rotation("admin-kubeconfig").await;
            eventually("the revocation", SETTLE_TIMEOUT, revoke).await;
        }
        Change::Sleep => drop(plane.until_asleep(SETTLE_TIMEOUT).await),
        Change::Defragment(target) => {
            let connect = async |replica| EtcdMember::connect(plane, &replica).await.ok();
            let mut member = find_target(plane, *target, connect).await;
            println!("  defragmented {}: {:?}", member.name, member.client.defragment().await.map(drop));
        }
        Change::SetForbidden(_) | Change::Restore { .. } | Change::RestoreInPlace { .. } => {
            panic!("{change:?} needs the model of the explorer")
        }
        _ => plane.apply_specific(change).await,
    }
}

/// Starts a rotation unless one is in progress, and waits until it is complete.
async fn rotate(plane: &impl Plane, target: RotationTarget) {
    let before = plane.until_rotation(target, SETTLE_TIMEOUT, |_| true).await;
    eventually("the rotation starts", SETTLE_TIMEOUT, async || {
        let now = plane.status().await.rotations().remove(target.name()).ok_or("no rotation is reported")?;
        if before.in_progress || now.in_progress || now.key > before.key {
            return Ok(());
        }
        plane.start_rotation(rotation_argument(target)).await
    })
    .await;
    let is_complete = |now: &Rotation| !now.in_progress && (before.in_progress || now.key > before.key);
    plane.until_rotation(target, CHANGE_TIMEOUT, is_complete).await;
}
