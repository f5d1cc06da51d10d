//! Creates a probe object for a controller every second, and watches for the controller's response.
//!
//! A wait starts only after the creation succeeds, so failed creations do not count.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::connection::Connection;
use super::numbered_object::Read;
use super::recorder::Recorder;
use super::server::Server;
use super::watch_stream::{Target, WatchEvent, follow};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const NAME_PREFIX: &str = "probe-";

/// The kind of object that a controller must process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeObject {
    /// A Deployment with zero replicas, for which kube-controller-manager writes a status.
    Deployment,
    /// A Pod that fits on no node, which kube-scheduler marks as unschedulable.
    Pod,
}

impl ProbeObject {
    /// Returns the probe object for the holder of `lease`, if there is one.
    pub(crate) fn of(lease: &str) -> Option<Self> {
        match lease {
            "kube-controller-manager" => Some(Self::Deployment),
            "kube-scheduler" => Some(Self::Pod),
            _ => None,
        }
    }

    fn path(self, namespace: &str) -> String {
        match self {
            Self::Deployment => format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
            Self::Pod => format!("/api/v1/namespaces/{namespace}/pods"),
        }
    }

    fn body(self, number: u64) -> Bytes {
        let name = format!("{NAME_PREFIX}{number}");
        let labels = json!({ "probe": name });
        let pod = json!({
            "nodeSelector": { "probe": "no-node-has-this" },
            "containers": [{ "name": "none", "image": "none" }],
        });
        let (version, kind, spec) = match self {
            Self::Deployment => {
                let template = json!({ "metadata": { "labels": labels }, "spec": pod });
                let spec =
                    json!({ "replicas": 0, "selector": { "matchLabels": labels }, "template": template });
                ("apps/v1", "Deployment", spec)
            }
            Self::Pod => ("v1", "Pod", pod),
        };
        let object =
            json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec });
        Bytes::from(object.to_string())
    }

    /// Returns whether the object has a field that only the controller writes.
    fn is_done(self, read: &Read) -> bool {
        match self {
            Self::Deployment => {
                read.status.get("observedGeneration").is_some_and(|it| it.as_u64().is_some_and(|it| it > 0))
            }
            Self::Pod => {
                let conditions = read.status.get("conditions").and_then(serde_json::Value::as_array);
                conditions.is_some_and(|all| all.iter().any(|it| it["type"] == "PodScheduled"))
            }
        }
    }
}

fn number_of(read: &Read) -> Option<u64> {
    read.metadata.name.strip_prefix(NAME_PREFIX)?.parse().ok()
}

/// Probes one controller.
pub(crate) struct ControllerProbe {
    pub(crate) server: Server,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) namespace: String,
    /// The name of the controller and of its lease.
    pub(crate) name: String,
    pub(crate) object_kind: ProbeObject,
    /// The timeout of one request.
    pub(crate) time_limit: Duration,
}

impl ControllerProbe {
    /// Creates objects until `creating` is canceled, and watches them until `watching` is canceled.
    pub(crate) async fn run(self, creating: CancellationToken, watching: CancellationToken) {
        let send = creating.run_until_cancelled(self.send());
        tokio::join!(send, self.watch(&watching));
    }

    async fn send(&self) {
        let path = self.object_kind.path(&self.namespace);
        let mut every = interval(PROBE_INTERVAL);
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut connection: Option<Connection> = None;
        let (mut attempt_number, mut number, mut oldest) = (0, 0, 0);

        loop {
            every.tick().await;

            connection = connection.filter(|it| !it.is_closed() && !self.server.has_stale_credentials(it));
            if connection.is_none() {
                attempt_number += 1;
                connection = self.server.connect(attempt_number).await.ok();
            }
            let Some(open) = &mut connection else { continue };

            match open.send(Method::POST, &path, Some(self.object_kind.body(number)), self.time_limit).await {
                Ok(_) => {}
                // The previous attempt created the object, but its response was lost.
                Err(failure) if failure.status == Some(409) => {}
                Err(_retried_next_tick) => {
                    connection = None;
                    continue;
                }
            }
            let at = self.recorder.now();
            self.work(|work| work.requested(number, at));
            number += 1;

            // Delete processed objects, so that they do not accumulate.
            while oldest < number && self.work(|work| work.is_done(oldest)) {
                let gone = format!("{path}/{NAME_PREFIX}{oldest}");
                let _goes_with_the_namespace = open.send(Method::DELETE, &gone, None, self.time_limit).await;
                oldest += 1;
            }
        }
    }

    async fn watch(&self, stop: &CancellationToken) {
        let target = Target {
            path: self.object_kind.path(&self.namespace),
            selector: None,
            time_limit: self.time_limit,
        };
        let seen = |read: &Read| {
            if let Some(number) = number_of(read).filter(|_| self.object_kind.is_done(read)) {
                let at = self.recorder.now();
                self.work(|work| work.done(number, at));
            }
        };
        follow(&self.server, 0, &target, None, stop, |event| match event {
            WatchEvent::Put(read) => seen(read),
            WatchEvent::Relisted { list, .. } => list.items.iter().for_each(seen),
            _ => {}
        })
        .await;
    }

    fn work<T>(&self, look: impl FnOnce(&mut crate::model::Work) -> T) -> T {
        look(self.recorder.records().work.entry(self.name.clone()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(object_kind: ProbeObject, status: &serde_json::Value) -> Read {
        let mut object: serde_json::Value = serde_json::from_slice(&object_kind.body(7)).unwrap();
        object["status"] = status.clone();
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn an_object_is_done_once_its_controller_has_written_to_it() {
        let new = json!({});
        assert!(!ProbeObject::Deployment.is_done(&read(ProbeObject::Deployment, &new)));
        assert!(!ProbeObject::Pod.is_done(&read(ProbeObject::Pod, &json!({ "phase": "Pending" }))));
        let seen = read(ProbeObject::Deployment, &json!({ "observedGeneration": 1 }));
        assert_eq!((ProbeObject::Deployment.is_done(&seen), number_of(&seen)), (true, Some(7)));
        let refused = json!({ "conditions": [{ "type": "PodScheduled", "status": "False" }] });
        assert!(ProbeObject::Pod.is_done(&read(ProbeObject::Pod, &refused)));
    }
}
