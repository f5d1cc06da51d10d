//! Property tests of the policy. Each starts from a kubelet's ordinary request and changes one thing.

use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use supervisor_runtime::config::{Config, Document};

use super::*;

/// Parsing the default values takes far longer than a case.
static DEFAULTS: LazyLock<ServingCertificates> =
    LazyLock::new(|| Config::new(&Document::default()).unwrap().nodes.serving_certificates);

/// A cluster, and a request by its first node for all of that node's addresses.
#[derive(Debug, Clone)]
struct Case {
    nodes: Vec<Node>,
    request: Request,
    settings: ServingCertificates,
}

impl Case {
    fn check(&self) -> Result<(), Objection> {
        let network = Network {
            service_subnets: ["10.96.0.0/16", "fd00:96::/112"].map(|it| it.parse().unwrap()).into(),
            pod_subnets: vec!["10.244.0.0/16".parse().unwrap()],
            dns_domain: "cluster.local".to_owned(),
        };
        let reserved =
            ["API.example.com", "*.api.example.com", "203.0.113.9", "2001:DB8:0::9"].map(str::to_owned);
        Policy { network: &network, settings: &self.settings, reserved: &reserved }
            .check(&self.request, &self.nodes)
    }

    /// Adds a name to the request and, as a hostile kubelet can, to its own Node.
    fn claim(&mut self, text: &str, place: Index) {
        self.nodes[0].addresses.push(text.to_owned());
        let names = &mut self.request.content.names;
        names.insert(place.index(names.len() + 1), name(text));
    }
}

fn name(text: &str) -> SubjectAltName {
    text.parse().map_or_else(|_| SubjectAltName::Dns(text.to_ascii_lowercase()), SubjectAltName::Ip)
}

prop_compose! {
    fn ordinary()(
        prefix in "n[a-z0-9]{0,8}", count in 2..6_usize, addresses in 1..=4_usize, ready: bool, rsa: bool,
    ) -> Case {
        let node = |index: usize| {
            let name = format!("{prefix}-{index}");
            let all = [
                format!("192.0.2.{index}"), name.clone(), format!("{name}.Nodes.example"), format!("fd01::{index}"),
            ];
            Node { name, ready: ready || index > 0, addresses: all[..addresses].to_vec(), ..Node::default() }
        };
        let nodes: Vec<Node> = (0..count).map(node).collect();
        let user = format!("system:node:{}", nodes[0].name);
        let names = nodes[0].addresses.iter().map(|text| name(text)).collect();
        let usages = ["server auth", "digital signature"].into_iter().chain(rsa.then_some("key encipherment"));
        let request = Request {
            content: SigningRequest { common_name: user.clone(), organization: "system:nodes".to_owned(), names },
            user,
            groups: vec!["system:authenticated".to_owned(), "system:nodes".to_owned()],
            usages: usages.map(str::to_owned).collect(),
        };
        Case { nodes, request, settings: DEFAULTS.clone() }
    }
}

/// Names that a client of the control plane, of a Service or of a Pod would accept.
fn foreign_name() -> impl Strategy<Value = String> {
    prop_oneof![
        "(?i-u:kubernetes|kubernetes\\.default|localhost|api\\.example\\.com)\\.?",
        "[a-z]{1,5}\\.api\\.example\\.com",
        "\\*(\\.[a-z]{1,7}){0,3}",
        "[a-z]{1,5}\\.[a-z]{1,5}\\.svc(\\.[a-z]{1,7}){0,2}",
        "([a-z]{1,5}\\.){0,3}(svc|pod)\\.cluster\\.local\\.?",
        "(10\\.96|127\\.0)\\.[1-9][0-9]?\\.[1-9][0-9]?",
        "fd00:96::[0-9a-f]{1,4}",
        "203\\.0\\.113\\.9|2001:db8::9|::1|0\\.0\\.0\\.0",
    ]
}

/// A node's name, its domain, and the addresses that its cloud provider or kubelet reports.
const REAL_NODES: &[(&str, &str, &[&str])] = &[
    // AWS with the VPC plugin: the node is in the Pod subnet.
    (
        "ip-10-244-20-7.ec2.internal",
        "ec2.internal",
        &["10.244.20.7", "ip-10-244-20-7.ec2.internal", "ip-10-244-20-7"],
    ),
    (
        "i-0abc",
        "compute.amazonaws.com",
        &["ec2-198-51-100-1.eu-west-1.compute.amazonaws.com", "2001:db8:0:1::7"],
    ),
    ("gke-1", "c.shop.internal", &["gke-1.europe-west1-b.c.shop.internal"]),
    ("aks-vmss00000a", "internal.cloudapp.net", &["aks-vmss00000A", "10.244.0.4"]),
    ("worker1.cluster.local", "cluster.local", &["worker1.cluster.local"]),
    ("vm-1", "openstacklocal", &["vm-1.openstacklocal."]),
    ("vm-2", "corp.example", &["VM_2.corp.example", "vm-2.svc.corp.example", "fe80::1"]),
    ("10.0.10.5", "oraclevcn.com", &["10.0.10.5", "100.64.0.1"]),
];

