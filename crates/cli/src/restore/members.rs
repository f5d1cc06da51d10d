//! Connects to the etcd members and to etcd-backup.

use std::time::Duration;

use anyhow::{Result, anyhow};
use base_names::Component;
use etcd_api::in_place::MemberState;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use super::instances::{Connection, Instances, is_busy};
use super::rules;

/// How long the last members get once enough have responded. A busy member says so after 3 s.
const MINORITY_TIMEOUT: Duration = Duration::from_secs(6);

/// The etcd members that have responded to [`sync_members`]. There is at least one.
pub(super) struct SyncedMembers {
    /// The lowest name. This member builds the copy, because a scale-down removes it last.
    pub(super) builder: String,
    pub(super) states: Vec<MemberState>,
}

/// Connects to each etcd member, which makes it follow the cluster record before it reports its
/// state.
///
/// Fails if a member serves another restore, or if those that do not respond could form a quorum.
pub(super) async fn sync_members(instances: &Instances<'_>) -> Result<SyncedMembers> {
    let running = instances.running(Component::Etcd).await?;
    let mut pending: FuturesUnordered<_> =
        running.into_iter().map(|name| sync_member(instances, name)).collect();

    let mut names = Vec::new();
    let mut states = Vec::new();
    // Until enough members have responded, this holds the error to report.
    let mut majority = Err(not_running(Component::Etcd));
    loop {
        // Each connection has a timeout of its own, so the wait ends even without a majority.
        let max_wait = if majority.is_ok() { MINORITY_TIMEOUT } else { Duration::MAX };
        match timeout(max_wait, pending.next()).await {
            Ok(Some(Ok((name, state)))) => {
                names.push(name);
                states.push(state);
                majority = rules::check_majority(&states).map_err(anyhow::Error::from);
            }
            Ok(Some(Err(error))) if is_busy(&error) => return Err(error),
            Ok(Some(Err(error))) if states.is_empty() => majority = Err(error),
            // Once a member has responded, `check_majority` decides whether the failures matter.
            Ok(Some(Err(_))) => {}
            // All attempts have ended, or the remaining minority is too slow.
            Ok(None) | Err(_) => break,
        }
    }
    majority?;

    let builder = names.into_iter().min().unwrap_or_default();
    Ok(SyncedMembers { builder, states })
}

/// Connects to the etcd member `name`. Returns that name with the member's state.
async fn sync_member(instances: &Instances<'_>, name: String) -> Result<(String, MemberState)> {
    let (_, state) = instances.connect::<MemberState>(Component::Etcd, &name).await?;
    Ok((name, state))
}

pub(super) async fn connect_backup(instances: &Instances<'_>) -> Result<Connection> {
    let component = Component::EtcdBackup;
    let name = instances.running(component).await?.pop().ok_or_else(|| not_running(component))?;
    Ok(instances.connect::<()>(component, &name).await?.0)
}

fn not_running(component: Component) -> anyhow::Error {
    anyhow!(
        "the control plane has no running {component}; it must have the value backup.url, and \
         must not be stopped or paused"
    )
}
