//! What Cluster API's v1beta2 contract needs from a control plane and its Cluster. No I/O.

use serde_json::{Value, json};
use supervisor_flags::Release;
use supervisor_runtime::config::HostPort;

const GROUP: &str = "controlplane.pilothouse.io";
pub(super) const KIND: &str = "PilothouseControlPlane";

pub(super) fn endpoint(address: &HostPort) -> Value {
    json!({ "host": address.host.to_string(), "port": address.port })
}

/// Returns the status of a control plane that nodes can join.
pub(super) fn status(version: Release) -> Value {
    json!({
        "initialization": { "controlPlaneInitialized": true },
        // Without it, Cluster API deletes machines without a drain, and leaves their Nodes.
        "externalManagedControlPlane": true,
        "version": format!("v{version}"),
    })
}

/// A mistake in the spec of the Cluster `name`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ClusterMistake {
    #[error(
        "Cluster {name} does not use this control plane; set spec.controlPlaneRef to {{apiGroup: {GROUP}, \
         kind: {KIND}, name: {name}}}"
    )]
    OtherControlPlane { name: String },
    #[error(
        "Cluster {name} never becomes available, and its failed machines are not replaced; set \
         spec.infrastructureRef"
    )]
    NoInfrastructure { name: String },
    #[error(
        "Cluster {name} gives new machines another address than the control plane's; set \
         spec.controlPlaneEndpoint to {expected}"
    )]
    OtherEndpoint { name: String, expected: String },
}

/// Rejects the mistakes in a Cluster's spec that Cluster API accepts.
pub(super) fn check_cluster(name: &str, spec: &Value, address: &HostPort) -> Result<(), ClusterMistake> {
    // Cluster API copies the control plane's endpoint here, once. Until then, the field is null.
    let copied = &spec["controlPlaneEndpoint"];
    let name = name.to_owned();
    if spec["controlPlaneRef"] != json!({ "apiGroup": GROUP, "kind": KIND, "name": name }) {
        Err(ClusterMistake::OtherControlPlane { name })
    } else if spec["infrastructureRef"].is_null() {
        Err(ClusterMistake::NoInfrastructure { name })
    } else if !copied.is_null() && *copied != endpoint(address) {
        Err(ClusterMistake::OtherEndpoint { name, expected: endpoint(address).to_string() })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_names_its_field() {
        let address = "[2001:db8::1]:443".parse().unwrap();
        let mut spec = json!({ "controlPlaneEndpoint": { "host": "2001:db8::1", "port": 6443 } });
        for (field, correct) in [
            ("controlPlaneRef", json!({ "apiGroup": GROUP, "kind": KIND, "name": "demo" })),
            ("infrastructureRef", json!({ "name": "any" })),
            ("controlPlaneEndpoint", json!({ "host": "2001:db8::1", "port": 443 })),
        ] {
            let message = check_cluster("demo", &spec, &address).unwrap_err().to_string();
            assert!(message.contains(&format!("set spec.{field}")), "{message}");
            spec[field] = correct;
        }
        assert_eq!(check_cluster("demo", &spec, &address), Ok(()));
    }
}
