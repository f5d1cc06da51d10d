//! Asks controllers every second to do something that they do at once, and watches when it is done.
//! Refuses to measure the API: while that is away, nothing is asked.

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
use super::watch_stream::{Target, Told, follow};

const EVERY: Duration = Duration::from_secs(1);
const NAME_PREFIX: &str = "chore-";

/// What a controller is asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Chore {
    /// kube-controller-manager: to see to a new Deployment, which wants no Pods.
    Deployment,
    /// kube-scheduler: to say that a Pod fits on no node, as this one does nowhere.
    Pod,
}

impl Chore {
    /// That of whoever holds this lease, if there is one for it.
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
        let labels = json!({ "chore": name });
        let pod = json!({
            "nodeSelector": { "chore": "no-node-has-this" },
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

    /// Whether the controller has seen to it: only it writes this.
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

/// Whoever asks, and where.
pub(crate) struct Taskmaster {
    pub(crate) server: Server,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) namespace: String,
    /// The lease's, which is the controller's.
    pub(crate) name: String,
    pub(crate) chore: Chore,
    /// What a single request may take.
    pub(crate) limit: Duration,
}

impl Taskmaster {
    /// Asks until told to, and watches until `watching` ends: what was asked last is done a little later.
    pub(crate) async fn run(self, asking: CancellationToken, watching: CancellationToken) {
        let ask = asking.run_until_cancelled(self.ask());
        tokio::join!(ask, self.watch(&watching));
    }

    async fn ask(&self) {
        let path = self.chore.path(&self.namespace);
        let mut every = interval(EVERY);
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut connection: Option<Connection> = None;
        let (mut turn, mut number, mut oldest) = (0, 0, 0);
        loop {
            every.tick().await;
            connection = connection.filter(|it| !it.is_closed() && !self.server.is_of_before(it));
            if connection.is_none() {
                turn += 1;
                connection = self.server.connect(turn).await.ok();
            }
            let Some(open) = &mut connection else { continue };
            match open.ask(Method::POST, &path, Some(self.chore.body(number)), self.limit).await {
                Ok(_) => {}
                // It was made the time before, when nobody said so.
                Err(trouble) if trouble.status == Some(409) => {}
                Err(_asked_again) => {
                    connection = None;
                    continue;
                }
            }
            let at = self.recorder.now();
            self.work(|work| work.asked(number, at));
            number += 1;
            // What is done is in nobody's way for long.
            while oldest < number && self.work(|work| work.is_done(oldest)) {
                let gone = format!("{path}/{NAME_PREFIX}{oldest}");
                let _goes_with_the_namespace = open.ask(Method::DELETE, &gone, None, self.limit).await;
                oldest += 1;
            }
        }
    }

    async fn watch(&self, stop: &CancellationToken) {
        let target = Target { path: self.chore.path(&self.namespace), selector: None, limit: self.limit };
        let seen = |read: &Read| {
            if let Some(number) = number_of(read).filter(|_| self.chore.is_done(read)) {
                let at = self.recorder.now();
                self.work(|work| work.done(number, at));
            }
        };
        follow(&self.server, 0, &target, None, stop, |told| match told {
            Told::Put(read) => seen(read),
            Told::Relisted { list, .. } => list.items.iter().for_each(seen),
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

    fn read(chore: Chore, status: &serde_json::Value) -> Read {
        let mut object: serde_json::Value = serde_json::from_slice(&chore.body(7)).unwrap();
        object["status"] = status.clone();
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn done_is_what_the_controller_has_written() {
        let new = json!({});
        assert!(!Chore::Deployment.is_done(&read(Chore::Deployment, &new)));
        assert!(!Chore::Pod.is_done(&read(Chore::Pod, &json!({ "phase": "Pending" }))));
        let seen = read(Chore::Deployment, &json!({ "observedGeneration": 1 }));
        assert_eq!((Chore::Deployment.is_done(&seen), number_of(&seen)), (true, Some(7)));
        let refused = json!({ "conditions": [{ "type": "PodScheduled", "status": "False" }] });
        assert!(Chore::Pod.is_done(&read(Chore::Pod, &refused)));
    }
}
