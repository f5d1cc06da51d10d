//! Checks that API servers write audit events to stdout according to the chart's values.

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use serde_json::{Value, json};
use test_harness::chart::read_chart_file;
use test_harness::eventually;
use test_harness::hosted::{HostedApi, Release, Tenant};

const TIMEOUT: Duration = Duration::from_secs(60);
const RECORDED: &str = "recorded";

/// Returns an `apiServer.audit` value with the default rules, and the bodies of namespace creations.
pub(crate) fn values() -> Value {
    let defaults = read_chart_file("charts/hosted-control-plane", "values.yaml").unwrap();
    let mut rules = defaults["apiServer"]["audit"]["rules"].as_array().unwrap().clone();
    let namespaces = json!([{"group": "", "resources": ["namespaces"]}]);
    rules.insert(0, json!({"level": "Request", "verbs": ["create"], "resources": namespaces}));
    json!({"enabled": true, "rules": rules})
}

pub(crate) async fn follows_the_rules(tenant: &Tenant, release: &Release<'_>, hosted: &HostedApi<'_>) {
    hosted.kubectl(1, &["create", "namespace", RECORDED]).await.unwrap();
    // The empty body is rejected, so the scheduler keeps its Lease.
    let lease = "--raw=/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler";
    hosted.kubectl(1, &["replace", lease, "--filename=/dev/null"]).await.unwrap_err();

    let whoami = ["auth", "whoami", "--output=jsonpath={.status.userInfo.username}"];
    let administrator = hosted.kubectl(1, &whoami).await.unwrap();
    let is_creation = |event: &Value| event["objectRef"]["name"] == RECORDED && event["verb"] == "create";
    let is_takeover = |event: &Value| {
        event["objectRef"]["name"] == "kube-scheduler" && event["user"]["username"] == administrator.trim()
    };

    let events = eventually("both requests are recorded", TIMEOUT, async || {
        let events = recorded(tenant, release).await;
        let found = events.iter().any(is_creation) && events.iter().any(is_takeover);
        if found { Ok(events) } else { Err(events.len()) }
    })
    .await;

    let of_it: Vec<&Value> = events.iter().filter(|event| is_creation(event)).collect();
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

    for event in events.iter().filter(|event| !is_takeover(event)) {
        let path = event["requestURI"].as_str().unwrap();
        let is_probe =
            ["/healthz", "/livez", "/readyz", "/debug"].iter().any(|probe| path.starts_with(*probe))
                || (event["user"]["username"] == "pilothouse:apiserver-supervisor"
                    && path.contains("/configmaps/"));
        let is_renewal = event["objectRef"]["resource"] == "leases"
            && matches!(event["verb"].as_str(), Some("get" | "update"));
        assert!(!is_probe && !is_renewal, "{event}");
    }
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
