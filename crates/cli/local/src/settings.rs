//! Merges the flags of `up` with the stored settings and the defaults, and validates them. No I/O.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use base_names::Component;
use ipnet::IpNet;
use pki_certificates::SubjectAltName;
use serde::{Deserialize, Serialize};

use crate::api_settings::{ApiSettings, RequestedApi};
use crate::backup_settings::{BackupSettings, RequestedBackup};

/// The value of a stored flag. The word `none` parses to `None` and clears the stored value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrNone<T>(pub Option<T>);

impl<T: FromStr> FromStr for OrNone<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        if text == "none" { Ok(Self(None)) } else { text.parse().map(|value| Self(Some(value))) }
    }
}

/// The stored flags of `pilothouse up` as given. An absent flag keeps its stored or default value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Requested {
    /// The number of etcd members.
    pub etcd_members: Option<u32>,
    /// The number of API servers.
    pub api_servers: Option<u32>,
    /// The number of controller managers.
    pub controller_managers: Option<u32>,
    /// The number of schedulers.
    pub schedulers: Option<u32>,
    /// The port of the API server proxy.
    pub port: Option<u16>,
    /// The address for clients on other machines.
    pub advertise_address: Option<OrNone<IpAddr>>,
    /// The Service ranges, one for each IP family.
    pub service_subnets: Vec<IpNet>,
    /// The Pod ranges, one for each IP family.
    pub pod_subnets: Vec<OrNone<IpNet>>,
    /// Extra DNS names or IP addresses for the API server certificates.
    pub certificate_names: Vec<OrNone<String>>,
    /// The settings for nodes and add-ons, as validated JSON.
    pub node_settings: Option<OrNone<String>>,
    /// The directory of the upstream binaries.
    pub components: Option<PathBuf>,
    /// The path of a cloud controller manager binary.
    pub cloud_controller_manager: Option<OrNone<PathBuf>>,
    /// Authentication and encryption.
    pub api: RequestedApi,
    /// The backup.
    pub backup: RequestedBackup,
    /// The time without clients after which the control plane sleeps, in whole seconds.
    pub hibernate_after: Option<OrNone<Duration>>,
    /// The command that removes this control plane, for error messages.
    pub purge_command: String,
}

/// The validated settings of a control plane, as stored in its manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// The number of etcd members: 1, 3 or 5. Immutable.
    pub etcd_members: u32,
    /// The number of API servers.
    pub api_servers: u32,
    /// The number of controller managers.
    pub controller_managers: u32,
    /// The number of schedulers.
    pub schedulers: u32,
    /// The port of the API server proxy.
    pub port: u16,
    /// The address for clients on other machines, also published as the `kubernetes` endpoint.
    pub advertise_address: Option<IpAddr>,
    /// The Service ranges. Immutable, because existing Services keep their addresses.
    pub service_subnets: Vec<IpNet>,
    /// The Pod ranges. If empty, nodes are not allocated Pod CIDRs.
    pub pod_subnets: Vec<IpNet>,
    /// Extra DNS names or IP addresses for the API server certificates.
    pub certificate_names: Vec<String>,
    /// The settings for nodes and add-ons, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_settings: Option<String>,
    /// The absolute path of the directory of the upstream binaries.
    pub components: PathBuf,
    /// The path of a cloud controller manager binary.
    pub cloud_controller_manager: Option<PathBuf>,
    /// Whether etcd was set to start from a backup or a snapshot. It then never starts empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
    /// Describes the state of the backup from which the control plane was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
    /// Whether the data came from another cluster's snapshot, which has add-ons of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imported: bool,
    /// The settings of the imported cluster that may change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted_changes: Vec<String>,
    /// Authentication and encryption.
    #[serde(default)]
    pub api: ApiSettings,
    /// The backup, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSettings>,
    /// The seconds without clients after which the control plane sleeps, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hibernate_after_seconds: Option<u64>,
}

