//! Readiness and liveness of the local etcd.

mod database_load;
mod defrag_progress;
mod disk;
mod monitor;
mod replicas;

use std::pin::pin;
use std::time::Duration;

pub(crate) use disk::monitor_disk;
use etcd_api::EtcdError;
pub(crate) use monitor::monitor;
use net::health::ProbeOutcome;
use supervisor_runtime::lifecycle::Health;

use crate::child::Child;
use crate::member::Member;

/// A slower read counts as not serving. The lifecycle allows 1.4 s for the whole probe.
const READ_TIMEOUT: Duration = Duration::from_millis(1100);
/// A healthy member completes a read within this time. Only after that is `/livez` probed too.
const FAST_READ: Duration = Duration::from_millis(250);

/// Probes etcd once. The member is ready if it serves a linearizable read.
pub(crate) async fn probe(member: &Member, child: &Child) -> Health {
    if child.health.borrow().has_recent_read() {
        let mut health = child.health.borrow_mut();
        health.record_probe(true);
        return Health { alive: health.liveness(ProbeOutcome::Passed), ready: ProbeOutcome::Passed };
    }
    let etcd = &member.etcd;
    let mut read = pin!(async { etcd.grpc().await?.read_linearizable(READ_TIMEOUT).await });
    let (ready, livez) = match tokio::time::timeout(FAST_READ, &mut read).await {
        Ok(Ok(())) => (Ok(()), Ok(())),
        Ok(Err(error)) => (Err(error), etcd.livez().await),
        Err(_elapsed) => tokio::join!(read, etcd.livez()),
    };
    if child.serves() != ready.is_ok() {
        child.serving_changed.notify_waiters();
    }
    let mut health = child.health.borrow_mut();
    health.record_read(ready.is_ok());
    let livez = if ready.is_ok() { Ok(()) } else { livez };
    health.record_livez(livez.is_ok());
    let explain = |error: EtcdError| {
        if health.is_defragmenting() {
            "it is being defragmented and will serve again afterwards".to_owned()
        } else if health.is_loading_database() {
            "it is loading a new database and will serve again afterwards".to_owned()
        } else if let Some(remedy) = &health.too_few_replicas {
            remedy.clone()
        } else if error.is_from_learner() {
            "it is a learner and will be promoted once it has caught up".to_owned()
        } else {
            error.to_string()
        }
    };
    let ready = match ready {
        Ok(()) => ProbeOutcome::Passed,
        Err(error) => ProbeOutcome::Failed(explain(error)),
    };
    Health { alive: health.liveness(livez.into()), ready }
}
