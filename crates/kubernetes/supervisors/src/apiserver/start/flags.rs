//! Builds the inputs of kube-apiserver's command line from settings and paths. No I/O.

use std::path::Path;

use pki_certificates::{Authority, Profile, SharedKeySet};
use supervisor_flags::{ApiserverFlags, RequestHeader, ServiceAccountFiles, TlsServerFiles, flag_value};
use supervisor_runtime::Paths;
use supervisor_runtime::config::values::ExternalEtcd;

use crate::apiserver::ApiserverConfiguration;
use crate::apiserver::egress::EGRESS_CONFIGURATION;
use crate::apiserver::keys::config_files::{AUTHENTICATION, ENCRYPTION};

/// Collects the values and file paths from which `supervisor-flags` renders the command line.
pub(crate) fn flags(
    configuration: &ApiserverConfiguration,
    etcd_socket: &Path,
    paths: &Paths,
) -> ApiserverFlags {
    let serving = paths.tls_files(Profile::ApiserverServing, Authority::Cluster);
    let kubelet = paths.tls_files(Profile::ApiserverKubeletClient, Authority::Cluster);
    let front_proxy = paths.tls_files(Profile::ApiserverFrontProxyClient, Authority::FrontProxy);

    let is_tunneled = configuration.egress.is_tunneled();
    let goaway_chance = configuration.values.goaway_chance;
    // GOAWAY makes a client reconnect, possibly to another replica. With a single replica, there is
    // no other one to move to.
    let sends_goaway = goaway_chance > 0.0 && !configuration.is_single;

    ApiserverFlags {
        etcd_socket: etcd_socket.to_owned(),
        bind_address: configuration.listen_address.ip(),
        secure_port: configuration.listen_address.port(),
        advertise_address: configuration.advertise_address,
        service_subnets: configuration.service_subnets.clone(),
        service_account_issuers: configuration.values.service_account_issuers.clone(),
        service_account: ServiceAccountFiles {
            verification_keys: paths.shared_key(SharedKeySet::ServiceAccount, SharedKeySet::VERIFY),
            signing_key: paths.shared_key(SharedKeySet::ServiceAccount, SharedKeySet::SIGNING),
        },
        serving: TlsServerFiles {
            trusted_authority: serving.authority,
            certificate: serving.certificate,
            key: serving.key,
        },
        request_header: RequestHeader { authority: front_proxy.authority },
        front_proxy_certificate: front_proxy.certificate,
        front_proxy_key: front_proxy.key,
        kubelet_client_certificate: kubelet.certificate,
        kubelet_client_key: kubelet.key,
        kubelet_authority: kubelet.authority,
        authentication_configuration: paths.configuration(AUTHENTICATION),
        encryption_configuration: paths.configuration(ENCRYPTION),
        egress_configuration: is_tunneled.then(|| paths.configuration(EGRESS_CONFIGURATION)),
        shutdown_delay: configuration.shutdown_delay,
        watch_grace_period: configuration.values.shutdown.watch_grace_period.0,
        send_retry_after: configuration.values.shutdown.send_retry_after,
        goaway_chance: sends_goaway.then_some(goaway_chance),
        low_power: configuration.low_power,
    }
}

/// Returns the `user`'s extra arguments, and those for a shared etcd.
pub(crate) fn external_etcd_arguments(etcd: &ExternalEtcd, user: &[String]) -> Vec<String> {
    let mut arguments = user.to_vec();
    if etcd.is_shared() {
        arguments.push(format!("--etcd-prefix={}", etcd.prefix()));
        // Turn compaction off, unless the user has set it. It affects all prefixes, and needs
        // etcd's root role and a key outside the prefix. An API server without them is ready, but
        // never compacts, so a shared etcd must compact itself.
        if flag_value(user, "etcd-compaction-interval").is_none() {
            arguments.push("--etcd-compaction-interval=0s".to_owned());
        }
    }
    arguments
}
