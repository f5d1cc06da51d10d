//! The settings, credentials and timeouts of an API server.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base_names::timings::REQUEST_TIMEOUT;
use net_health::ReloadBehavior::{NeedsRestart, Reloads, ReloadsLate};
use pki_certificates::{Authority, Profile, RequiredKeys, SharedKeySet};
use supervisor_lifecycle::{CleanExits, Configuration};
use supervisor_probes::api_servers::ServingApiServers;
use supervisor_runtime::{Credentials, ReplicaService};
use supervisor_store::VersionRecord;

use crate::EtcdMembers;

/// The settings of one API server.
#[derive(Debug, Clone)]
pub struct ApiserverConfiguration {
    /// The addresses of etcd.
    pub etcd: EtcdMembers,
    /// Where outgoing connections go.
    pub egress: crate::EgressSettings,
    /// The listen address. Unless it is unspecified, the serving certificate must include it.
    pub bind_address: IpAddr,
    /// The listen port.
    pub secure_port: u16,
    /// The address at which other API servers reach this one.
    pub advertise_address: IpAddr,
    /// Service CIDRs.
    pub service_subnets: Vec<String>,
    /// Accepted issuers of ServiceAccount tokens. New tokens use the first.
    pub service_account_issuers: Vec<String>,
    /// Time from SIGTERM until new requests are rejected.
    pub shutdown_delay: Duration,
    /// Period over which open watches are closed.
    pub watch_grace_period: Duration,
    /// Minimum time from a crash to the next start. A restarted API server responds with 403 until
    /// its RBAC caches are filled, so its Service should have removed it by then.
    pub min_restart_delay: Duration,
    /// Whether requests get 429 with Retry-After while draining.
    pub send_retry_after: bool,
    /// Fraction of requests after which a client must reconnect. `None` for a single replica.
    pub goaway_chance: Option<f64>,
    /// The store of the version record. If `None`, no record is read or written.
    pub version_record: Option<VersionRecord>,
    /// The ConfigMap that `pilothouse fence` annotates. `None` on one machine.
    pub fence_config_map: Option<String>,
    /// All API servers, including this one.
    pub serving_api_servers: ServingApiServers,
    /// The supervisors of all API servers, ready or not. If `None`, only serving API servers are
    /// known.
    pub api_server_supervisors: Option<ReplicaService>,
    /// The settings of authentication and encryption.
    pub files: crate::FileSettings,
    /// If `None`, the API server never sleeps.
    pub hibernation: Option<crate::HibernationSettings>,
}

/// The certificates and keys of an API server.
///
/// kube-apiserver reads etcd's trust bundle and the ServiceAccount keys only at startup. It also
/// keeps the startup copy of the cluster bundle for verifying peers and, before 1.36, kubelets. All
/// CAs rotate together, so one restart loads all bundles.
pub const CREDENTIALS: Credentials = Credentials {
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
        (Authority::Etcd, NeedsRestart),
        (Authority::FrontProxy, NeedsRestart),
    ],
};

/// Time kube-apiserver needs after its drain to flush audit logs, close HTTP and exit.
const DRAIN_RESERVE: Duration = Duration::from_secs(5);

impl ApiserverConfiguration {
    /// Returns the supervision defaults. Death by SIGTERM counts as clean, because kube-apiserver
    /// installs its handler only after package initialization (`NewAPIServerCommand` in
    /// cmd/kube-apiserver/app/server.go).
    #[must_use]
    pub fn policy(&self) -> Configuration {
        let mut policy = Configuration::new(CleanExits::EXIT_ZERO_OR_SIGTERM);
        policy.timings.shutdown_timeout = self.shutdown_timeout();
        let first = policy.timings.initial_backoff.max(self.min_restart_delay);
        policy.timings.initial_backoff = first;
        policy.timings.max_backoff = policy.timings.max_backoff.max(first);
        policy
    }

    /// Returns the time from SIGTERM to SIGKILL. A Pod's grace period is 5 s longer.
    #[must_use]
    pub fn shutdown_timeout(&self) -> Duration {
        self.shutdown_delay + REQUEST_TIMEOUT.max(self.watch_grace_period) + DRAIN_RESERVE
    }

    /// Returns the listen address and port.
    #[must_use]
    pub fn listen_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address, self.secure_port)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use supervisor_lifecycle::ChildExit;

    use super::*;

    #[test]
    fn death_by_sigterm_during_startup_is_a_clean_exit() {
        let configuration = ApiserverConfiguration {
            etcd: EtcdMembers { endpoints: Vec::new(), replicas: None },
            egress: crate::EgressSettings::default(),
            bind_address: Ipv4Addr::LOCALHOST.into(),
            secure_port: 6443,
            advertise_address: Ipv4Addr::LOCALHOST.into(),
            service_subnets: Vec::new(),
            service_account_issuers: Vec::new(),
            shutdown_delay: Duration::ZERO,
            watch_grace_period: Duration::ZERO,
            min_restart_delay: Duration::ZERO,
            send_retry_after: false,
            goaway_chance: None,
            version_record: None,
            fence_config_map: None,
            serving_api_servers: ServingApiServers::Listed(Vec::new()),
            api_server_supervisors: None,
            files: crate::FileSettings::default(),
            hibernation: None,
        };
        let good = configuration.policy().clean_exits;
        assert!(good.contain(ChildExit::Exited(0)));
        assert!(good.contain(ChildExit::Signaled(15)));
        assert!(!good.contain(ChildExit::Exited(1)));
        assert!(!good.contain(ChildExit::Signaled(9)));
    }
}
