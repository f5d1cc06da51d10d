//! Workloads for a hosted cluster: a web server, an admission webhook and an aggregated API. Each
//! has one Pod of upstream's agnhost on each of two workers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use management_cluster::AGNHOST_IMAGE;
use serde_json::{Value, json};

/// The namespace of all samples.
pub const NAMESPACE: &str = "samples";
/// The port of all Pods and Services.
pub const PORT: u16 = 8080;
/// A path that the aggregated API serves.
pub const AGGREGATED_PATH: &str =
    "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/queue_messages_ready";
/// The label that the webhook adds to every object.
pub const WEBHOOK_LABEL: &str = "added-label";

/// The objects of the samples.
pub struct Samples {
    /// The namespace, and the Deployments and Services `web`, `webhook` and `metrics`.
    pub workloads: Vec<Value>,
    /// The objects that make the API server call them. The webhook fails closed on every resource,
    /// except in kube-system, kube-node-lease and its own namespace.
    pub registrations: Vec<Value>,
}

impl Samples {
    /// Generates the webhook's certificate and the objects.
    #[must_use]
    pub fn generate() -> Self {
        let pair = rcgen::generate_simple_self_signed([format!("webhook.{NAMESPACE}.svc")]).unwrap();
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "webhook", "namespace": NAMESPACE},
            "stringData": {"tls.crt": pair.cert.pem(), "tls.key": pair.signing_key.serialize_pem()},
        });
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
        let mut workloads = vec![namespace, secret];
        let (port, http_port) = (format!("--port={PORT}"), format!("--http-port={PORT}"));
        workloads.extend(workload("web", &["netexec", &http_port]));
        workloads.extend(workload("metrics", &["external-metrics", &port]));
        let files = ["--tls-cert-file=/tls/tls.crt", "--tls-private-key-file=/tls/tls.key"];
        workloads.extend(workload("webhook", &["webhook", &port, files[0], files[1]]));
        let service = |name: &str| json!({"namespace": NAMESPACE, "name": name, "port": PORT});
        let mut client = json!({"service": service("webhook"), "caBundle": STANDARD.encode(pair.cert.pem())});
        client["service"]["path"] = json!("/add-label");
        let exempt = ["kube-system", "kube-node-lease", NAMESPACE];
        let selector = json!({"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": exempt});
        let webhook = webhook_configuration("samples", &client, "*", &selector);
        Self {
            workloads,
            registrations: vec![api_service("external.metrics.k8s.io", &service("metrics")), webhook],
        }
    }
}

/// Returns a mutating webhook that fails closed, for a resource in the selected namespaces.
#[must_use]
pub fn webhook_configuration(name: &str, client: &Value, resource: &str, namespaces: &Value) -> Value {
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": name},
        "webhooks": [{
            "name": format!("{name}.pilothouse.test"),
            "clientConfig": client,
            "rules": [{
                "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource],
                "operations": ["CREATE", "UPDATE"],
            }],
            "namespaceSelector": {"matchExpressions": [namespaces]},
            "failurePolicy": "Fail",
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }],
    })
}

/// Returns the registration of version v1beta1 of an aggregated API.
#[must_use]
pub fn api_service(group: &str, service: &Value) -> Value {
    json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": format!("v1beta1.{group}")},
        "spec": {
            "group": group, "version": "v1beta1", "service": service, "insecureSkipTLSVerify": true,
            "groupPriorityMinimum": 100, "versionPriority": 100,
        },
    })
}

fn workload(name: &str, arguments: &[&str]) -> [Value; 2] {
    let (labels, metadata) = (json!({"app": name}), json!({"name": name, "namespace": NAMESPACE}));
    let apart = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}});
    let pod = json!({
        "terminationGracePeriodSeconds": 1,
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}},
        "containers": [{
            "name": name, "image": AGNHOST_IMAGE, "args": arguments,
            "startupProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1, "failureThreshold": 120},
            "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
        }],
        "volumes": [{"name": "tls", "secret": {"secretName": "webhook"}}],
    });
    let deployment = json!({
        "replicas": 2,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    });
    let service = json!({"selector": labels, "ports": [{"port": PORT}]});
    [
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": deployment}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service}),
    ]
}
