//! What a state directory stores about its control plane. No I/O.

use std::path::PathBuf;

use pki_certificates::SubjectAltName;
use serde::{Deserialize, Serialize};
use supervisor_runtime::config::{Config, ConfigError, Document, HostPort};

use crate::local::cluster_name::ClusterName;
use crate::local::ports::PortBlock;
use crate::local::values::Values;

/// The version of the state directory layout that this code supports.
pub(crate) const FORMAT_VERSION: u32 = 2;

/// The content of `pilothouse.json`, which identifies a state directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// The `FORMAT_VERSION` with which the directory was created.
    pub format_version: u32,
    /// The name of the control plane.
    pub name: ClusterName,
    /// The ports of the instances.
    pub port_block: PortBlock,
    /// The settings from the last `up`.
    pub settings: Settings,
    /// Describes the state of the backup from which the control plane was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
}

/// The values and binaries of a control plane.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub(crate) values: Values,
    /// The absolute path of the directory of the upstream binaries.
    pub components: PathBuf,
}

impl Manifest {
    /// Returns the manifest of a new control plane. Fails for an unknown key or a wrong type.
    pub fn new(
        name: ClusterName,
        port_block: PortBlock,
        components: PathBuf,
        values: Document,
    ) -> Result<Self, ConfigError> {
        let settings = Settings { values: values.try_into()?, components };
        Ok(Self { format_version: FORMAT_VERSION, name, port_block, settings, restored_from: None })
    }
}

impl Settings {
    /// Returns the values, completed with the defaults.
    pub fn config(&self) -> &Config {
        &self.values.config
    }

    /// Returns the preferred address for clients on other machines, if there is one.
    pub(crate) fn advertised(&self) -> Option<HostPort> {
        self.addresses().next()
    }

    /// Returns the API servers' names and addresses in addition to the standard ones.
    pub(crate) fn certificate_names(&self) -> Vec<SubjectAltName> {
        let given = self.config().api_server.cert_sans.iter().map(|it| it.0.clone());
        self.addresses().map(|it| it.host).chain(given).collect()
    }

    /// Returns the port of the API server proxy.
    pub(crate) fn port(&self) -> u16 {
        self.config().api_server.service.port
    }

    /// Returns all addresses for clients on other machines: first the external ones, then those on
    /// which `up` itself listens.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = HostPort> {
        let port = self.port();
        let advertised = self.config().advertise.endpoints.addresses.iter();
        let own = advertised.map(move |ip| HostPort { host: SubjectAltName::Ip(*ip), port });
        self.values.external_addresses.iter().cloned().chain(own)
    }
}

#[cfg(test)]
impl Manifest {
    /// Returns the manifest of a control plane named `local` with the default values.
    pub(crate) fn example() -> Self {
        Self::with_values("{}")
    }

    pub(crate) fn with_values(yaml: &str) -> Self {
        let block = PortBlock::candidates("local").next().unwrap();
        let values = Document::parse(yaml, "test").unwrap();
        Self::new("local".parse().unwrap(), block, "/components".into(), values).unwrap()
    }
}
