//! Kubernetes API clients and helpers for tests.

use std::path::Path;

use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};

/// A client for the kubeconfig's current context. It never retries a request.
pub async fn client(kubeconfig: &Path) -> Client {
    Client::try_from(configuration(kubeconfig).await).expect("a client")
}

async fn configuration(kubeconfig: &Path) -> Config {
    net::tls::install_provider();
    let kubeconfig = Kubeconfig::read_from(kubeconfig).expect("the kubeconfig is readable");
    let mut configuration = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
        .await
        .expect("the kubeconfig is usable");
    // By default, kube silently retries 429, 503 and 504. Tests must see these failures.
    configuration.default_retry = false;
    configuration
}

/// Creates a namespace unless it exists.
pub async fn create_namespace(client: &Client, name: &str) {
    let namespace = Namespace {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        ..Namespace::default()
    };
    match Api::<Namespace>::all(client.clone()).create(&PostParams::default(), &namespace).await {
        Ok(_) => {}
        Err(kube::Error::Api(status)) if status.code == 409 => {}
        Err(error) => panic!("cannot create namespace {name}: {error}"),
    }
}

/// The holder of a lease in kube-system, if any.
pub async fn lease_holder(client: &Client, name: &str) -> Result<Option<String>, kube::Error> {
    let lease = Api::<Lease>::namespaced(client.clone(), "kube-system").get_opt(name).await?;
    Ok(lease
        .and_then(|lease| lease.spec)
        .and_then(|spec| spec.holder_identity)
        .filter(|holder| !holder.is_empty()))
}

/// Adds a fail-closed webhook without a backend for the admin binding. Returns the name of its configuration.
pub async fn block_admin_binding(client: &Client) -> Result<&'static str, kube::Error> {
    const NAME: &str = "block-admin-binding";
    let is_admin_binding = format!("request.name == '{}'", base_names::bindings::ADMINISTRATORS);
    let webhook = serde_json::json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": NAME},
        "webhooks": [{
            "name": "dead.example.com",
            "clientConfig": {"url": "https://127.0.0.1:1"},
            "rules": [{
                "apiGroups": ["rbac.authorization.k8s.io"], "apiVersions": ["*"],
                "resources": ["clusterrolebindings"], "operations": ["*"],
            }],
            "matchConditions": [{"name": "admins", "expression": is_admin_binding}],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }],
    });
    let api = Api::<ValidatingWebhookConfiguration>::all(client.clone());
    api.patch(NAME, &PatchParams::apply(NAME), &Patch::Apply(webhook)).await.map(|_| NAME)
}
