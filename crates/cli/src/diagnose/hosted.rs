//! Collects from a release in a management cluster. It reads no Secret, so it needs no permission to.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use base_names::{ReleaseObjects, labels};
use base_telemetry::error_chain;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::diagnose::Archive;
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
const INIT_CONTAINERS: [&str; 2] = ["install", "restore"];
/// How many lines of each log are requested. Fewer usually fit into the archive's limit for one log.
const TAIL_LINES: u32 = 10_000;
/// The most bytes that are requested of one log. A tenant can cause long lines. By default, the
/// kubelet rotates a log at 10 MiB.
const MAX_LOG_BYTES: u32 = 16 << 20;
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
    let (client, namespace, release) = (&management.client, &management.namespace, access.release.as_str());
    let read = async |archive: &mut Archive, source: &str, path: String| {
        let body = get(client.clone(), path, access.timeout).await;
        let value = body.and_then(|body| serde_json::from_slice::<Value>(&body).map_err(|it| it.to_string()));
        value.inspect_err(|reason| archive.add_problem(source, reason)).ok()
    };
    let mut logs = Vec::new();
    for (api, resource) in RESOURCES {
        let path = format!(
            "/{api}/namespaces/{namespace}/{resource}?labelSelector={}%3D{release}",
            labels::INSTANCE
        );
        let Some(list) = read(&mut archive, resource, path).await else { continue };
        if resource == "pods" {
            logs = items(&list["items"]).flat_map(logs_of).collect();
        }
        archive.add_json(&format!("objects/{resource}.json"), list);
    }
    let objects = ReleaseObjects::of(release);
    for name in
        [objects.trust(), objects.cluster_record(), objects.version_record(), objects.settings_record()]
    {
        let path = format!("/api/v1/namespaces/{namespace}/configmaps/{name}");
        if let Some(map) = read(&mut archive, &format!("ConfigMap {name}"), path).await {
            archive.add_json(&format!("objects/{name}.json"), map);
        }
    }
    if let Some(list) = read(&mut archive, "events", format!("/api/v1/namespaces/{namespace}/events")).await {
        archive.add_text("events.txt", &event_lines(&list, release));
    }
    if let Some(version) = read(&mut archive, "the management cluster's version", "/version".to_owned()).await
    {
        archive.add_json("management-cluster-version.json", version);
    }
    let mut requests = JoinSet::new();
    for (name, query) in logs {
        let path = format!(
            "/api/v1/namespaces/{namespace}/pods/{query}&tailLines={TAIL_LINES}&limitBytes={MAX_LOG_BYTES}"
        );
        let log = get(client.clone(), path, access.timeout.max(MIN_LOG_TIMEOUT));
        requests.spawn(async move { (name, log.await) });
    }
    for (name, log) in requests.join_all().await {
        match log {
            Ok(log) => archive.add_log(&name, &log),
            Err(reason) => archive.add_problem(&format!("the log of {name}"), &reason),
        }
    }
    Ok(archive)
}

/// Returns the body of a response. The error is a message.
async fn get(client: Client, path: String, limit: Duration) -> Result<Vec<u8>, String> {
    let request = http::Request::get(path).body(Body::empty()).map_err(|error| error.to_string())?;
    // `Client::request_text` would reject a log that is not valid UTF-8.
    let exchange = async {
        let response = client.send(request).await?;
        Ok((response.status(), response.into_body().collect_bytes().await?))
    };
    let response =
        tokio::time::timeout(limit, exchange).await.map_err(|_| format!("no response within {limit:?}"))?;
    let (status, body) = response.map_err(|error: kube::Error| describe_kube_error(&error))?;
    if status.is_success() {
        return Ok(body.to_vec());
    }
    let rejection: Value = serde_json::from_slice(&body).unwrap_or_default();
    Err(format!("{status}: {}", text(&rejection["message"])))
}

/// Returns the name in the archive and the relative URL of each log of a Pod. Sidecars that an
/// operator has added are skipped, because nothing is known about what they log.
fn logs_of(pod: &Value) -> Vec<(String, String)> {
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
        let (file, query) = (format!("{name}/{container}"), format!("{name}/log?container={container}"));
        if status["lastState"]["terminated"].is_object() {
            logs.push((format!("{file}.previous"), format!("{query}&previous=true")));
        }
        if !status["state"]["waiting"].is_object() {
            logs.push((file, query));
        }
    }
    logs
}

/// Formats the Events of a release's objects, oldest first. Events have no labels, and their Pod may
/// be gone, so they are selected by name. A claim's name has the Pod's name after a prefix.
fn event_lines(list: &Value, release: &str) -> String {
    let prefixes = [format!("{release}-"), format!("data-{release}-")];
    let time = |event: &Value| {
        let times = [&event["series"]["lastObservedTime"], &event["lastTimestamp"], &event["eventTime"]];
        times.into_iter().find_map(Value::as_str).unwrap_or_default().to_owned()
    };
    let mut events: Vec<&Value> = items(&list["items"])
        .filter(|event| {
            prefixes.iter().any(|prefix| text(&event["involvedObject"]["name"]).starts_with(prefix))
        })
        .collect();
    events.sort_by_key(|event| time(event));
    events.into_iter().fold(String::new(), |mut lines, event| {
        let object = &event["involvedObject"];
        let [kind, name, level, reason, message] =
            [&object["kind"], &object["name"], &event["type"], &event["reason"], &event["message"]].map(text);
        let count = event.get("count").cloned().unwrap_or(json!(1));
        let _infallible =
            writeln!(lines, "{} {level} {reason} {kind}/{name} (x{count}): {message}", time(event));
        lines
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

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
        let names: Vec<String> = logs_of(&pod).into_iter().map(|(name, _)| name).collect();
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
