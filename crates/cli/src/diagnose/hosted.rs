//! Collects from a release in a management cluster. No Secret is read.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use base_names::{ReleaseObjects, labels, restore};
use base_telemetry::error_chain;
use http_body_util::BodyExt as _;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::diagnose::Archive;
use crate::diagnose::log_tail::LogTail;
use crate::status::{Access, HostedControlPlane, HostedError, describe_kube_error};

/// The API paths and resources that are listed by the release's label. ConfigMaps are not among
/// them, because configuration files can contain credentials.
const RESOURCES: [(&str, &str); 8] = [
    ("api/v1", "pods"),
    ("api/v1", "services"),
    ("api/v1", "persistentvolumeclaims"),
    ("apis/apps/v1", "deployments"),
    ("apis/apps/v1", "statefulsets"),
    ("apis/discovery.k8s.io/v1", "endpointslices"),
    ("apis/networking.k8s.io/v1", "networkpolicies"),
    ("apis/policy/v1", "poddisruptionbudgets"),
];
/// The chart's init containers.
const INIT_CONTAINERS: [&str; 2] = ["install", restore::CONTAINER];
/// How many lines of each log are requested, before audit events are left out. By default, the kubelet rotates a
/// log at 10 MiB, which is fewer lines.
const TAIL_LINES: u32 = 100_000;
/// A log comes from the kubelet and can have megabytes, so it gets at least this long.
const MIN_LOG_TIMEOUT: Duration = Duration::from_secs(30);

/// Collects the status, the objects, their Events, the records and the logs of the chart's containers.
pub(crate) async fn collect_hosted(access: &Access) -> Result<Archive> {
    let mut archive = Archive::new()?;
    match HostedControlPlane::open(access).await?.status().await {
        Ok(status) => archive.add_status(&status),
        // A user who may not forward ports can still collect the rest.
        Err(error) if matches!(error.downcast_ref(), Some(HostedError::Forbidden { .. })) => {
            archive.add_problem("the status", &error_chain(&*error));
        }
        Err(error) => return Err(error),
    }

    let management = access.connect().await?;
    let mut collector = Collector {
        archive,
        client: management.client,
        namespace: management.namespace,
        release: access.release.as_str(),
        timeout: access.timeout,
    };
    let logs = collector.add_objects().await;
    collector.add_records().await;
    collector.add_events().await;
    collector.add_version().await;
    collector.add_logs(logs).await;
    Ok(collector.archive)
}

/// The log of one run of a container.
struct LogSource {
    /// The name in the archive.
    name: String,
    /// The path and query, relative to the Pods of the namespace.
    url: String,
}

/// Adds the sources of a release to an archive. A source that cannot be read becomes a problem in it.
struct Collector<'a> {
    archive: Archive,
    client: Client,
    namespace: String,
    release: &'a str,
    timeout: Duration,
}

impl Collector<'_> {
    /// Adds the lists of [`RESOURCES`]. Returns the logs that the listed Pods have.
    async fn add_objects(&mut self) -> Vec<LogSource> {
        let mut logs = Vec::new();
        for (api, resource) in RESOURCES {
            let path = format!(
                "/{api}/namespaces/{}/{resource}?labelSelector={}%3D{}",
                self.namespace,
                labels::INSTANCE,
                self.release
            );
            let Some(list) = self.read(resource, path).await else { continue };

            if resource == "pods" {
                logs = items(&list["items"]).flat_map(logs_of).collect();
            }
            self.archive.add_json(&format!("objects/{resource}.json"), list);
        }
        logs
    }

    /// Adds the ConfigMaps that are known to hold no credentials.
    async fn add_records(&mut self) {
        let objects = ReleaseObjects::of(self.release);
        let names =
            [objects.trust(), objects.cluster_record(), objects.version_record(), objects.settings_record()];
        for name in names {
            let path = format!("/api/v1/namespaces/{}/configmaps/{name}", self.namespace);
            if let Some(map) = self.read(&format!("ConfigMap {name}"), path).await {
                self.archive.add_json(&format!("objects/{name}.json"), map);
            }
        }
    }

    async fn add_events(&mut self) {
        let path = format!("/api/v1/namespaces/{}/events", self.namespace);
        if let Some(list) = self.read("events", path).await {
            self.archive.add_text("events.txt", &event_lines(&list, self.release));
        }
    }

    async fn add_version(&mut self) {
        if let Some(version) = self.read("the management cluster's version", "/version".to_owned()).await {
            self.archive.add_json("management-cluster-version.json", version);
        }
    }

    /// Requests all logs at the same time.
    async fn add_logs(&mut self, logs: Vec<LogSource>) {
        let mut requests = JoinSet::new();
        for LogSource { name, url } in logs {
            let path = format!("/api/v1/namespaces/{}/pods/{url}&tailLines={TAIL_LINES}", self.namespace);
            let client = self.client.clone();
            let timeout = self.timeout.max(MIN_LOG_TIMEOUT);
            requests.spawn(async move {
                let mut log = LogTail::default();
                let result = get(&client, path, timeout, |piece| log.push(piece)).await;
                (name, result.map(|()| log))
            });
        }

        for (name, log) in requests.join_all().await {
            match log {
                Ok(log) => self.archive.add_log(&name, log),
                Err(reason) => self.archive.add_problem(&format!("the log of {name}"), &reason),
            }
        }
    }

    /// Reads a JSON document. `source` names it in the problem, if that fails.
    async fn read(&mut self, source: &str, path: String) -> Option<Value> {
        let mut body = Vec::new();
        let result = get(&self.client, path, self.timeout, |piece| body.extend_from_slice(piece)).await;
        match result.and_then(|()| serde_json::from_slice::<Value>(&body).map_err(|it| it.to_string())) {
            Ok(value) => Some(value),
            Err(reason) => {
                self.archive.add_problem(source, &reason);
                None
            }
        }
    }
}

