//! Builds the command line of each supervisor and service. No I/O.
//!
//! Every setting that differs between Pods and a local control plane is passed explicitly.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;

use base_names::Component;

use crate::plan::{
    APISERVER_SHUTDOWN_TIMEOUT, CONTROLLER_SHUTDOWN_TIMEOUT, ETCD_MAX_SHUTDOWN_DELAY, ETCD_SHUTDOWN_TIMEOUT,
    LOOPBACK, PlanInputs, count, proxy_url,
};
use crate::ports::PortUse;

/// Returns the arguments of an instance, without the program name.
pub(crate) fn arguments(inputs: &PlanInputs<'_>, component: Component, ordinal: u32) -> Vec<String> {
    let mut line = Line::new(inputs, component, ordinal);
    match component {
        Component::CertificateAuthority => certificate_authority(&mut line),
        Component::Etcd => etcd(&mut line),
        Component::KubeApiserver => kube_apiserver(&mut line),
        Component::KubeControllerManager => kube_controller_manager(&mut line),
        Component::KubeScheduler | Component::CloudControllerManager => leader_elected(&mut line),
        Component::ClusterBootstrap => cluster_bootstrap(&mut line),
        Component::EtcdBackup => etcd_backup(&mut line),
        // Pilothouse does not run nodes, and API servers on one machine reach them without a tunnel.
        Component::Node | Component::Konnectivity => {}
    }
    line.arguments.extend(inputs.settings.api.arguments(component));
    hibernation(&mut line);
    line.overrides();
    line.child();
    line.arguments
}

/// Seconds for which a stopping API server still serves. The proxy removes it within 0.5 seconds.
const SHUTDOWN_DELAY: u64 = 1;
/// Seconds that a stopping API server waits for open watches.
const WATCH_GRACE: u64 = 5;
/// The share of requests after which a client must reconnect, which rebalances the API servers.
const GOAWAY_CHANCE: &str = "0.001";

fn certificate_authority(line: &mut Line<'_>) {
    let paths = line.inputs.paths;
    let name = line.name.clone();
    line.flag("--instance-name", name);
    line.path("--state-directory", &paths.authority());
    line.path("--callers-directory", &paths.callers());
    line.path("--publish-directory", &paths.trust());
    line.flag("--listen-address", line.address(PortUse::Secure));
    line.flag("--health-address", line.address(PortUse::Health));
    let settings = line.inputs.settings;
    line.repeated("--service-subnet", &settings.service_subnets);
    line.repeated("--certificate-name", settings.advertise_address.as_slice());
    line.repeated("--certificate-name", &settings.certificate_names);
    line.repeated("--lifetime", &line.inputs.options.lifetimes);
    line.path("--desired-keys-file", &paths.desired_keys());
    line.path("--kubeconfig", &paths.kubeconfig());
    if let Some(backup) = &settings.backup {
        line.repeated("--backup-recipient", &backup.recipients);
    }
    line.path("--version-record", &paths.version_record());
    for component in Component::ALL.into_iter().filter(|known| *known != Component::CertificateAuthority) {
        for ordinal in 0..count(settings, component) {
            let health = address(line.inputs, component, ordinal, PortUse::Health);
            line.flag("--planned-instance", format!("{}=http://{health}", component.instance(ordinal)));
        }
    }
    let overlap = &line.inputs.options.service_account_key_overlap;
    if !overlap.is_empty() {
        line.flag("--service-account-key-overlap", overlap);
    }
    let overlap = &line.inputs.options.certificate_authority_overlap;
    if !overlap.is_empty() {
        line.flag("--certificate-authority-overlap", overlap);
    }
    if !settings.delays_ca_rotation() {
        line.flag("--wait-for-nodes", false);
    }
    line.logs();
}

fn etcd(line: &mut Line<'_>) {
    line.common();
    let inputs = line.inputs;
    line.path("--data-directory", &inputs.paths.data(&line.name));
    line.path("--cluster-record", &inputs.paths.cluster_record());
    for ordinal in 0..inputs.settings.etcd_members {
        let name = Component::Etcd.instance(ordinal);
        let peer = address(inputs, Component::Etcd, ordinal, PortUse::EtcdPeer);
        let client = address(inputs, Component::Etcd, ordinal, PortUse::Secure);
        line.flag("--member", format!("{name}=https://{peer},https://{client}"));
        if name != line.name {
            let health = address(inputs, Component::Etcd, ordinal, PortUse::Health);
            line.flag("--peer-health", format!("{name}=http://{health}"));
        }
    }
    line.flag("--listen-address", LOOPBACK);
    line.flag("--http-port", line.address(PortUse::EtcdHttp).port());
    if inputs.settings.restored {
        line.arguments.push("--await-restore".to_owned());
        line.repeated(
            "--restore-service-subnet",
            inputs.settings.service_subnets.get(..1).unwrap_or_default(),
        );
        line.repeated("--restore-kms-name", inputs.settings.api.kms_name().as_slice());
    }
    if inputs.settings.imported {
        line.flag("--import-values", crate::import::values(inputs.settings, inputs.options));
    }
    line.supervision(ETCD_SHUTDOWN_TIMEOUT);
    line.flag("--max-shutdown-delay", format!("{ETCD_MAX_SHUTDOWN_DELAY}s"));
}

