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
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::child::{Child, LATE_READ_TIMEOUT, PendingRead, READ_TIMEOUT};
use crate::cluster::LivezError;
use crate::member::Member;

/// A healthy member completes a read within this time. Only after that is `/livez` probed too.
const FAST_READ: Duration = Duration::from_millis(250);

/// Probes etcd once. The member is ready if it serves a linearizable read.
pub(crate) async fn probe(member: &Member, child: &Child) -> Health {
    if child.late_read.borrow().is_none() && child.health.borrow().has_recent_read() {
        let mut health = child.health.borrow_mut();
        health.record_probe(true);
        return Health { alive: health.liveness(ProbeOutcome::Passed), ready: ProbeOutcome::Passed };
    }
    let etcd = &member.etcd;
    let mut read = pin!(check_read(member, child));
    let (ready, livez) = match timeout(FAST_READ, &mut read).await {
        Ok(Ok(())) => (Ok(()), Ok(())),
        Ok(Err(error)) => (Err(error), etcd.livez().await),
        Err(_elapsed) if child.serves() => {
            // The disk may have just slowed down. A measurement shows that before the read times out.
            if !member.disk.get().explains_late_reads() {
                member.flush_due.notify_waiters();
            }
            // Most late reads succeed. If this one fails, the next probe asks `/livez`.
            (read.await, Err(LivezError::Slow))
        }
        Err(_elapsed) => tokio::join!(read, etcd.livez()),
    };
    member.status.signal(|it| it.suspects_etcd = child.late_read.borrow().is_some());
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

/// Starts or continues a linearizable read. A member that is known to be slow also passes while its
/// read is late.
async fn check_read(member: &Member, child: &Child) -> Result<(), EtcdError> {
    let etcd = member.etcd.grpc().await?;
    let mut read = child.late_read.take().unwrap_or_else(|| {
        let (etcd, started, mut task) = (etcd.clone(), Instant::now(), JoinSet::new());
        task.spawn_local(async move {
            etcd.read_linearizable(LATE_READ_TIMEOUT).await.map(|()| started.elapsed())
        });
        PendingRead { started, task }
    });
    if let Ok(Some(Ok(result))) = timeout(READ_TIMEOUT, read.task.join_next()).await {
        return result.map(|took| child.health.borrow_mut().record_read_time(took));
    }
    let waited = read.started.elapsed();
    child.late_read.replace((!read.task.is_empty()).then_some(read));
    let has_slow_disk = member.disk.get().explains_late_reads();
    let timeout = if has_slow_disk { LATE_READ_TIMEOUT } else { child.health.borrow().read_timeout() };
    if child.serves() && waited < timeout {
        return Ok(());
    }
    Err(EtcdError::Timeout {
        endpoint: etcd.endpoint().to_owned(),
        action: "serve a linearizable read",
        timeout,
    })
}
