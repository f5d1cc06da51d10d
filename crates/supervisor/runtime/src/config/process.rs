//! The sections that identify a process and locate its peers and state. No I/O.
#![expect(missing_docs, reason = "process.yaml describes each key")]

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use base_names::ports;
use pki_certificates::SubjectAltName;
use serde::Deserialize;

use crate::config::scalars::{HostPort, Period, Text};

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Instance {
    pub name: Option<String>,
    pub addresses: Vec<IpAddr>,
    #[serde(rename = "podUID")]
    pub pod_uid: Option<String>,
    pub ports: Ports,
    pub runtime_directory: PathBuf,
    pub data_directory: PathBuf,
    pub hosts_file: Option<PathBuf>,
    pub termination_message_path: PathBuf,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Ports {
    pub health: u16,
    pub secure: Option<u16>,
    #[serde(rename = "etcdHTTP")]
    pub etcd_http: u16,
    pub wake: u16,
    pub node_proxy: Option<u16>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Credentials {
    pub token_file: PathBuf,
    pub files: BTreeMap<String, PathBuf>,
    pub ca_overlap: Period,
}

/// The addresses of one component. Its replicas are either behind `service` or listed in `replicas`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Peer {
    /// The URL of any ready replica, such as a Service or load balancer.
    pub url: Option<String>,
    /// The DNS name of a headless Service of all replicas, ready or not. They use the standard ports.
    pub service: Option<Text<SubjectAltName>>,
    /// Like `service`, but with the ready replicas only. Only for kube-apiserver.
    pub ready_service: Option<Text<SubjectAltName>>,
    /// The StatefulSet whose Pods are the members. Only for etcd.
    pub stateful_set: Option<String>,
    /// Whether `service` is meant to have only one replica.
    pub single: bool,
    /// Whether the replicas sleep, for a process without `hibernation.after`. Only for kube-apiserver.
    pub hibernates: bool,
    /// All replicas, including the instance that reads this.
    pub replicas: Vec<Replica>,
}

/// One listed replica.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Replica {
    /// The instance name.
    pub name: String,
    /// The address of the supervisor's health endpoints.
    pub health: Option<HostPort>,
    /// The client URL of an etcd member or API server.
    pub url: Option<String>,
    /// The peer URL of an etcd member.
    #[serde(rename = "peerURL")]
    pub peer_url: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct State {
    pub trust: Option<Location>,
    pub cluster_record: Option<Location>,
    pub version_record: Option<Location>,
    pub settings_record: Option<Location>,
    pub backup_check: Option<Location>,
    pub restart_lock: Option<Location>,
    pub authority: AuthorityState,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AuthorityState {
    pub directory: Option<PathBuf>,
    pub callers_directory: Option<PathBuf>,
    pub desired_keys_file: Option<PathBuf>,
    pub kubeconfig: Option<PathBuf>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Management {
    pub release: Option<String>,
    pub url: Option<String>,
    pub credentials_directory: PathBuf,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Advertise {
    pub endpoints: Endpoints,
    pub join: AdvertisedAddress,
    pub konnectivity: AdvertisedAddress,
    pub api_server_proxy: Option<ProxyAddresses>,
    pub routes: Vec<HostPort>,
    pub reserved_names: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ProxyAddresses {
    pub address: HostPort,
    pub node_address: IpAddr,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Endpoints {
    pub addresses: Vec<IpAddr>,
    pub names: Vec<String>,
    pub service: Option<String>,
    pub port: u16,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AdvertisedAddress {
    pub address: Option<HostPort>,
    pub service: Option<String>,
}

/// The place of state that several instances share.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Location {
    /// A file or directory.
    Path(PathBuf),
    /// The name of a ConfigMap or Lease in the management cluster.
    Object(String),
}

impl Location {
    pub fn path(&self) -> Option<PathBuf> {
        if let Self::Path(path) = self { Some(path.clone()) } else { None }
    }

    pub fn object(&self) -> Option<String> {
        if let Self::Object(name) = self { Some(name.clone()) } else { None }
    }
}

impl Peer {
    /// Returns `service` with a port.
    pub fn service_at(&self, port: u16) -> Option<HostPort> {
        self.service.clone().map(|Text(host)| HostPort { host, port })
    }

    /// Returns names that together resolve to the health endpoints of all replicas.
    pub fn supervisors(&self) -> Vec<HostPort> {
        self.replicas
            .iter()
            .filter_map(|it| it.health.clone())
            .chain(self.service_at(ports::HEALTH))
            .collect()
    }

    /// Returns the client URLs of the listed replicas, or else `url`.
    pub fn urls(&self) -> Vec<String> {
        let listed: Vec<_> = self.replicas.iter().filter_map(|it| it.url.clone()).collect();
        if listed.is_empty() { self.url.iter().cloned().collect() } else { listed }
    }

    /// Returns whether the component is known to have only one replica.
    pub fn is_single(&self) -> bool {
        self.single || self.replicas.len() == 1
    }
}

impl Replica {
    /// Returns the base URL of the health endpoints.
    pub fn health_url(&self) -> Option<String> {
        self.health.as_ref().map(|address| format!("http://{address}"))
    }
}