/// A flag has an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The number of etcd members is even or too large.
    #[error("--etcd {0}: unsupported number of members; use 1, 3 or 5")]
    EtcdMembers(u32),
    /// A replica count is out of range.
    #[error("{flag} {given}: use a number from 1 to {max}")]
    Count {
        /// The flag.
        flag: &'static str,
        /// The given count.
        given: u32,
        /// The largest valid count.
        max: u32,
    },
    /// Other machines cannot reach the address.
    #[error(
        "--advertise-address {0}: use an address that other machines can reach, or `none` to serve only 127.0.0.1"
    )]
    AdvertiseAddress(IpAddr),
    /// A Service range contains a Pod range.
    #[error(
        "--service-subnet {service} contains --pod-subnet {pod}, so no node would get a Pod CIDR; use ranges with no address in common"
    )]
    Overlap {
        /// The Service range.
        service: IpNet,
        /// The Pod range.
        pod: IpNet,
    },
    /// An IP family has more than one range.
    #[error("{flag} accepts at most one IPv4 range and one IPv6 range")]
    Families {
        /// The flag.
        flag: &'static str,
    },
    /// Kubernetes would reject the range.
    #[error("{flag} {given}: {reason}")]
    Subnet {
        /// The flag.
        flag: &'static str,
        /// The given range.
        given: IpNet,
        /// The problem and its remedy.
        reason: String,
    },
    /// The value is neither a DNS name nor an IP address.
    #[error(
        "--certificate-name {0:?}: use an IP address or a DNS name without wildcards, such as api.example.org"
    )]
    CertificateName(String),
    /// The backup flags are incomplete, or the store cannot be used.
    #[error("{0}")]
    Backup(String),
    /// A KMS setting is given without a plugin.
    #[error("--kms-name and --kms-decrypt-only need a KMS plugin; set --kms-socket")]
    NoKmsSocket,
    /// An extra argument or environment variable would not be applied as given.
    #[error("{component}: {}", error.explain(supervisor_flags::Interface::Up))]
    Extra {
        /// The component that it is for.
        component: Component,
        /// The problem.
        error: Box<supervisor_flags::ArgumentError>,
    },
    /// An extra argument is for a component that this control plane does not have.
    #[error("{0} does not run in this control plane; remove the extra argument {1}")]
    NotRunning(Component, String),
    /// The Kubernetes version is newer than the tested ones.
    #[error(
        "Pilothouse has not been tested with Kubernetes {0}; use an older version, or set --allow-untested-kubernetes"
    )]
    Untested(supervisor_flags::KubernetesVersion),
    /// No directory of upstream binaries is given or stored.
    #[error("no upstream binaries are selected; set --kubernetes or --components")]
    NoComponents,
    /// The new Pod ranges do not contain the stored ones.
    #[error(
        "--pod-subnet {given}: the new ranges must contain {recorded}, in the same order, because nodes may \
         already use them; if no node does, run once with `--pod-subnet none` first"
    )]
    PodSubnets {
        /// The given ranges.
        given: String,
        /// The stored ranges.
        recorded: String,
    },
    /// The setting cannot change after the control plane is created.
    #[error(
        "{flag} {given}: this control plane was created with {recorded}, which cannot be changed; \
         omit the flag, use another --name, or delete the control plane and its data with `{purge_command}`"
    )]
    Immutable {
        /// The flag.
        flag: &'static str,
        /// The given value.
        given: String,
        /// The stored value.
        recorded: String,
        /// The command that removes the control plane.
        purge_command: String,
    },
}