fn kube_apiserver(line: &mut Line<'_>) {
    line.common();
    let inputs = line.inputs;
    line.etcd_endpoints();
    line.path("--version-record", &inputs.paths.version_record());
    line.serving_api_servers();
    line.serving();
    // This address is for other API servers. cluster-bootstrap publishes the one for clients.
    line.flag("--advertise-address", LOOPBACK);
    line.repeated("--service-subnet", &inputs.settings.service_subnets);
    line.flag("--shutdown-delay", format!("{SHUTDOWN_DELAY}s"));
    line.flag("--watch-grace-period", format!("{WATCH_GRACE}s"));
    if inputs.settings.api_servers > 1 {
        line.flag("--goaway-chance", GOAWAY_CHANCE);
    }
    line.supervision(APISERVER_SHUTDOWN_TIMEOUT);
}

fn kube_controller_manager(line: &mut Line<'_>) {
    leader_elected(line);
    let settings = line.inputs.settings;
    line.repeated("--pod-subnet", &settings.pod_subnets);
    line.repeated("--service-subnet", &settings.service_subnets);
    line.flag("--cluster-name", line.inputs.name);
}

fn leader_elected(line: &mut Line<'_>) {
    line.common();
    let inputs = line.inputs;
    line.api_server();
    line.serving_api_servers();
    for ordinal in 0..count(inputs.settings, Component::KubeApiserver) {
        let health = address(inputs, Component::KubeApiserver, ordinal, PortUse::Health);
        line.flag("--api-server-health-port", health.port());
    }
    line.serving();
    line.supervision(CONTROLLER_SHUTDOWN_TIMEOUT);
}

fn cluster_bootstrap(line: &mut Line<'_>) {
    line.common();
    let settings = line.inputs.settings;
    line.api_server();
    if let Some(address) = settings.advertise_address {
        line.flag("--endpoint-address", address);
        line.flag("--endpoint-port", settings.port);
        line.flag("--join-address", SocketAddr::new(address, settings.port));
    }
    line.flag("--cluster-name", line.inputs.name);
    line.repeated("--service-subnet", &settings.service_subnets);
    line.repeated("--pod-subnet", &settings.pod_subnets);
    line.repeated("--reserved-name", &settings.certificate_names);
    line.repeated("--node-settings", settings.effective_node_settings().as_slice());
    line.path("--version-record", &line.inputs.paths.version_record());
}

fn etcd_backup(line: &mut Line<'_>) {
    line.common();
    line.flag("--cluster-name", line.inputs.name);
    line.etcd_endpoints();
    let Some(backup) = &line.inputs.settings.backup else { return };
    line.flag("--store-url", &backup.url);
    for (flag, path) in
        [("--store-credentials-dir", &backup.credentials), ("--store-ca-file", &backup.ca_file)]
    {
        if let Some(path) = path {
            line.path(flag, path);
        }
    }
    if let Some(seconds) = backup.retention_seconds {
        line.flag("--retention", format!("{seconds}s"));
    }
}

fn hibernation(line: &mut Line<'_>) {
    let inputs = line.inputs;
    let Some(after) = inputs.settings.hibernate_after_seconds else { return };
    match line.component {
        Component::CertificateAuthority | Component::Etcd | Component::EtcdBackup => return,
        Component::KubeApiserver => {
            line.flag("--hibernate-after", format!("{after}s"));
            line.flag("--wake-port", inputs.block.wake_port(line.ordinal));
        }
        _ => {}
    }
    for ordinal in 0..inputs.settings.api_servers {
        line.flag("--hibernate-with", address(inputs, Component::KubeApiserver, ordinal, PortUse::Health));
    }
}

fn address(inputs: &PlanInputs<'_>, component: Component, ordinal: u32, port_use: PortUse) -> SocketAddr {
    SocketAddr::new(LOOPBACK, inputs.block.port(component, ordinal, port_use))
}

/// A command line under construction.
struct Line<'a> {
    inputs: &'a PlanInputs<'a>,
    component: Component,
    ordinal: u32,
    name: String,
    arguments: Vec<String>,
}

