//! The baseline start: all children start at once without supervisors.

use anyhow::Result;
use base_names::Component;
use tokio::time::Instant;

use crate::bare::Bare;
use crate::sample::Start;

/// Starts all children with empty etcd data, measures the start and kills them.
pub(crate) async fn start(bare: &mut Bare) -> Result<Start> {
    bare.delete_data()?;
    let started = Instant::now();
    bare.spawn(&Component::ALL)?;
    let api_ready = bare.until_ready(started).await?;
    let leases_held = bare.until_leases_held(started).await?;
    bare.kill(&Component::ALL).await?;
    Ok(Start { api_ready, leases_held })
}
