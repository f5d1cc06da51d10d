//! `pilothouse fence` and `unfence`, which stop and start the source of a move
//! (`docs/design/backup.md#move`).
//!
//! A fence is an annotation on two ConfigMaps of the release. On the version record, it keeps new
//! API servers from starting. On the cluster record, it keeps etcd-backup from starting, and holds
//! the Helm values that select the last revision.

use anyhow::{Context as _, Result, bail, ensure};
use base_names::Component;
use supervisor_runtime::Fence;

use crate::backup::release::{IMMEDIATELY, Release};
use crate::backup::{Request, ask_hosted};
use crate::status::Access;

/// Leaves a Pod the grace period from its spec.
const OWN_GRACE_PERIOD: Option<u32> = None;

/// Stops the API servers, stores the last revision and stops the backup. Returns the Helm values that
/// restore that revision. After an error or an interruption, another call continues.
pub(crate) async fn fence(access: &Access, report: fn(&str)) -> Result<String> {
    let source = Release::open(access).await?;
    let version_record = source.objects.version_record();

    match source.fence(&version_record).await? {
        Some(Fence::Restore(_)) => {
            bail!("a restore has stopped the API servers; let it finish, or run `pilothouse unfence`");
        }
        // An earlier call has set the fence.
        Some(Fence::Move { .. }) => {}
        None => Box::pin(begin(&source, access, report)).await?,
    }

    Box::pin(finish(&source, access, report))
        .await
        .context("the fence is incomplete and the API may be down (run `fence` again, or `unfence` to abort)")
}

/// Checks that the fence can be completed, and then keeps new API servers from starting. The running
/// ones still serve.
async fn begin(source: &Release<'_>, access: &Access, report: fn(&str)) -> Result<()> {
    source.check_stoppable(&[Component::KubeApiserver, Component::EtcdBackup]).await?;

    // Remove the revision that an earlier fence has recorded. API servers may have run since then.
    source.set_fence(&source.objects.cluster_record(), None).await?;

    // A trial run finds a broken backup while the API is still up.
    report("Checking the backup.");
    flush(access).await?;

    source.set_fence(&source.objects.version_record(), Some(&Fence::Move { values: None })).await
}

/// The steps during which the API is down. Each can be repeated. Returns the Helm values.
async fn finish(source: &Release<'_>, access: &Access, report: fn(&str)) -> Result<String> {
    report("Stopping the API servers.");
    source.stop(&[Component::KubeApiserver], IMMEDIATELY).await?;

    // If an earlier call has recorded the values, the backup may already be stopped.
    let cluster_record = source.objects.cluster_record();
    let recorded = source.fence(&cluster_record).await?;
    let values = if let Some(Fence::Move { values: Some(values) }) = recorded {
        values
    } else {
        report("Storing the last revision.");
        let values = flush(access).await?;
        source.set_fence(&cluster_record, Some(&Fence::Move { values: Some(values.clone()) })).await?;
        values
    };

    // The source's backup timeline must end before the target's begins, or later restores are
    // ambiguous.
    report("Stopping the backup.");
    source.stop(&[Component::EtcdBackup], OWN_GRACE_PERIOD).await?;

    // After a concurrent `unfence`, API servers may have written past the recorded revision.
    let is_fenced = source.fence(&source.objects.version_record()).await?.is_some();
    ensure!(is_fenced, "another command has removed the fence");
    Ok(values)
}

/// Lets the API servers and the backup of a fenced release start again.
pub(crate) async fn unfence(source: &Release<'_>) -> Result<()> {
    // The recorded revision must be gone before an API server can write.
    source.set_fence(&source.objects.cluster_record(), None).await?;
    source.set_fence(&source.objects.version_record(), None).await
}

/// Makes etcd-backup store the current revision. Returns the Helm values that restore it.
async fn flush(access: &Access) -> Result<String> {
    let response = Box::pin(ask_hosted(access, Request::Flush)).await?;
    ensure!(response.success, "cannot store the last revision: {}", response.text.trim());
    Ok(response.text)
}
