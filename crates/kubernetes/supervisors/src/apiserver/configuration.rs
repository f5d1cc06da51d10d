//! The settings, credentials and timeouts of an API server.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base_names::timings::REQUEST_TIMEOUT;
use base_names::{Component, ports};
use base_status::ReloadBehavior::{NeedsRestart, Reloads, ReloadsLate};
use pki_certificates::{Authority, Profile, RequiredKeys, SharedKeySet};
use supervisor_flags::{EncryptionSettings, KmsPlugin};
use supervisor_runtime::config::values::{ApiServer, KmsMode};
use supervisor_runtime::config::{Config, ConfigError, HostPort, Text, ensure, parse, required};
use supervisor_runtime::lifecycle::{CleanExits, Configuration};
use supervisor_runtime::probes::api_servers::ServingApiServers;
use supervisor_runtime::probes::preflight::local_address;
use supervisor_runtime::{Credentials, ReplicaService};

use crate::apiserver::egress::EgressSettings;
use crate::apiserver::etcd::members::EtcdMembers;
use crate::apiserver::keys::config_files::FileSettings;

/// A name in every API server's certificate, used between peers.
const PEER_SERVER_NAME: &str = "kubernetes.default.svc";
/// The default of `apiServer.shutdown.delay`. kube-proxy notices a deleted Pod within 1 to 2 s.
pub(crate) const SHUTDOWN_DELAY: Duration = Duration::from_secs(15);
/// The default of `apiServer.minRestartDelay`. The readiness probe needs to fail twice, 1 s apart.
const MIN_RESTART_DELAY: Duration = Duration::from_secs(2);

/// The settings of one API server.
#[derive(Debug, Clone)]
pub struct ApiserverConfiguration {
    pub(crate) values: ApiServer,
    pub(crate) etcd: EtcdMembers,
    pub(crate) egress: EgressSettings,
    /// Unless the IP is unspecified, the serving certificate must include it.
    pub(crate) listen_address: SocketAddr,
    /// This API server's own address.
    pub(crate) advertise_address: IpAddr,
    pub(crate) service_subnets: Vec<String>,
    /// Time from SIGTERM until new requests are rejected.
    pub(crate) shutdown_delay: Duration,
    /// Whether clients have no other replica to move to.
    pub(crate) is_single: bool,
    pub(crate) low_power: bool,
    /// All API servers, including this one.
    pub(crate) serving_api_servers: ServingApiServers,
    /// The supervisors of all API servers, ready or not. If `None`, only serving API servers are
    /// known.
    pub(crate) api_server_supervisors: Option<ReplicaService>,
}

/// The certificates and keys of an API server.
///
/// kube-apiserver reads the ServiceAccount keys only at startup. Before 1.36, it also keeps the startup
/// copy of the cluster bundle for verifying kubelets. Only the supervisor reads the files for etcd.
pub(crate) const CREDENTIALS: Credentials = Credentials {
    certificates: &[
        (Profile::ApiserverServing, Reloads),
        (Profile::ApiserverEtcdClient, Reloads),
        (Profile::ApiserverKubeletClient, ReloadsLate),
        (Profile::ApiserverFrontProxyClient, Reloads),
    ],
    shared_keys: &[
        RequiredKeys::all_of(SharedKeySet::ServiceAccount, NeedsRestart),
        // Reloaded within a minute. The `reload` module detects when.
        RequiredKeys::all_of(SharedKeySet::Encryption, ReloadsLate),
    ],
    bundles: &[
        (Authority::Cluster, NeedsRestart),
        (Authority::Etcd, Reloads),
        (Authority::FrontProxy, NeedsRestart),
    ],
};

/// Time kube-apiserver needs after its drain to flush audit logs, close HTTP and exit.
const DRAIN_RESERVE: Duration = Duration::from_secs(5);

impl ApiserverConfiguration {
    pub(crate) fn read(config: &Config) -> Result<Self, ConfigError> {
        let values = config.api_server.clone();
        let own = config.peer(Component::KubeApiserver);
        let listen_address = config.secure_address(ports::KUBE_APISERVER);

        let service = own.ready_service.clone().or(own.service.clone());
        let serving_api_servers = match service {
            Some(Text(host)) => ServingApiServers::Service {
                replicas: HostPort { host, port: listen_address.port() }.into(),
                server_name: PEER_SERVER_NAME.to_owned(),
            },
            // Without a Service or a list of replicas, this API server is the only one.
            None if own.replicas.is_empty() => {
                let address = local_address(listen_address.ip(), listen_address.port());
                ServingApiServers::Listed(vec![format!("https://{address}")])
            }
            None => ServingApiServers::Listed(own.urls()),
        };

        let konnectivity = config.peer(Component::Konnectivity).supervisors();
        let direct = values.direct_egress.iter().map(|it| parse("apiServer.directEgress", it));

        Ok(Self {
            etcd: etcd_members(config)?,
            egress: EgressSettings {
                konnectivity_supervisors: konnectivity.into_iter().map(Into::into).collect(),
                direct: direct.collect::<Result<_, _>>()?,
            },
            listen_address,
            advertise_address: *required(
                config.instance.addresses.first(),
                "instance.addresses",
                "the Pod's IPs",
            )?,
            service_subnets: config.network.service_subnets.iter().map(ToString::to_string).collect(),
            shutdown_delay: values.shutdown.delay.map_or(SHUTDOWN_DELAY, |it| it.0),
            is_single: own.is_single(),
            low_power: config.low_power,
            serving_api_servers,
            api_server_supervisors: own.service_at(ports::HEALTH).map(Into::into),
            values,
        })
    }

