//! The list of objects that nodes need: those that kubeadm reads, and the add-ons. No I/O.

use super::kubeadm;
use crate::addons;
use crate::node_inputs::NodeObjects;
use crate::reconcile::desired::Desired;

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

#[cfg(test)]
mod tests {
    use base_names::timings::Keepalive;
    use serde_json::{Value, json};
    use supervisor_flags::Release;
    use supervisor_runtime::config::Config;

    use super::*;
    use crate::node_inputs::Network;
    use crate::reconcile::desired::yaml;

    fn list(settings: &Value, change: impl FnOnce(&mut NodeObjects<'_>)) -> Vec<Desired> {
        let network = Network {
            service_subnets: vec!["10.96.0.0/16".parse().unwrap()],
            pod_subnets: vec!["10.244.0.0/16".parse().unwrap()],
            dns_domain: "cluster.local".to_owned(),
        };
        let mut settings = settings.clone();
        settings["advertise"]["apiServerProxy"] =
            json!({"address": "pods.example.com:443", "nodeAddress": "240.0.0.1"});

        let mut objects = NodeObjects {
            cluster_name: "demo",
            network: &network,
            settings: &Config::new(&serde_json::from_value(settings).unwrap()).unwrap(),
            version: Release::parse("1.36.3").unwrap(),
            bundle: "the bundle",
            pod_bundle_hash: "hash".to_owned(),
            join_address: Some("api.example.com:443".parse().unwrap()),
            dns_budget_blocks: false,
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
    fn every_add_on_notices_a_dead_api_server() {
        let variables = Keepalive::API_CLIENT.client_go_variables();
        let variables = variables.map(|(name, value)| json!({"name": name, "value": value}));

        let mut without_variables = Vec::new();
        for object in list(&json!({}), |_| {}) {
            let containers = object.body["spec"]["template"]["spec"]["containers"].as_array();
            for container in containers.into_iter().flatten() {
                let environment = container["env"].as_array().cloned().unwrap_or_default();
                if !variables.iter().all(|variable| environment.contains(variable)) {
                    without_variables.push(object.name.clone());
                }
            }
        }

        // HAProxy has the timings in its configuration file.
        assert_eq!(without_variables, ["apiserver-proxy"]);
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
    fn a_disabled_add_on_is_deleted_with_the_corefile_before_the_deployment() {
        let disabled = list(&json!({"addons": {"coreDNS": {"enabled": false}}}), |_| {});
        let deleted: Vec<&str> =
            disabled.iter().filter(|it| !it.exists).map(|it| it.resource.kind()).collect();
        assert_eq!(deleted[..3], ["ServiceAccount", "ClusterRole", "ClusterRoleBinding"]);
        assert_eq!(deleted[3..], ["ConfigMap", "Service", "Deployment", "PodDisruptionBudget"]);
    }

    #[test]
    fn an_unknown_address_deletes_nothing() {
        let without_join = list(&json!({}), |objects| objects.join_address = None);
        let without_tunnel = list(&json!({}), |objects| objects.tunnel_address = None);
        assert!(without_join.iter().chain(&without_tunnel).all(|object| object.exists));
    }
}
