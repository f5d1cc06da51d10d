//! Requests are recorded as the values say, to standard output of the API servers, where people's log collectors find them.

use std::time::Duration;

use base_names::Component;
use hosted_tests::{Hosted, Release, Tenant};
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use serde_json::{Value, json};
use test_harness::eventually;

const LIMIT: Duration = Duration::from_secs(60);
const RECORDED: &str = "recorded";

/// `apiServer.audit`: whoever makes a namespace, and nothing else.
pub(crate) fn values() -> Value {
    json!({
        "enabled": true,
        "rules": [
            {"level": "Request", "verbs": ["create"], "resources": [{"group": "", "resources": ["namespaces"]}]},
            {"level": "None"},
        ],
    })
}

pub(crate) async fn tells_who_made_a_namespace(tenant: &Tenant, release: &Release<'_>, hosted: &Hosted<'_>) {
    hosted.kubectl(1, &["create", "namespace", RECORDED]).await.unwrap();
    let who = ["auth", "whoami", "--output=jsonpath={.status.userInfo.username}"];
    let administrator = hosted.kubectl(1, &who).await.unwrap();
    let events = eventually("the namespace is recorded", LIMIT, async || {
        let events = recorded(tenant, release).await;
        let found = events.iter().any(|event| event["objectRef"]["name"] == RECORDED);
        if found { Ok(events) } else { Err(events) }
    })
    .await;
    let of_it: Vec<&Value> = events.iter().filter(|event| event["objectRef"]["name"] == RECORDED).collect();
    let [event] = of_it.as_slice() else { panic!("one stage is left out, so there is one: {of_it:?}") };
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

/// Lines of the API servers' logs that are records.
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
