//! Renders a node's configuration files for containerd, CNI, kubelet and kube-proxy. No I/O.

use std::path::Path;

use cli::local::node_files;
use serde_json::{Value, json};

use crate::images::SANDBOX_IMAGE;
use crate::layout::{CLUSTER_DOMAIN, DNS_ADDRESS, Family, NodeNumber};
use crate::policies;

pub(crate) const CONTAINERD_SOCKET: &str = "/run/containerd/containerd.sock";
/// The configuration file of the Cilium agent.
pub(crate) const POLICIES: &str = "policies.json";

/// The settings that differ between nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeConfiguration<'a> {
    pub(crate) number: NodeNumber,
    pub(crate) family: Family,
    pub(crate) node_tools: &'a Path,
    pub(crate) policy_tools: Option<&'a Path>,
    /// The directory of these files.
    pub(crate) directory: &'a Path,
    pub(crate) credentials: &'a Path,
    pub(crate) cgroup: &'a str,
}

impl NodeConfiguration<'_> {
    /// The relative path and the content of each file.
    pub(crate) fn files(&self) -> Vec<(&'static str, String)> {
        let kubeconfig = self.credentials.join(node_files::KUBELET_KUBECONFIG);
        let policies = self.policy_tools.map(|tools| policies::configuration(tools, &kubeconfig));
        let tools: Vec<_> = [Some(self.node_tools), self.policy_tools].into_iter().flatten().collect();
        let network =
            cni(&self.number.pod_subnet(self.family), self.policy_tools.map(|_| policies::plugin()));
        let mut files = vec![
            ("containerd.toml", containerd(&tools, self.directory)),
            ("cni/10-pods.conflist", pretty(&network)),
            ("kubelet.json", pretty(&self.kubelet())),
            ("kube-proxy.json", pretty(&self.kube_proxy())),
            // Nothing outside the cluster can be resolved.
            ("resolv.conf", String::new()),
        ];
        files.extend(policies.map(|policies| (POLICIES, pretty(&policies))));
        files
    }

    fn kubelet(&self) -> Value {
        let credential = |file: &str| self.credentials.join(file).display().to_string();
        let settings = json!({
            "authentication": {
                "anonymous": { "enabled": false },
                "webhook": { "enabled": true },
                "x509": { "clientCAFile": credential(node_files::CLUSTER_AUTHORITY) },
            },
            "authorization": { "mode": "Webhook" },
            "tlsCertFile": credential(node_files::KUBELET_SERVING_CERTIFICATE),
            "tlsPrivateKeyFile": credential(node_files::KUBELET_SERVING_KEY),
            "containerRuntimeEndpoint": format!("unix://{CONTAINERD_SOCKET}"),
            "clusterDomain": CLUSTER_DOMAIN,
            "clusterDNS": [self.family.address(DNS_ADDRESS)],
            "resolvConf": self.directory.join("resolv.conf").display().to_string(),
        });
        kubelet_on_shared_host(self.cgroup, settings)
    }

    fn kube_proxy(&self) -> Value {
        json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "mode": "nftables",
            "clientConnection": {
                "kubeconfig": self.credentials.join(node_files::KUBE_PROXY_KUBECONFIG).display().to_string(),
            },
            "hostnameOverride": self.number.name(),
            "clusterCIDR": self.family.pod_subnet(),
            // These settings are host-wide, so zero leaves them unchanged.
            "conntrack": {
                "maxPerCore": 0,
                "min": 0,
                "tcpEstablishedTimeout": "0s",
                "tcpCloseWaitTimeout": "0s",
                "udpTimeout": "0s",
                "udpStreamTimeout": "0s",
            },
        })
    }
}

