//! Implements `pilothouse rotate admin-kubeconfig`: revokes all earlier admin kubeconfigs.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use base_names::Component;
use pki_certificates::{DesiredKeys, PublishedGenerations, RuntimeDirectory};
use tokio::time::{Instant, sleep};
use verdict::InstanceStatus;

use crate::local::admin_kubeconfig::stored_number;
use crate::local::cluster_name::ClusterName;
use crate::local::paths::StatePaths;
use crate::local::plan::Plan;
use crate::local::rotate::{next_number, update_desired_keys};
use crate::local::status::collect_status;

/// How long to wait for a revocation to take effect. cluster-bootstrap compares its inputs every
/// 5 s, and a round may take 20 s.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of the admin kubeconfigs before the first revocation.
const FIRST_NUMBER: u64 = 1;

/// Raises the admin kubeconfig number, and returns it once only the new kubeconfig is authorized
/// and the backup, if there is one, has the number.
pub(crate) async fn revoke_admin_kubeconfigs(paths: &StatePaths, name: &ClusterName) -> Result<u64> {
    let plan = Plan::load(paths, name)?;
    let current =
        RuntimeDirectory::read_generations(&paths.trust())?.admin_kubeconfig.unwrap_or(FIRST_NUMBER);
    let number = next_number(current)?;

    // `highest_with` keeps the higher number of each key, so no other request is undone.
    let requested = DesiredKeys { admin_kubeconfig: number, ..DesiredKeys::default() };
    update_desired_keys(&paths.desired_keys(), |desired| desired.highest_with(requested)).await?;

    let deadline = Instant::now() + TIMEOUT;
    loop {
        let statuses = collect_status(&plan, paths).await?;
        let Err(error) = check_complete(&statuses, paths, number) else { return Ok(number) };
        if Instant::now() >= deadline {
            return Err(error);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Checks that the revocation is complete. The error says what it is still waiting for.
fn check_complete(statuses: &[InstanceStatus], paths: &StatePaths, number: u64) -> Result<()> {
    if let Some((name, reason)) = lagging_instance(statuses, Component::ClusterBootstrap, number) {
        return Err(incomplete(&format!(
            "the old kubeconfigs still work, because {name} has not updated the ClusterRoleBinding \
             ({reason}). If a webhook or policy rejects the update, remove it. If you are locked out, \
             run `{}`",
            paths.command("kubeconfig --emergency")
        )));
    }

    if stored_number(paths) != Some(number) {
        return Err(incomplete(&format!("{} has not been renewed", paths.kubeconfig().display())));
    }

    if let Some((name, reason)) = lagging_instance(statuses, Component::EtcdBackup, number) {
        bail!(
            "the earlier admin kubeconfigs are revoked, but restoring the backup would make them \
             valid again; repair the backup, and wait until `{}` shows \"admin \
             kubeconfig number {number} is stored\": {name}: {reason}",
            paths.command("status")
        );
    }
    Ok(())
}

/// Finds an instance of `component` that has not applied `number` yet. Returns its name and the reason.
fn lagging_instance(statuses: &[InstanceStatus], component: Component, number: u64) -> Option<(&str, &str)> {
    let late = statuses.iter().find(|status| {
        let applied = status.key_generations.get(PublishedGenerations::ADMIN_KUBECONFIG);
        status.component == component && applied.is_none_or(|applied| *applied < number)
    })?;
    let reason = late.last_observation.as_ref().unwrap_or(&late.reason);
    Some((late.name.as_str(), reason.as_str()))
}

fn incomplete(reason: &str) -> anyhow::Error {
    anyhow!("the revocation is recorded, but is not complete yet: {reason}")
}