impl Requested {
    /// Fills absent flags from the stored settings or the defaults, and validates the result.
    pub fn resolve(self, recorded: Option<&Settings>) -> Result<Settings, SettingsError> {
        if let Some(recorded) = recorded {
            self.reject_changes(recorded)?;
        }
        let pick = |requested: Option<u32>, of: fn(&Settings) -> u32, default| {
            requested.or(recorded.map(of)).unwrap_or(default)
        };
        let needs_kms = self.api.kms_name.is_some() || self.api.kms_decrypt_only == Some(true);
        let settings = Settings {
            backup: self.backup.resolve(recorded.and_then(|known| known.backup.as_ref()))?,
            hibernate_after_seconds: one_or(
                self.hibernate_after.map(|given| OrNone(given.0.map(|after| after.as_secs()))),
                recorded.and_then(|known| known.hibernate_after_seconds),
            ),
            restored: recorded.is_some_and(|known| known.restored),
            restored_from: recorded.and_then(|known| known.restored_from.clone()),
            imported: recorded.is_some_and(|known| known.imported),
            accepted_changes: recorded.map(|known| known.accepted_changes.clone()).unwrap_or_default(),
            api: self.api.resolve(recorded.map(|it| it.api.clone()).unwrap_or_default()),
            etcd_members: pick(self.etcd_members, |known| known.etcd_members, 3),
            api_servers: pick(self.api_servers, |known| known.api_servers, 2),
            controller_managers: pick(self.controller_managers, |known| known.controller_managers, 2),
            schedulers: pick(self.schedulers, |known| known.schedulers, 2),
            port: self.port.or(recorded.map(|known| known.port)).unwrap_or(base_names::ports::KUBE_APISERVER),
            advertise_address: one_or(self.advertise_address, recorded.and_then(|it| it.advertise_address)),
            service_subnets: match recorded {
                Some(known) => known.service_subnets.clone(),
                None if self.service_subnets.is_empty() => vec![DEFAULT_SERVICE_SUBNET],
                None => self.service_subnets,
            },
            pod_subnets: all_or(self.pod_subnets, recorded.map(|it| &it.pod_subnets)),
            certificate_names: all_or(self.certificate_names, recorded.map(|it| &it.certificate_names)),
            node_settings: one_or(self.node_settings, recorded.and_then(|it| it.node_settings.clone())),
            components: self
                .components
                .or_else(|| recorded.map(|known| known.components.clone()))
                .ok_or(SettingsError::NoComponents)?,
            cloud_controller_manager: one_or(
                self.cloud_controller_manager,
                recorded.and_then(|it| it.cloud_controller_manager.clone()),
            ),
        };
        if needs_kms && settings.api.kms_name().is_none() {
            return Err(SettingsError::NoKmsSocket);
        }
        settings.check()?;
        Ok(settings)
    }

    fn reject_changes(&self, recorded: &Settings) -> Result<(), SettingsError> {
        let immutable = |flag, given, recorded| {
            Err(SettingsError::Immutable { flag, given, recorded, purge_command: self.purge_command.clone() })
        };
        if let Some(given) = self.etcd_members.filter(|given| *given != recorded.etcd_members) {
            return immutable("--etcd", given.to_string(), recorded.etcd_members.to_string());
        }
        if !self.service_subnets.is_empty() && self.service_subnets != recorded.service_subnets {
            return immutable(
                "--service-subnet",
                listed(&self.service_subnets),
                listed(&recorded.service_subnets),
            );
        }
        let pod_subnets: Vec<IpNet> = self.pod_subnets.iter().filter_map(|given| given.0).collect();
        if !pod_subnets.is_empty() && !contains_all(&pod_subnets, &recorded.pod_subnets) {
            return Err(SettingsError::PodSubnets {
                given: listed(&pod_subnets),
                recorded: listed(&recorded.pod_subnets),
            });
        }
        Ok(())
    }
}

impl Settings {
    /// The number of cloud controller managers: a leader and a standby, or none.
    #[must_use]
    pub fn cloud_controller_managers(&self) -> u32 {
        if self.cloud_controller_manager.is_some() { 2 } else { 0 }
    }

    fn check(&self) -> Result<(), SettingsError> {
        if ![1, 3, 5].contains(&self.etcd_members) {
            return Err(SettingsError::EtcdMembers(self.etcd_members));
        }
        for (flag, given, component) in [
            ("--api-servers", self.api_servers, Component::KubeApiserver),
            ("--controller-managers", self.controller_managers, Component::KubeControllerManager),
            ("--schedulers", self.schedulers, Component::KubeScheduler),
        ] {
            let max = max_replicas(component);
            if !(1..=max).contains(&given) {
                return Err(SettingsError::Count { flag, given, max });
            }
        }
        if let Some(address) = self.advertise_address
            && (address.is_loopback() || address.is_unspecified() || address.is_multicast())
        {
            return Err(SettingsError::AdvertiseAddress(address));
        }
        self.check_subnets()?;
        // The certificate authority applies the same rule and would exit at every start.
        match self.certificate_names.iter().find(|name| SubjectAltName::parse_with_wildcard(name).is_err()) {
            Some(name) => Err(SettingsError::CertificateName(name.clone())),
            None => Ok(()),
        }
    }

