//! The `AuthenticationConfiguration` of the API servers: anonymous access to a few paths, and the
//! user's JWT issuers.
//!
//! `--anonymous-auth` cannot express this. Turning it off would break node joins and load balancer
//! checks, and turning it on would apply to every path.

use serde_json::{Value, json};

/// The paths that always allow anonymous requests. `kubeadm join` starts by reading `cluster-info`.
pub(crate) const ANONYMOUS_PATHS: [&str; 4] =
    ["/livez", "/readyz", "/healthz", "/api/v1/namespaces/kube-public/configmaps/cluster-info"];

/// The path of the public keys that verify ServiceAccount tokens.
pub(crate) const JWKS_PATH: &str = "/openid/v1/jwks";
const ISSUER_DISCOVERY_PATHS: [&str; 2] = ["/.well-known/openid-configuration", JWKS_PATH];

/// Renders the file with the user's `jwt` entries. With `issuer_discovery`, anonymous requests may
/// also read the documents that describe the ServiceAccount issuer. All supported Kubernetes
/// versions accept v1.
pub fn authentication_configuration(jwt: &[Value], issuer_discovery: bool) -> Value {
    let mut paths = ANONYMOUS_PATHS.to_vec();
    if issuer_discovery {
        paths.extend(ISSUER_DISCOVERY_PATHS);
    }
    let conditions: Vec<Value> = paths.iter().map(|path| json!({ "path": path })).collect();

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
