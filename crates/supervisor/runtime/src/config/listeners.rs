//! Keeps the listeners that a user adds off the ports that Pilothouse uses. No I/O.
//!
//! The flags of all other listeners are reserved. The chart has the same table in
//! `templates/validation/_ports.tpl`.

use base_names::{Component, ports};
use supervisor_flags::flag_value;

use crate::config::error::{ConfigError, ensure};
use crate::config::scalars::HostPort;
use crate::config::typed::Config;

const ETCD_METRICS_VARIABLE: &str = "ETCD_LISTEN_METRICS_URLS";

impl Config {
    /// Rejects an environment variable of etcd that takes a port that Pilothouse uses.
    pub fn validate_etcd_environment(
        &self,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), ConfigError> {
        for (name, urls) in variables {
            if name == ETCD_METRICS_VARIABLE {
                self.check_ports(Component::Etcd, "extraEnv", &name, &urls)?;
            }
        }
        Ok(())
    }

    /// Rejects an extra argument that takes a port that Pilothouse uses.
    pub(super) fn validate_listeners(
        &self,
        component: Component,
        arguments: &[String],
    ) -> Result<(), ConfigError> {
        let flag = match component {
            Component::Etcd => "listen-metrics-urls",
            Component::Konnectivity => "admin-port",
            Component::CloudControllerManager => "webhook-secure-port",
            _ => return Ok(()),
        };
        let Some(listeners) = flag_value(arguments, flag) else { return Ok(()) };
        self.check_ports(component, "extraArgs", &format!("--{flag}"), &listeners)
    }

    /// Rejects `listeners` if they take a port that Pilothouse uses. They are a port, or a comma-separated
    /// list of URLs. The error names `key` in the component's section, and the flag or variable `name`.
    fn check_ports(
        &self,
        component: Component,
        key: &str,
        name: &str,
        listeners: &str,
    ) -> Result<(), ConfigError> {
        let used = self.used_ports(component);
        for port in listeners.split(',').filter_map(port_of) {
            ensure(
                !used.contains(&port),
                format_args!("{}.{key}", component.descriptor().values_key),
                format_args!("{name} cannot take port {port}, which Pilothouse uses; choose another port"),
            )?;
        }
        Ok(())
    }

    fn used_ports(&self, component: Component) -> Vec<u16> {
        let own = &self.instance.ports;
        let mut used = match component {
            Component::Etcd => vec![ports::ETCD_CLIENT, ports::ETCD_PEER, own.etcd_http],
            Component::Konnectivity => {
                vec![ports::KONNECTIVITY_HTTP, ports::KONNECTIVITY_TUNNEL, ports::KONNECTIVITY_AGENT]
            }
            Component::CloudControllerManager => vec![own.secure.unwrap_or(ports::CLOUD_CONTROLLER_MANAGER)],
            _ => Vec::new(),
        };
        used.push(own.health);

        // Listed replicas have their own ports, and can share this machine.
        for replica in self.peers.values().flat_map(|peer| &peer.replicas) {
            let urls = [&replica.url, &replica.peer_url].into_iter().flatten();
            let addresses =
                urls.filter_map(|url| HostPort::from_https_url(url)).chain(replica.health.clone());
            used.extend(addresses.map(|address| address.port));
        }
        used
    }
}

/// Returns the port of a URL, or parses a bare port.
fn port_of(listener: &str) -> Option<u16> {
    listener.rsplit(':').next()?.trim().parse().ok()
}
