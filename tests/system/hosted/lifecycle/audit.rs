//! Checks that API servers write audit events to stdout according to the chart's values.

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use serde_json::{Value, json};
use test_harness::eventually;
use test_harness::hosted::{HostedApi, Release, Tenant};

const TIMEOUT: Duration = Duration::from_secs(60);
const RECORDED: &str = "recorded";

/// Returns an `apiServer.audit` value that records only namespace creations.
pub(crate) fn values() -> Value {
    json!({
        "enabled": true,
        "rules": [
            {"level": "Request", "verbs": ["create"], "resources": [{"group": "", "resources": ["namespaces"]}]},
            {"level": "None"},
        ],
    })
}

pub(crate) async fn records_namespace_creation(
    tenant: &Tenant,
    release: &Release<'_>,
    hosted: &HostedApi<'_>,
) {
    hosted.kubectl(1, &["create", "namespace", RECORDED]).await.unwrap();
    let whoami = ["auth", "whoami", "--output=jsonpath={.status.userInfo.username}"];
    let administrator = hosted.kubectl(1, &whoami).await.unwrap();
    let events = eventually("the namespace is recorded", TIMEOUT, async || {
        let events = recorded(tenant, release).await;
        let found = events.iter().any(|event| event["objectRef"]["name"] == RECORDED);
        if found { Ok(events) } else { Err(events) }
    })
    .await;
    let of_it: Vec<&Value> = events.iter().filter(|event| event["objectRef"]["name"] == RECORDED).collect();
    let [event] = of_it.as_slice() else {
        panic!("expected one event, because RequestReceived is omitted: {of_it:?}")
    };
    assert_eq!(event["user"]["username"], administrator.trim(), "{event}");
    assert_eq!(
        (&event["level"], &event["stage"], &event["responseStatus"]["code"]),
        (&json!("Request"), &json!("ResponseComplete"), &json!(201)),
        "{event}"
    );
    assert_eq!(event["requestObject"]["metadata"]["name"], RECORDED, "{event}");
    let others: Vec<&Value> = events
        .iter()
        .filter(|event| event["objectRef"]["resource"] != "namespaces" || event["verb"] != "create")
        .collect();
    assert!(others.is_empty(), "nothing else is recorded: {others:?}");
}

/// Returns the audit events in the API servers' logs.
async fn recorded(tenant: &Tenant, release: &Release<'_>) -> Vec<Value> {
    let name = Component::KubeApiserver.name();
    let of_container = LogParams { container: Some(name.to_owned()), ..LogParams::default() };
    let mut events = Vec::new();
    for pod in release.pods().await.into_iter().filter(|pod| pod.component == name) {
        let log = tenant.objects::<Pod>().logs(&pod.name, &of_container).await.unwrap();
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.extend(lines.filter(|line| line["apiVersion"] == "audit.k8s.io/v1"));
    }
    events
}
