//! Decides whether a kubelet's request for a serving certificate is approved. No I/O.
//!
//! The cluster CA also vouches for the API servers, and a kubelet writes its own Node's addresses. So
//! a node must not get a name of the control plane, of a Service or Pod, or of another node. Addresses
//! in the Pod subnets are allowed, because nodes and Pods share a subnet in many clouds.

use std::borrow::Borrow;
use std::net::IpAddr;

use base_names::is_dns_label;
use pki_certificates::SubjectAltName;
use pki_certificates::identities::{NODE_USER_PREFIX, NODES_GROUP};
use supervisor_runtime::config::nodes::ServingCertificates;

use super::node::Node;
use super::signing_request::SigningRequest;
use crate::node_inputs::Network;

const REQUIRED_USAGES: [&str; 2] = ["digital signature", "server auth"];
/// Requested for RSA keys.
const OPTIONAL_USAGE: &str = "key encipherment";
/// Names in every API server certificate that no suffix rule covers.
const BUILT_IN_NAMES: [&str; 3] = ["localhost", "kubernetes", "kubernetes.default"];

/// A request for the signer `kubernetes.io/kubelet-serving`.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// The requester, as the API server authenticated it.
    pub(crate) user: String,
    pub(crate) groups: Vec<String>,
    pub(crate) usages: Vec<String>,
    pub(crate) content: SigningRequest,
}

#[derive(Debug)]
pub(crate) struct Policy<'a> {
    pub(crate) network: &'a Network,
    pub(crate) settings: &'a ServingCertificates,
    /// The control plane's host names and IP addresses. A name may start with `*.`.
    pub(crate) reserved: &'a [String],
}

/// Why a request is not approved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Objection {
    #[error("the requester {0:?} is not a node")]
    NotANode(String),
    #[error("the subject is not CN={0}, O=system:nodes, and a node may request only its own certificate")]
    Subject(String),
    #[error("the usages must be `digital signature` and `server auth`, and optionally `key encipherment`")]
    Usages,
    #[error("the request has no DNS name or IP address")]
    NoNames,
    #[error("Node {0} does not exist")]
    NoNode(String),
    #[error("{0:?} is not a valid host name")]
    InvalidName(String),
    #[error("{0} belongs to the control plane; give the node a name and address of its own")]
    ControlPlane(SubjectAltName),
    #[error("{0} is reserved for Services and Pods; give the node a name and address of its own")]
    InsideCluster(SubjectAltName),
    #[error("{0} is a loopback, unspecified or multicast address; set the kubelet's --node-ip")]
    NotAHost(IpAddr),
    #[error("{0} is outside nodes.servingCertificates.{1}")]
    NotAllowed(SubjectAltName, &'static str),
    #[error("{0} belongs to Node {1}; delete that Node if it no longer exists")]
    OtherNode(SubjectAltName, String),
    #[error("{0} is not in status.addresses of Node {1}")]
    NotInStatus(SubjectAltName, String),
}

