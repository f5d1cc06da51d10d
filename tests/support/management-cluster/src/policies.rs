//! The configuration and API objects for enforcing network policies with Cilium. No I/O.
//!
//! Cilium's agent runs on each node, chained after the usual CNI plugins. It only enforces
//! policies: addresses, routes and Services are handled as they are without it.

use std::path::Path;

use serde_json::{Value, json};

/// The name of the agent's binary and service.
pub(crate) const AGENT: &str = "cilium-agent";
/// Cilium's CNI plugin, the last in the chain.
pub(crate) const PLUGIN: &str = "cilium-cni";
/// The agent compiles its eBPF programs with the first clang on its path. It is tested with this
/// one.
pub(crate) const COMPILER_DIRECTORY: &str = "/usr/lib/llvm-19/bin";
/// The host-wide sysctls that the agent would set, with the values it expects.
pub(crate) const KERNEL_SETTINGS: [(&str, &str); 2] =
    [("kernel/unprivileged_bpf_disabled", "1"), ("kernel/timer_migration", "0")];

/// The chaining mode for plugins that create a veth pair per Pod.
const CHAINING: &str = "generic-veth";
/// The agent requires an address for its own interface. No traffic is sent to it.
const ROUTER_ADDRESS: &str = "169.254.90.1";
/// The CRDs that the agent waits for or writes: plural, kind, version and whether it is namespaced.
const KINDS: [(&str, &str, &str, bool); 6] = [
    ("ciliumendpoints", "CiliumEndpoint", "v2", true),
    ("ciliumidentities", "CiliumIdentity", "v2", false),
    ("ciliumloadbalancerippools", "CiliumLoadBalancerIPPool", "v2", false),
    ("ciliumnodes", "CiliumNode", "v2", false),
    ("ciliuml2announcementpolicies", "CiliumL2AnnouncementPolicy", "v2alpha1", false),
    ("ciliumpodippools", "CiliumPodIPPool", "v2alpha1", false),
];

/// Cilium's entry in the CNI plugin chain.
pub(crate) fn plugin() -> Value {
    json!({ "type": PLUGIN, "chaining-mode": CHAINING })
}

/// The agent's configuration. `tools` contains its eBPF sources.
pub(crate) fn configuration(tools: &Path, kubeconfig: &Path) -> Value {
    json!({
        "k8s-kubeconfig-path": kubeconfig.display().to_string(),
        "lib-dir": tools.display().to_string(),
        "identity-allocation-mode": "crd",
        "enable-ipv4": true,
        "enable-ipv6": false,
        // Leave addresses, routes and Services to the other plugins and kube-proxy.
        "cni-chaining-mode": CHAINING,
        "cni-exclusive": false,
        "cni-external-routing": true,
        "ipam": "delegated-plugin",
        "local-router-ipv4": ROUTER_ADDRESS,
        "routing-mode": "native",
        "enable-local-node-route": false,
        "enable-host-legacy-routing": true,
        "enable-ipv4-masquerade": false,
        // The rules mark traffic from the node itself, such as probes, which is always allowed.
        "install-iptables-rules": true,
        "kube-proxy-replacement": false,
        "devices": "eth0",
        // There is no ConfigMap to watch.
        "enable-dynamic-config": false,
        // Only Kubernetes NetworkPolicies.
        "enable-cilium-network-policy": false,
        "enable-cilium-clusterwide-network-policy": false,
        "enable-l7-proxy": false,
        "enable-health-checking": false,
        "enable-endpoint-health-checking": false,
        "enable-hubble": false,
        // The nodes share one machine's memory.
        "bpf-ct-global-tcp-max": 16384,
        "bpf-ct-global-any-max": 8192,
        "bpf-nat-global-max": 16384,
        "bpf-neigh-global-max": 4096,
    })
}

/// Schemaless CRDs, which only the agents write, and the RBAC rules that let nodes run the agent.
pub(crate) fn objects() -> Vec<Value> {
    let mut objects: Vec<Value> = KINDS
        .into_iter()
        .map(|(plural, kind, version, namespaced)| definition(plural, kind, version, namespaced))
        .collect();

    let rule = |groups: &[&str], resources: &[&str], verbs: &[&str]| json!({ "apiGroups": groups, "resources": resources, "verbs": verbs });
    let read = ["get", "list", "watch"];
    objects.push(json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": { "name": AGENT },
        "rules": [
            rule(&[""], &["namespaces", "services", "pods", "nodes"], &read),
            rule(&["discovery.k8s.io"], &["endpointslices"], &read),
            rule(&["networking.k8s.io"], &["networkpolicies"], &read),
            rule(&["apiextensions.k8s.io"], &["customresourcedefinitions"], &read),
            rule(&["cilium.io"], &["*"], &["get", "list", "watch", "create", "update", "patch", "delete"]),
        ],
    }));
    objects.push(json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": { "name": AGENT },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": AGENT },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:nodes" }],
    }));

    objects
}

fn definition(plural: &str, kind: &str, version: &str, namespaced: bool) -> Value {
    let mut definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.cilium.io") },
        "spec": {
            "group": "cilium.io",
            "scope": if namespaced { "Namespaced" } else { "Cluster" },
            "names": { "plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List") },
            "versions": [{
                "name": version,
                "served": true,
                "storage": true,
                "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } },
            }],
        },
    });
    // As upstream, every CRD except the namespaced CiliumEndpoint has a status subresource.
    if !namespaced {
        definition["spec"]["versions"][0]["subresources"] = json!({ "status": {} });
    }
    definition
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_subresources_match_upstream() {
        let objects = objects();
        let with_status: Vec<_> = objects
            .iter()
            .filter(|object| object["spec"]["versions"][0]["subresources"]["status"].is_object())
            .map(|object| object["metadata"]["name"].as_str().unwrap())
            .collect();
        assert!(with_status.contains(&"ciliumnodes.cilium.io"), "{with_status:?}");
        assert!(!with_status.contains(&"ciliumendpoints.cilium.io"), "{with_status:?}");
    }

    #[test]
    fn cilium_manages_neither_addresses_nor_services() {
        let configuration = configuration(Path::new("/tools"), Path::new("/kubeconfig"));
        assert_eq!(configuration["kube-proxy-replacement"], false);
        assert_eq!(configuration["ipam"], "delegated-plugin");
    }
}