    pub(crate) fn files(&self) -> FileSettings {
        let encryption = &self.values.encryption;
        FileSettings {
            jwt_authenticators: self.values.jwt_authenticators_file.clone(),
            anonymous_issuer_discovery: self.values.anonymous_issuer_discovery,
            encryption: EncryptionSettings {
                resources: encryption.resources.iter().map(|it| it.0.to_string()).collect(),
                kms: encryption.plugin().map(|kms| KmsPlugin {
                    name: kms.name.clone(),
                    socket: kms.socket.clone(),
                    timeout: kms.timeout.0,
                    decrypt_only: kms.mode == KmsMode::DecryptOnly,
                }),
            },
        }
    }

    pub(crate) fn lifecycle(&self) -> Configuration {
        let drain = self.shutdown_delay + REQUEST_TIMEOUT.max(self.values.shutdown.watch_grace_period.0);
        policy(&self.values, drain, self.is_single)
    }
}

/// Returns the supervision defaults. `drain` is the longest time that the child needs to finish its
/// requests after SIGTERM.
///
/// Death by SIGTERM counts as clean, because kube-apiserver installs its handler only after package
/// initialization (`NewAPIServerCommand` in cmd/kube-apiserver/app/server.go).
pub(crate) fn policy(values: &ApiServer, drain: Duration, is_single: bool) -> Configuration {
    let mut policy = Configuration::new(CleanExits::EXIT_ZERO_OR_SIGTERM);
    policy.timings.probe_interval = base_names::timings::health::PROBE_INTERVAL;

    // A Pod's grace period is 5 s longer.
    policy.timings.shutdown_timeout = drain + DRAIN_RESERVE;

    // A starting API server responds with 403, so the Service must remove the Pod first. A single
    // replica's clients have nowhere else to go.
    let default_delay = if is_single { Duration::ZERO } else { MIN_RESTART_DELAY };
    let min_restart_delay = values.min_restart_delay.map_or(default_delay, |it| it.0);
    policy.timings.initial_backoff = policy.timings.initial_backoff.max(min_restart_delay);
    policy.timings.max_backoff = policy.timings.max_backoff.max(policy.timings.initial_backoff);
    policy
}

/// Returns the addresses of either the external etcd or the control plane's own.
fn etcd_members(config: &Config) -> Result<EtcdMembers, ConfigError> {
    let etcd = config.peer(Component::Etcd);
    let endpoints = etcd.urls();

    if config.etcd.external.is_enabled() {
        let has_own_etcd = !endpoints.is_empty() || etcd.service.is_some();
        ensure(!has_own_etcd, "peers.etcd", "etcd.external is also set; remove one")?;
        ensure(
            config.has_etcd_client_files(),
            "credentials.files.apiserver-etcd-client",
            "missing; set it to a directory with tls.crt, tls.key and ca.crt for the external etcd",
        )?;
        ensure(
            config.state.cluster_record.is_some() || !config.has_authority(),
            "state.clusterRecord",
            "missing; a key rotation needs it to recognize this control plane's data in an external etcd",
        )?;
        return EtcdMembers::new("etcd.external.endpoints", config.etcd.external.endpoints.clone(), None);
    }

    ensure(!endpoints.is_empty(), "peers.etcd.url", "missing; set it, or set etcd.external.endpoints")?;
    EtcdMembers::new("peers.etcd.url", endpoints, etcd.service_at(ports::ETCD_CLIENT).map(Into::into))
}

#[cfg(test)]
mod tests {
    use supervisor_runtime::config::Document;
    use supervisor_runtime::lifecycle::ChildExit;

    use super::*;

    #[test]
    fn death_by_sigterm_during_startup_is_a_clean_exit() {
        let values = "{instance: {addresses: [192.0.2.1]}, peers: {etcd: {url: 'https://etcd:2379'}}}";
        let config = Config::new(&Document::parse(values, "test").unwrap()).unwrap();
        let configuration = ApiserverConfiguration::read(&config).unwrap();
        let good = configuration.lifecycle().clean_exits;

        assert!(good.contain(ChildExit::Exited(0)));
        assert!(good.contain(ChildExit::Signaled(15)));
        assert!(!good.contain(ChildExit::Exited(1)));
        assert!(!good.contain(ChildExit::Signaled(9)));
    }
}
