//! Watches the instances of a control plane for readiness flaps and restarts.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use net::health::HealthClient;
use test_harness::{Instance, LocalPlane};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An instance that responds later counts as not ready.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// One line for each incident, with the instance and the reason.
#[derive(Debug, Default)]
pub(super) struct Incidents {
    /// An instance was ready and then was not.
    pub(super) flaps: Vec<String>,
    /// A supervisor or its child was replaced.
    pub(super) restarts: Vec<String>,
}

/// What was last seen of an instance.
struct Seen {
    instance: Instance,
    /// Why the instance was last not ready.
    reason: String,
}

impl Incidents {
    /// Runs `work` and records the incidents of a ready control plane until it is done.
    pub(super) async fn record<T>(&mut self, plane: &LocalPlane, work: impl Future<Output = T>) -> Result<T> {
        let client = HealthClient::new(RESPONSE_TIMEOUT)?;
        let instances = plane.instances().await.map_err(anyhow::Error::msg)?;
        let mut seen: Vec<Seen> =
            instances.into_iter().map(|instance| Seen { instance, reason: String::new() }).collect();
        let watch = async {
            loop {
                self.poll(&client, &mut seen).await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            result = work => Ok(result),
            never = watch => never,
        }
    }

    async fn poll(&mut self, client: &HealthClient, seen: &mut [Seen]) {
        let documents = join_all(seen.iter().map(|seen| client.status(&seen.instance.endpoint))).await;
        for (Seen { instance, reason }, document) in seen.iter_mut().zip(documents) {
            let ready = document.as_ref().is_ok_and(|document| document.ready);
            if !ready {
                *reason = match &document {
                    Ok(document) => format!("{}: {}", document.reason, document.not_ready_reason),
                    Err(error) => error.to_string(),
                };
            }
            if std::mem::replace(&mut instance.ready, ready) && !ready {
                println!("{} is not ready: {reason}", instance.name);
                self.flaps.push(format!("{}: {reason}", instance.name));
            }
            let Ok(document) = document else { continue };
            let now = (Some(document.supervisor_pid), document.restarts);
            if now != (instance.supervisor_pid, instance.restarts) {
                (instance.supervisor_pid, instance.restarts) = now;
                println!("{} restarted: {reason}", instance.name);
                self.restarts.push(format!("{}: {reason}", instance.name));
            }
        }
    }
}
