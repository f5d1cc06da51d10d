//! The `AuthenticationConfiguration` of the API servers: anonymous access to a few paths, and the
//! user's JWT issuers.
//!
//! `--anonymous-auth` cannot express this. Turning it off would break node joins and load balancer
//! checks, and turning it on would apply to every path.

use serde_json::{Value, json};

/// The only paths that allow anonymous requests. `kubeadm join` starts by reading `cluster-info`.
pub const ANONYMOUS_PATHS: [&str; 4] =
    ["/livez", "/readyz", "/healthz", "/api/v1/namespaces/kube-public/configmaps/cluster-info"];

/// Renders the file with the user's `jwt` entries. All supported Kubernetes versions accept v1.
#[must_use]
pub fn authentication_configuration(jwt: &[Value]) -> Value {
    let conditions: Vec<Value> = ANONYMOUS_PATHS.iter().map(|path| json!({ "path": path })).collect();
    let mut configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AuthenticationConfiguration",
        "anonymous": { "enabled": true, "conditions": conditions },
    });
    if !jwt.is_empty() {
        configuration["jwt"] = Value::Array(jwt.to_vec());
    }
    configuration
}