impl<'a> Line<'a> {
    fn new(inputs: &'a PlanInputs<'a>, component: Component, ordinal: u32) -> Self {
        let name = component.instance(ordinal);
        Self { inputs, component, ordinal, name, arguments: vec!["run".to_owned()] }
    }

    fn flag(&mut self, flag: &str, value: impl Display) {
        self.arguments.extend([flag.to_owned(), value.to_string()]);
    }

    fn path(&mut self, flag: &str, path: &Path) {
        self.flag(flag, path.display());
    }

    fn repeated(&mut self, flag: &str, values: &[impl Display]) {
        for value in values {
            self.flag(flag, value);
        }
    }

    fn address(&self, port_use: PortUse) -> SocketAddr {
        address(self.inputs, self.component, self.ordinal, port_use)
    }

    fn common(&mut self) {
        let paths = self.inputs.paths;
        let authority = address(self.inputs, Component::CertificateAuthority, 0, PortUse::Secure);
        let name = self.name.clone();
        self.flag("--instance-name", &name);
        self.flag("--health-address", self.address(PortUse::Health));
        self.path("--runtime-directory", &paths.runtime(&name));
        self.flag("--authority-url", format!("https://{authority}"));
        self.path("--caller-token-file", &paths.caller_token(&name));
        self.path("--trust-directory", &paths.trust());
        self.path("--restart-lock-directory", &paths.restart_locks());
        self.logs();
    }

    fn logs(&mut self) {
        for (flag, value) in [
            ("--log-format", &self.inputs.options.log_format),
            ("--log-level", &self.inputs.options.log_level),
        ] {
            if !value.is_empty() {
                self.flag(flag, value);
            }
        }
    }

    fn etcd_endpoints(&mut self) {
        for ordinal in 0..self.inputs.settings.etcd_members {
            let client = address(self.inputs, Component::Etcd, ordinal, PortUse::Secure);
            self.flag("--etcd-endpoint", format!("https://{client}"));
        }
    }

    fn serving(&mut self) {
        self.flag("--bind-address", LOOPBACK);
        self.flag("--secure-port", self.address(PortUse::Secure).port());
    }

    /// With hibernation, a component that used the clients' address would keep the API servers awake.
    fn api_server(&mut self) {
        let url = match self.inputs.settings.hibernate_after_seconds {
            Some(_) => format!("https://{LOOPBACK}:{}", self.inputs.block.internal_proxy_port()),
            None => proxy_url(self.inputs.settings),
        };
        self.flag("--api-server", url);
    }

    fn serving_api_servers(&mut self) {
        for ordinal in 0..count(self.inputs.settings, Component::KubeApiserver) {
            let server = address(self.inputs, Component::KubeApiserver, ordinal, PortUse::Secure);
            self.flag("--serving-api-server", format!("https://{server}"));
        }
    }

    fn supervision(&mut self, shutdown_timeout: u64) {
        self.flag("--shutdown-timeout", format!("{shutdown_timeout}s"));
        for ordinal in 0..count(self.inputs.settings, self.component) {
            if ordinal == self.ordinal {
                continue;
            }
            let health = address(self.inputs, self.component, ordinal, PortUse::Health);
            self.flag("--replica-health", format!("http://{health}"));
        }
        self.path("--termination-message-path", &self.inputs.paths.termination_message(&self.name));
    }

    /// Appends the user's arguments for the Pilothouse binary. They replace flags of the same name.
    fn overrides(&mut self) {
        let given = self.inputs.options.supervisor_arguments.iter().filter(|(it, _)| *it == self.component);
        let given: Vec<String> = given.map(|(_, argument)| argument.clone()).collect();
        let mut replaced = false;
        self.arguments.retain(|word| {
            // A word without dashes is the value of the flag before it.
            if word.starts_with("--") {
                replaced = given.iter().any(|it| it.split('=').next() == word.split('=').next());
            }
            !replaced
        });
        self.arguments.extend(given);
    }

    /// Appends `--`, the upstream binary and the user's extra arguments.
    fn child(&mut self) {
        if !self.component.has_child() {
            return;
        }
        let settings = self.inputs.settings;
        let program = match (self.component, &settings.cloud_controller_manager) {
            (Component::CloudControllerManager, Some(program)) => program.clone(),
            _ => settings.components.join(self.component.name()),
        };
        self.arguments.extend(["--".to_owned(), program.display().to_string()]);
        let extra =
            self.inputs.options.arguments.iter().filter(|(component, _)| *component == self.component);
        self.arguments.extend(extra.map(|(_, argument)| argument.clone()));
    }
}
