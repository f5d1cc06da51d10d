//! The feature gates that the values set for programs on the nodes. No I/O.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::config::typed::Config;

/// The feature gates of the kubelet or of kube-proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeGates {
    /// The key in the values.
    pub key: &'static str,
    /// The name of the objects in the hosted cluster that bring the gates to the nodes.
    pub object: &'static str,
    /// Whether each gate is enabled, by name.
    pub gates: BTreeMap<String, bool>,
}

impl Config {
    /// Returns an entry for each program on the nodes that has gates and follows the API servers' version.
    pub fn node_gates(&self) -> Vec<NodeGates> {
        let mut all = vec![NodeGates {
            key: "nodes.kubeletConfiguration.featureGates",
            object: "kubelet-config",
            gates: gates_in(&self.nodes.kubelet_configuration),
        }];

        let proxy = &self.addons.kube_proxy;
        // Without a tag or digest of its own, kube-proxy's image has the recorded version of the
        // API servers.
        let follows_api_servers = proxy.image.tag.is_none() && proxy.image.digest.is_none();
        if proxy.enabled && follows_api_servers {
            all.push(NodeGates {
                key: "addons.kubeProxy.configuration.featureGates",
                object: "kube-proxy",
                gates: gates_in(&proxy.configuration),
            });
        }

        all.retain(|it| !it.gates.is_empty());
        all
    }
}

fn gates_in(configuration: &Map<String, Value>) -> BTreeMap<String, bool> {
    let gates = configuration.get("featureGates").and_then(Value::as_object).into_iter().flatten();
    gates.filter_map(|(name, enabled)| Some((name.clone(), enabled.as_bool()?))).collect()
}