/// containerd's configuration, with the directories of the CNI plugins.
pub(crate) fn containerd(tools: &[&Path], directory: &Path) -> String {
    format!(
        r#"version = 3
root = "/var/lib/containerd"
state = "/run/containerd"
disabled_plugins = ["io.containerd.nri.v1.nri"]

[grpc]
address = "{CONTAINERD_SOCKET}"

[plugins.'io.containerd.cri.v1.images'.pinned_images]
sandbox = "{SANDBOX_IMAGE}"

[plugins.'io.containerd.cri.v1.runtime']
restrict_oom_score_adj = true
# As often as kubelet asks. At the default of 1s, three nodes use a tenth of a core.
stats_collect_period = "10s"

[plugins.'io.containerd.cri.v1.runtime'.cni]
bin_dirs = {tools:?}
conf_dir = "{directory}/cni"

[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"

[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
SystemdCgroup = false
"#,
        directory = directory.display(),
    )
}

/// Pods are routed, not bridged, so that Service traffic within a node needs no `br_netfilter`.
pub(crate) fn cni(subnet: &str, last_plugin: Option<Value>) -> Value {
    let mut plugins = vec![
        json!({
            "type": "ptp",
            "ipMasq": false,
            "mtu": 1500,
            "ipam": {
                "type": "host-local",
                "ranges": [[{ "subnet": subnet }]],
                "routes": [{ "dst": if subnet.contains(':') { "::/0" } else { "0.0.0.0/0" } }],
                "dataDir": "/var/lib/cni/networks",
            },
        }),
        json!({ "type": "portmap", "capabilities": { "portMappings": true }, "backend": "nftables" }),
    ];
    plugins.extend(last_plugin);
    json!({ "cniVersion": "1.0.0", "name": "pods", "plugins": plugins })
}

/// A kubelet configuration with `settings`, and with those that machines on one host need.
pub(crate) fn kubelet_on_shared_host(cgroup: &str, settings: Value) -> Value {
    let mut configuration = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": cgroup,
        "failCgroupV1": false,
        "failSwapOn": false,
        // Nodes must not create iptables chains for the shared host.
        "makeIPTablesUtilChains": false,
        "localStorageCapacityIsolation": true,
        "evictionHard": { "memory.available": "100Mi", "nodefs.available": "200Mi", "imagefs.available": "200Mi" },
        // A deleted image could not be pulled again.
        "imageGCHighThresholdPercent": 100,
        "imageGCLowThresholdPercent": 99,
        "maxPods": 200,
    });
    if let (Value::Object(all), Value::Object(more)) = (&mut configuration, settings) {
        all.extend(more);
    }
    configuration
}

fn pretty(value: &Value) -> String {
    format!("{value:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(policy_tools: Option<&Path>) -> Vec<(&'static str, String)> {
        NodeConfiguration {
            number: NodeNumber(2),
            family: Family::V4,
            node_tools: Path::new("/tools"),
            policy_tools,
            directory: Path::new("/state/machines/node-2/configuration"),
            credentials: Path::new("/state/machines/node-2/credentials"),
            cgroup: "/pilothouse-management/node-2",
        }
        .files()
    }

    #[test]
    fn a_node_changes_no_host_wide_settings() {
        let files = files(None);
        let [_, _, (_, kubelet), (_, proxy), _] = files.as_slice() else { panic!("{files:?}") };
        let proxy: Value = serde_json::from_str(proxy).unwrap();
        assert_eq!(proxy["conntrack"]["maxPerCore"], 0);
        assert_eq!(proxy["conntrack"]["min"], 0);
        assert!(kubelet.contains("\"/pilothouse-management/node-2\""));
    }

    #[test]
    fn pods_get_addresses_from_their_nodes_subnet() {
        let files = files(None);
        let cni = &files[1].1;
        assert!(cni.contains("10.244.2.0/24"), "{cni}");
        assert!(!cni.contains(policies::PLUGIN), "{cni}");
    }

    #[test]
    fn the_policy_plugin_is_last_in_the_cni_chain() {
        let files = files(Some(Path::new("/policies")));
        assert!(files[0].1.contains(r#"bin_dirs = ["/tools", "/policies"]"#), "{}", files[0].1);
        let cni: Value = serde_json::from_str(&files[1].1).unwrap();
        assert_eq!(cni["plugins"].as_array().unwrap().last().unwrap()["type"], policies::PLUGIN);
        assert_eq!(files.last().unwrap().0, POLICIES);
    }
}
