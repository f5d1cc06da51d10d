//! Reports the entries of `apiServer.encryption.resources` that match nothing. kube-apiserver accepts any
//! name there.

use std::collections::BTreeMap;

use base_names::ResourceName;
use base_status::{Effect, Problem, Reason, StatusRegistry};
use base_wait::job::{self, LATER, Next, SOON};
use kube::Client;

use super::resources::{self, Lookup};

/// Returns once the API server has served each of the `listed` resources.
pub(super) async fn report(
    listed: &[ResourceName],
    client: impl Fn() -> Option<Client>,
    registry: &StatusRegistry,
) {
    let mut pending: BTreeMap<String, &ResourceName> =
        listed.iter().map(|name| (format!("encrypted/{name}"), name)).collect();

    job::repeat(async || {
        registry.until_awake().await;
        let mut pause = LATER;

        for (check, name) in pending.clone() {
            // A failure proves nothing, so the last report stays. The reconcile loop reports the API server.
            let Some(found) = look_up(client(), name).await else {
                pause = SOON;
                continue;
            };
            if matches!(found, Lookup::Served(_)) {
                pending.remove(&check);
            }
            registry.problem(&check, problem(name, &found));
        }

        if pending.is_empty() { Next::Done } else { Next::After(pause) }
    })
    .await;
}

async fn look_up(client: Option<Client>, name: &ResourceName) -> Option<Lookup> {
    resources::find(&client?, name).await.ok()
}

fn problem(name: &ResourceName, found: &Lookup) -> Option<Problem> {
    let message = format!("the API server stores no resource {name}, so that entry encrypts nothing");
    let correct = "correct the entry in apiServer.encryption.resources, and then rotate the encryption key";
    let with = |remedy: String| Problem::new(Reason::ProtectionIneffective, &message, remedy);

    // The group of a CRD always has a dot.
    let (_, group) = name.parts();
    match found {
        Lookup::Served(_) => None,
        Lookup::Kind { plural } => Some(with(format!("the resource of that kind is {plural}; {correct}"))),
        Lookup::Unknown if group.contains('.') => {
            Some(Problem { effect: Effect::Notice, ..with(format!("install its CRD, or {correct}")) })
        }
        Lookup::Unknown => {
            Some(with(format!("find its name and group with `kubectl api-resources`; {correct}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use serde_json::json;

    use super::*;
    use crate::fake_api_server::{against, rejection};

    #[tokio::test]
    async fn a_mistake_is_a_fault_and_a_missing_crd_is_a_notice() {
        let list = |name, kind| json!({"resources": [{"name": name, "kind": kind, "verbs": ["patch"]}]});
        let answer = move |request: &net::http::Request| match request.path.as_str() {
            "/api" => (200, json!({"versions": ["v1"]})),
            "/api/v1" => (200, list("configmaps", "ConfigMap")),
            "/apis/example.com" => (200, json!({"versions": [{"version": "v1"}]})),
            "/apis/example.com/v1" => (200, list("widgets", "Widget")),
            _ => rejection(404, "NotFound"),
        };

        against(answer, async |_, client| {
            for (text, expected) in [
                ("configmaps", None),
                ("widgets.example.com", None),
                ("configmap", Some(Effect::Degraded)),
                ("deployments", Some(Effect::Degraded)),
                ("deployments.app", Some(Effect::Degraded)),
                ("widget.example.com", Some(Effect::Degraded)),
                ("gadgets.example.com", Some(Effect::Notice)),
                ("gadgets.later.example.com", Some(Effect::Notice)),
            ] {
                let name = text.parse().unwrap();
                let found = resources::find(&client, &name).await.unwrap();
                assert_eq!(problem(&name, &found).map(|it| it.effect), expected, "{text}");
            }

            let registry = StatusRegistry::new("bootstrap", Component::ClusterBootstrap, "0");
            report(&["configmaps".parse().unwrap()], || Some(client.clone()), &registry).await;
            assert_eq!(registry.document().problems, []);
        })
        .await;
    }
}