proptest! {
    #[test]
    fn nodes_of_real_clouds_are_approved(
        mut case in ordinary(), (node, domain, addresses) in select(REAL_NODES), place: Index,
    ) {
        case.nodes[0].name = node.to_owned();
        case.request.user = format!("system:node:{node}");
        case.request.content.common_name = case.request.user.clone();
        case.request.content.names.clear();
        for address in addresses {
            case.claim(address, place);
        }

        prop_assert_eq!(case.check(), Ok(()));
        case.settings.allowed_dns_suffixes = vec![domain.to_owned()];
        prop_assert_eq!(case.check(), Ok(()));
    }

    #[test]
    fn a_domain_named_svc_must_be_listed_and_never_opens_a_service(mut case in ordinary(), place: Index) {
        case.claim("a.eu.svc.example", place);
        prop_assert!(case.check().is_err());

        case.settings.allowed_dns_suffixes = ["example", "svc.example", "svc.cluster.local"].map(str::to_owned).into();
        prop_assert_eq!(case.check(), Ok(()));

        case.claim(place.get::<&str>(&["kubernetes.default.svc.example", "a.b.svc.cluster.local"]), place);
        prop_assert!(case.check().is_err());
    }

    #[test]
    fn an_ordinary_request_is_approved(mut case in ordinary(), restricted: bool) {
        if restricted {
            case.settings.allowed_cidrs = ["192.0.2.0/24", "fd01::/64"].map(|it| it.parse().unwrap()).into();
            case.settings.allowed_dns_suffixes = vec!["nodes.example".to_owned()];
        }
        prop_assert_eq!(case.check(), Ok(()));
    }

    #[test]
    fn no_node_gets_a_name_of_the_control_plane_a_service_or_a_pod(
        mut case in ordinary(), foreign in foreign_name(), place: Index,
    ) {
        case.claim(&foreign, place);
        prop_assert!(case.check().is_err());
    }

    #[test]
    fn no_node_gets_a_name_of_another_ready_node(mut case in ordinary(), which: Index, place: Index) {
        let victim = case.nodes[1].clone();
        let stolen = which.get(&[victim.addresses, vec![victim.name.clone()]].concat()).clone();
        case.claim(&stolen, place);
        prop_assert_eq!(case.check(), Err(Objection::OtherNode(name(&stolen), victim.name)));
        case.nodes[1].ready = false;
        prop_assert_eq!(case.check(), Ok(()));
    }

    #[test]
    fn every_name_must_be_in_the_nodes_status(mut case in ordinary(), which: Index) {
        let addresses = &mut case.nodes[0].addresses;
        let removed = addresses.remove(which.index(addresses.len()));
        prop_assert_eq!(case.check(), Err(Objection::NotInStatus(name(&removed), case.nodes[0].name.clone())));
    }

    #[test]
    fn the_allow_lists_are_enforced(
        mut case in ordinary(), place: Index,
        outside in select(&["198.51.100.1", "fd02::1", "other", "evilnodes.example", "nodes.example.org"]),
    ) {
        case.claim(outside, place);
        prop_assert_eq!(case.check(), Ok(()));
        case.settings.allowed_cidrs = ["192.0.2.0/24", "fd01::/64"].map(|it| it.parse().unwrap()).into();
        case.settings.allowed_dns_suffixes = vec!["nodes.example".to_owned()];
        prop_assert!(matches!(case.check(), Err(Objection::NotAllowed(..))));
    }

    #[test]
    fn only_the_node_itself_may_ask_and_only_for_serving(mut case in ordinary(), change in 0..9) {
        let other = format!("system:node:{}", case.nodes[1].name);
        let request = &mut case.request;
        match change {
            0 => request.user = other,
            1 => request.content.common_name = other,
            2 => (request.user, request.content.common_name) = ("admin".to_owned(), "admin".to_owned()),
            3 => request.groups.truncate(1),
            4 => request.content.organization = "system:masters".to_owned(),
            5 => request.usages.push("client auth".to_owned()),
            6 => drop(request.usages.remove(0)),
            7 => request.content.names.clear(),
            _ => drop(case.nodes.remove(0)),
        }

        prop_assert!(case.check().is_err());
    }
}
