//! The list of objects that nodes need: those that kubeadm reads, and the add-ons. No I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use serde_json::{Value, json};
use supervisor_flags::Release;

use crate::roles::{GROUP, object};
use crate::{Desired, HostPort, NodeSettings, Resource, addons, kubeadm};

pub(crate) const KUBE_SYSTEM: Option<&str> = Some("kube-system");

/// The networks of the hosted cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// The Service ranges. The first has the primary IP family.
    pub service_subnets: Vec<IpNet>,
    /// The Pod ranges. May be empty.
    pub pod_subnets: Vec<IpNet>,
    /// The DNS domain, usually `cluster.local`.
    pub dns_domain: String,
}

/// The inputs of the list.
#[derive(Debug, Clone)]
pub(crate) struct NodeObjects<'a> {
    pub(crate) cluster_name: &'a str,
    pub(crate) network: &'a Network,
    pub(crate) settings: &'a NodeSettings,
    /// The version that all API servers have reached. kube-proxy must never be newer.
    pub(crate) version: Release,
    /// The cluster CA bundle as PEM.
    pub(crate) bundle: &'a str,
    /// Identifies the bundle that new Pods get. The add-ons read it only at startup.
    pub(crate) pod_bundle_hash: String,
    /// The API servers' address. Without it, the objects for kubeadm and the add-ons are left alone.
    pub(crate) join_address: Option<HostPort>,
    /// Whether the control plane has konnectivity servers.
    pub(crate) tunnel: bool,
    /// Their address. While it is unknown, the agents are left alone.
    pub(crate) tunnel_address: Option<HostPort>,
}

impl NodeObjects<'_> {
    /// Returns the objects in order. cluster-info is the last of kubeadm's, because a join can start
    /// as soon as it exists.
    pub(crate) fn desired(&self) -> Vec<Desired> {
        let mut list = addons::konnectivity::server_permissions(self.tunnel);
        if let Some(address) = &self.join_address {
            list.extend(kubeadm::desired(self, address));
            list.extend(addons::desired(self, address));
        }
        list
    }
}

impl Network {
    /// Returns the address of the DNS Service: the tenth of the first Service range, as in kubeadm.
    pub(crate) fn dns_address(&self) -> Option<IpAddr> {
        let subnet = self.service_subnets.first()?;
        let address: IpAddr = match subnet.network() {
            IpAddr::V4(first) => Ipv4Addr::from_bits(first.to_bits().checked_add(10)?).into(),
            IpAddr::V6(first) => Ipv6Addr::from_bits(first.to_bits().checked_add(10)?).into(),
        };
        subnet.contains(&address).then_some(address)
    }
}

pub(crate) fn comma_separated(subnets: &[IpNet]) -> String {
    subnets.iter().map(IpNet::to_string).collect::<Vec<_>>().join(",")
}

pub(crate) fn yaml(document: &Value) -> String {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    // JSON is valid YAML.
    serde_saphyr::to_string_with_options(document, options).unwrap_or_else(|_| document.to_string())
}

pub(crate) fn subject(kind: &str, name: &str) -> Value {
    match kind {
        "ServiceAccount" => json!({ "kind": kind, "name": name, "namespace": KUBE_SYSTEM }),
        _ => json!({ "apiGroup": GROUP, "kind": kind, "name": name }),
    }
}

pub(crate) fn read_config_map(name: &str) -> Value {
    json!({ "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [name], "verbs": ["get"] })
}

/// Binds a Role in `namespace`, or else a `ClusterRole`.
pub(crate) fn binding(
    namespace: Option<&'static str>,
    name: &str,
    role: &str,
    subjects: &[Value],
) -> Desired {
    let (resource, kind) = match namespace {
        Some(_) => (Resource::RoleBinding, "Role"),
        None => (Resource::ClusterRoleBinding, "ClusterRole"),
    };
    let role = json!({ "apiGroup": GROUP, "kind": kind, "name": role });
    object(resource, namespace, name, json!({ "roleRef": role, "subjects": subjects }))
}

/// Returns a Role in `namespace`, or else a `ClusterRole`, and a binding with the same name.
pub(crate) fn grant(
    namespace: Option<&'static str>,
    name: &str,
    rules: &[Value],
    subjects: &[Value],
) -> [Desired; 2] {
    let resource = if namespace.is_some() { Resource::Role } else { Resource::ClusterRole };
    [object(resource, namespace, name, json!({ "rules": rules })), binding(namespace, name, name, subjects)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(settings: &Value, change: impl FnOnce(&mut NodeObjects<'_>)) -> Vec<Desired> {
        let network = Network {
            service_subnets: vec!["10.96.0.0/16".parse().unwrap()],
            pod_subnets: vec!["10.244.0.0/16".parse().unwrap()],
            dns_domain: "cluster.local".to_owned(),
        };
        let mut objects = NodeObjects {
            cluster_name: "demo",
            network: &network,
            settings: &settings.to_string().parse().unwrap(),
            version: Release::parse("1.36.3").unwrap(),
            bundle: "the bundle",
            pod_bundle_hash: "hash".to_owned(),
            join_address: Some("api.example.com:443".parse().unwrap()),
            tunnel: true,
            tunnel_address: Some("tunnel.example.com:8132".parse().unwrap()),
        };
        change(&mut objects);
        objects.desired()
    }

    /// The objects that differ from those of the default settings.
    fn changed(other: &[Desired]) -> Vec<String> {
        let usual = list(&json!({}), |_| {});
        other.iter().filter(|object| !usual.contains(object)).map(Desired::describe).collect()
    }

    #[test]
    fn the_whole_list() {
        let documents: Vec<String> = list(&json!({}), |_| {}).iter().map(|it| yaml(&it.body)).collect();
        insta::assert_snapshot!(documents.join("---\n"));
    }

    #[test]
    fn an_upgrade_changes_only_the_kubeadm_configuration_and_kube_proxy() {
        let upgraded = list(&json!({}), |objects| objects.version = Release::parse("1.37.2").unwrap());
        assert_eq!(
            changed(&upgraded),
            ["ConfigMap kube-system/kubeadm-config", "DaemonSet kube-system/kube-proxy"]
        );
    }

    #[test]
    fn a_new_bundle_rolls_all_add_ons() {
        let rotated = list(&json!({}), |objects| objects.pod_bundle_hash = "other".to_owned());
        let expected = [
            "DaemonSet kube-system/kube-proxy",
            "DaemonSet kube-system/konnectivity-agent",
            "Deployment kube-system/coredns",
        ];
        assert_eq!(changed(&rotated), expected);
    }

    #[test]
    fn a_disabled_add_on_is_deleted_except_for_the_corefile() {
        let disabled = list(&json!({"addons": {"coreDNS": {"enabled": false}}}), |_| {});
        let deleted: Vec<&str> =
            disabled.iter().filter(|it| !it.exists).map(|it| it.resource.kind()).collect();
        assert_eq!(deleted, ["ServiceAccount", "ClusterRole", "ClusterRoleBinding", "Service", "Deployment"]);
    }

    #[test]
    fn an_unknown_address_deletes_nothing() {
        let without_join = list(&json!({}), |objects| objects.join_address = None);
        let without_tunnel = list(&json!({}), |objects| objects.tunnel_address = None);
        assert!(without_join.iter().chain(&without_tunnel).all(|object| object.exists));
    }
}