impl Policy<'_> {
    /// Returns `Ok` if the request may be approved. `nodes` must include the requester, and all Nodes
    /// that have a requested name.
    pub(crate) fn check(&self, request: &Request, nodes: &[impl Borrow<Node>]) -> Result<(), Objection> {
        let nodes: Vec<&Node> = nodes.iter().map(Borrow::borrow).collect();
        let Request { user, groups, usages, content } = request;
        let is_in_group = groups.iter().any(|group| group == NODES_GROUP);
        let name = match user.strip_prefix(NODE_USER_PREFIX) {
            Some(name) if is_in_group => name,
            _ => return Err(Objection::NotANode(user.clone())),
        };

        if content.common_name != *user || content.organization != NODES_GROUP {
            return Err(Objection::Subject(user.clone()));
        }
        if !are_serving_usages(usages) {
            return Err(Objection::Usages);
        }
        if content.names.is_empty() {
            return Err(Objection::NoNames);
        }

        let Some(own) = nodes.iter().find(|node| node.name == name) else {
            return Err(Objection::NoNode(name.to_owned()));
        };
        for requested in &content.names {
            match requested {
                SubjectAltName::Dns(host) => self.check_host_name(host, &own.name)?,
                SubjectAltName::Ip(address) => self.check_address(*address)?,
            }
            check_owner(requested, own, &nodes)?;
        }
        Ok(())
    }

    fn check_host_name(&self, requested: &str, node: &str) -> Result<(), Objection> {
        // DHCP and OpenStack give names with a trailing dot, and vSphere names with underscores.
        let host = requested.trim_suffix('.');
        let has_valid_labels = host.replace('_', "x").split('.').all(is_dns_label);
        if !has_valid_labels || host.parse::<IpAddr>().is_ok() {
            return Err(Objection::InvalidName(host.to_owned()));
        }

        let name = SubjectAltName::Dns(requested.to_owned());
        if self.is_control_plane(host) {
            return Err(Objection::ControlPlane(name));
        }
        if self.is_inside_cluster(host) {
            return Err(Objection::InsideCluster(name));
        }

        if !self.has_allowed_suffix(host, node) {
            return Err(Objection::NotAllowed(name, "allowedDNSSuffixes"));
        }
        Ok(())
    }

    /// Returns whether `allowedDNSSuffixes` permits `host`. An empty list permits every name, and a
    /// node may always have the first label of its own name.
    fn has_allowed_suffix(&self, host: &str, node: &str) -> bool {
        let suffixes = &self.settings.allowed_dns_suffixes;
        let is_short_name = node.split('.').next() == Some(host);
        suffixes.is_empty() || is_short_name || suffixes.iter().any(|suffix| is_within(host, suffix))
    }

    /// Returns whether a name of the control plane covers `host`: directly, as a wildcard, or as its
    /// Service in any domain.
    fn is_control_plane(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map_or_default(|(_, parent)| format!("*.{parent}"));
        let mut spellings = vec![host, wildcard.as_str()];
        spellings.extend(service_of(host));

        let mut reserved = self.reserved.iter().map(String::as_str).chain(BUILT_IN_NAMES);
        reserved.any(|name| spellings.iter().any(|spelling| name.eq_ignore_ascii_case(spelling)))
    }

    /// Returns whether `host` can be the name of a Service or a Pod.
    fn is_inside_cluster(&self, host: &str) -> bool {
        let domain = &self.network.dns_domain;
        let zones = ["svc".to_owned(), format!("svc.{domain}"), format!("pod.{domain}")];
        if zones.iter().any(|zone| is_within(host, zone)) {
            return true;
        }

        // A domain of nodes can also have the label `svc`, but the operator must list it.
        let mut suffixes = self.settings.allowed_dns_suffixes.iter();
        let is_listed =
            suffixes.any(|suffix| is_within(host, suffix) && suffix.split('.').any(|label| label == "svc"));
        service_of(host).is_some() && !is_listed
    }

    fn check_address(&self, address: IpAddr) -> Result<(), Objection> {
        let name = SubjectAltName::Ip(address);
        if address.is_loopback() || address.is_unspecified() || address.is_multicast() {
            return Err(Objection::NotAHost(address));
        }

        if self.reserved.iter().any(|reserved| is_same(reserved, &name)) {
            return Err(Objection::ControlPlane(name));
        }
        if self.network.service_subnets.iter().any(|it| it.contains(&address)) {
            return Err(Objection::InsideCluster(name));
        }

        let allowed = &self.settings.allowed_cidrs;
        let is_allowed = allowed.is_empty() || allowed.iter().any(|subnet| subnet.contains(&address));
        if !is_allowed {
            return Err(Objection::NotAllowed(name, "allowedCIDRs"));
        }
        Ok(())
    }
}

fn are_serving_usages(usages: &[String]) -> bool {
    let has_required = REQUIRED_USAGES.iter().all(|required| usages.iter().any(|usage| usage == required));
    let has_others =
        usages.iter().any(|usage| !REQUIRED_USAGES.contains(&usage.as_str()) && usage != OPTIONAL_USAGE);
    has_required && !has_others
}

/// Checks that the Node `own` lists the requested name, and that no other ready Node has it.
fn check_owner(requested: &SubjectAltName, own: &Node, nodes: &[&Node]) -> Result<(), Objection> {
    // The address of a node that is down may have been given to its replacement.
    let mut others = nodes.iter().filter(|node| node.ready && node.name != own.name);
    if let Some(other) = others.find(|node| lists(node, requested) || is_same(&node.name, requested)) {
        return Err(Objection::OtherNode(requested.clone(), other.name.clone()));
    }

    if !lists(own, requested) {
        return Err(Objection::NotInStatus(requested.clone(), own.name.clone()));
    }
    Ok(())
}

fn lists(node: &Node, name: &SubjectAltName) -> bool {
    node.addresses.iter().any(|listed| is_same(listed, name))
}

/// Returns `SERVICE.NAMESPACE` if `host` starts with `SERVICE.NAMESPACE.svc.`. That counts in any
/// domain, because the management cluster's is unknown.
fn service_of(host: &str) -> Option<&str> {
    let (service, _domain) = host.split_once(".svc.")?;
    service.contains('.').then_some(service)
}

/// Returns the same text for all spellings of a host name or IP address.
pub(super) fn normalized(text: &str) -> String {
    match text.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().to_string(),
        Err(_) => text.trim_end_matches('.').to_ascii_lowercase(),
    }
}

fn is_same(text: &str, name: &SubjectAltName) -> bool {
    match name {
        SubjectAltName::Dns(host) => {
            text.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'))
        }
        SubjectAltName::Ip(address) => text.parse::<IpAddr>().is_ok_and(|it| it.to_canonical() == *address),
    }
}

fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests;