/// Passes the body of a response to `receive` while it arrives. The error is a message.
async fn get(
    client: &Client,
    path: String,
    timeout: Duration,
    mut receive: impl FnMut(&[u8]),
) -> Result<(), String> {
    let request = http::Request::get(path).body(Body::empty()).map_err(|error| error.to_string())?;
    let describe = |error: kube::Error| describe_kube_error(&error);
    let exchange = async {
        let response = client.send(request).await.map_err(describe)?;
        let status = response.status();
        let mut body = response.into_body();
        if !status.is_success() {
            let rejection = body.collect_bytes().await.map_err(describe)?;
            let rejection: Value = serde_json::from_slice(&rejection).unwrap_or_default();
            return Err(format!("{status}: {}", text(&rejection["message"])));
        }

        while let Some(frame) = body.frame().await {
            receive(frame.map_err(describe)?.data_ref().map_or(&[], |data| data));
        }
        Ok(())
    };
    tokio::time::timeout(timeout, exchange).await.map_err(|_| format!("no response within {timeout:?}"))?
}

/// Returns the logs of a Pod's current and previous containers. Sidecars that an operator has added
/// are skipped, because nothing is known about what they log.
fn logs_of(pod: &Value) -> Vec<LogSource> {
    let name = text(&pod["metadata"]["name"]);
    let component = text(&pod["metadata"]["labels"][labels::COMPONENT]);
    let statuses =
        items(&pod["status"]["initContainerStatuses"]).chain(items(&pod["status"]["containerStatuses"]));

    let mut logs = Vec::new();
    for status in statuses {
        let container = text(&status["name"]);
        if container != component && !INIT_CONTAINERS.contains(&container) {
            continue;
        }

        let file = format!("{name}/{container}");
        let url = format!("{name}/log?container={container}");
        let has_previous_log = status["lastState"]["terminated"].is_object();
        let has_current_log = !status["state"]["waiting"].is_object();
        if has_previous_log {
            logs.push(LogSource { name: format!("{file}.previous"), url: format!("{url}&previous=true") });
        }
        if has_current_log {
            logs.push(LogSource { name: file, url });
        }
    }
    logs
}

/// Formats the Events of a release's objects, oldest first. Events have no labels, and their Pod may
/// be gone, so they are selected by name. A volume claim is named `data-` plus its Pod's name.
fn event_lines(list: &Value, release: &str) -> String {
    let prefixes = [format!("{release}-"), format!("data-{release}-")];
    let mut events: Vec<&Value> = items(&list["items"]).collect();
    events.retain(|event| {
        let name = text(&event["involvedObject"]["name"]);
        prefixes.iter().any(|prefix| name.starts_with(prefix))
    });
    events.sort_by_key(|event| last_seen(event));

    let mut lines = String::new();
    for event in events {
        let object = &event["involvedObject"];
        let _infallible = writeln!(
            lines,
            "{time} {level} {reason} {kind}/{name} (x{count}): {message}",
            time = last_seen(event),
            level = text(&event["type"]),
            reason = text(&event["reason"]),
            kind = text(&object["kind"]),
            name = text(&object["name"]),
            count = event.get("count").cloned().unwrap_or(json!(1)),
            message = text(&event["message"]),
        );
    }
    lines
}

/// Returns the latest time of an Event. Which field is set depends on the API that has written it.
fn last_seen(event: &Value) -> String {
    let times = [&event["series"]["lastObservedTime"], &event["lastTimestamp"], &event["eventTime"]];
    times.into_iter().find_map(Value::as_str).unwrap_or_default().to_owned()
}

/// Returns the elements of an array. A missing field has none.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns a string field. A missing field is empty.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crashed_container_has_its_previous_log_and_sidecars_have_none() {
        let pod = json!({
            "metadata": { "name": "demo-etcd-0", "labels": { "app.kubernetes.io/component": "etcd" } },
            "status": {
                "initContainerStatuses": [{ "name": "install", "state": { "terminated": {} } }],
                "containerStatuses": [
                    { "name": "etcd", "state": { "waiting": {} }, "lastState": { "terminated": {} } },
                    { "name": "sidecar", "state": { "running": {} } },
                ],
            },
        });
        let names: Vec<String> = logs_of(&pod).into_iter().map(|log| log.name).collect();
        assert_eq!(names, ["demo-etcd-0/install", "demo-etcd-0/etcd.previous"]);
    }

    #[test]
    fn only_the_events_of_the_release_are_listed() {
        let event = |name: &str, time: &str| {
            json!({
                "involvedObject": { "kind": "Pod", "name": name }, "lastTimestamp": time,
                "type": "Warning", "reason": "BackOff", "message": "text",
            })
        };

        let list = json!({ "items": [event("demo-etcd-0", "2"), event("other", "3"), event("data-demo-etcd-0", "1")] });
        let expected = "1 Warning BackOff Pod/data-demo-etcd-0 (x1): text\n2 Warning BackOff Pod/demo-etcd-0 (x1): text\n";
        assert_eq!(event_lines(&list, "demo"), expected);
    }
}