    fn check_subnets(&self) -> Result<(), SettingsError> {
        for (flag, subnets) in
            [("--service-subnet", &self.service_subnets), ("--pod-subnet", &self.pod_subnets)]
        {
            if let [first, others @ ..] = subnets.as_slice()
                && (others.len() > 1 || others.iter().any(|other| is_v4(other) == is_v4(first)))
            {
                return Err(SettingsError::Families { flag });
            }
            for subnet in subnets {
                check_subnet(flag, subnet)?;
            }
        }
        for service in &self.service_subnets {
            // The limits of kube-apiserver's `ServiceIPRange` and `NewIPAllocator`.
            let shortest = if is_v4(service) { 2 } else { 64 };
            if service.prefix_len() < shortest {
                let reason =
                    format!("the range is too large for kube-apiserver; use /{shortest} or a longer prefix");
                return Err(SettingsError::Subnet { flag: "--service-subnet", given: *service, reason });
            }
            if subnet_bits(service) < 3 && self.service_subnets.first() == Some(service) {
                let reason = "the range has too few addresses; use a shorter prefix".to_owned();
                return Err(SettingsError::Subnet { flag: "--service-subnet", given: *service, reason });
            }
            for pod in &self.pod_subnets {
                // kube-controller-manager skips a Service range inside the Pod range.
                if service.contains(pod) {
                    return Err(SettingsError::Overlap { service: *service, pod: *pod });
                }
            }
            if let Some(address) = self.advertise_address
                && service.contains(&address)
            {
                let reason = format!("the range contains --advertise-address {address}; use another range");
                return Err(SettingsError::Subnet { flag: "--service-subnet", given: *service, reason });
            }
        }
        Ok(())
    }
}

/// Returns the largest number of replicas of a component. The port block reserves ports for them all.
pub(crate) fn max_replicas(component: Component) -> u32 {
    match component {
        Component::Etcd => 5,
        Component::KubeApiserver => 8,
        _ if component.has_child() => 4,
        _ => 1,
    }
}

/// Starts at the same address as kubeadm's default.
const DEFAULT_SERVICE_SUBNET: IpNet =
    IpNet::V4(ipnet::Ipv4Net::new_assert(std::net::Ipv4Addr::new(10, 96, 0, 0), 16));

fn check_subnet(flag: &'static str, subnet: &IpNet) -> Result<(), SettingsError> {
    if subnet.addr() != subnet.network() {
        let reason = format!("the range has host bits set; use {}", subnet.trunc());
        return Err(SettingsError::Subnet { flag, given: *subnet, reason });
    }
    if subnet.network().is_loopback() || subnet.network().is_multicast() {
        let reason = "loopback and multicast ranges are not allowed; use a private range".to_owned();
        return Err(SettingsError::Subnet { flag, given: *subnet, reason });
    }
    Ok(())
}

/// Returns the given value if the flag is present, and the stored value otherwise.
pub(crate) fn one_or<T>(requested: Option<OrNone<T>>, recorded: Option<T>) -> Option<T> {
    requested.map_or(recorded, |given| given.0)
}

/// Like [`one_or`], for a flag that can be repeated.
pub(crate) fn all_or<T: Clone>(requested: Vec<OrNone<T>>, recorded: Option<&Vec<T>>) -> Vec<T> {
    if requested.is_empty() {
        recorded.cloned().unwrap_or_default()
    } else {
        requested.into_iter().filter_map(|given| given.0).collect()
    }
}

/// Returns whether each stored range lies within the new range at the same position.
/// kube-controller-manager exits at startup if a node's range lies outside the cluster's.
fn contains_all(new: &[IpNet], recorded: &[IpNet]) -> bool {
    recorded.iter().enumerate().all(|(place, known)| new.get(place).is_some_and(|new| new.contains(known)))
}

fn listed(subnets: &[IpNet]) -> String {
    subnets.iter().map(IpNet::to_string).collect::<Vec<_>>().join(",")
}

fn is_v4(subnet: &IpNet) -> bool {
    matches!(subnet, IpNet::V4(_))
}

fn subnet_bits(subnet: &IpNet) -> u8 {
    subnet.max_prefix_len() - subnet.prefix_len()
}

#[cfg(test)]
mod tests;
