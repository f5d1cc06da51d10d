//! The command line of kube-apiserver.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use base_names::timings::REQUEST_TIMEOUT;

use crate::KubernetesVersion;
use crate::argument::{ArgumentError, Arguments, Rules, entries, flag_value};
use crate::authentication::JWKS_PATH;
use crate::disabled_gates::DisabledGate;
use crate::etcd::TlsServerFiles;
use crate::leader_elected::{ALLOWED_FRONT_PROXY_NAME, RequestHeader, TLS_CIPHER_SUITES};
use crate::reserved::{Alternatives, EMULATION, FILE, Launcher, Reservation, Reserved};

/// Returns the value of `--etcd-prefix` in the user's arguments, or its default. It starts with a slash.
pub fn etcd_prefix(user: &[String]) -> String {
    let given = flag_value(user, "etcd-prefix");
    format!("/{}", given.as_deref().unwrap_or(base_names::DEFAULT_ETCD_PREFIX).trim_matches('/'))
}

/// The PEM files that sign and verify ServiceAccount tokens. Read only at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAccountFiles {
    /// All public keys that are trusted.
    pub verification_keys: PathBuf,
    /// The private key that signs.
    pub signing_key: PathBuf,
}

/// The inputs of kube-apiserver's command line.
#[derive(Debug, Clone, PartialEq)]
pub struct ApiserverFlags {
    /// The socket of the supervisor's proxy to etcd.
    pub etcd_socket: PathBuf,
    /// The listen address.
    pub bind_address: IpAddr,
    /// The listen port.
    pub secure_port: u16,
    /// This API server's own address. It is never published as an endpoint of the `kubernetes` Service.
    pub advertise_address: IpAddr,
    /// Service CIDRs, one per IP family.
    pub service_subnets: Vec<String>,
    /// Accepted issuers of ServiceAccount tokens. New tokens use the first.
    pub service_account_issuers: Vec<String>,
    /// Keys of ServiceAccount tokens.
    pub service_account: ServiceAccountFiles,
    /// The serving certificate, and the cluster CA that verifies client certificates.
    pub serving: TlsServerFiles,
    /// The CA of the front proxy, which is the API server itself.
    pub request_header: RequestHeader,
    /// The front proxy's client certificate, for aggregated API servers.
    pub front_proxy_certificate: PathBuf,
    /// The front-proxy client's key.
    pub front_proxy_key: PathBuf,
    /// The client certificate for kubelets.
    pub kubelet_client_certificate: PathBuf,
    /// The client key for kubelets.
    pub kubelet_client_key: PathBuf,
    /// CA of kubelets' serving certificates.
    pub kubelet_authority: PathBuf,
    /// The rendered `AuthenticationConfiguration`.
    pub authentication_configuration: PathBuf,
    /// The rendered `EncryptionConfiguration`.
    pub encryption_configuration: PathBuf,
    /// The rendered `EgressSelectorConfiguration`, if outgoing connections use a tunnel.
    pub egress_configuration: Option<PathBuf>,
    /// Time from SIGTERM until new requests are rejected, so that load balancers notice /readyz.
    pub shutdown_delay: Duration,
    /// Period over which open watches are closed. Without it, they delay shutdown by 60 s.
    pub watch_grace_period: Duration,
    /// Whether a draining server responds with 429 and Retry-After instead of refusing connections.
    pub send_retry_after: bool,
    /// Fraction of requests (0 to 0.02) after which an HTTP/2 client must reconnect. `None` for a
    /// single replica.
    pub goaway_chance: Option<f64>,
    /// Whether to turn off the feature gate that wakes each watch cache every 100 ms.
    pub low_power: bool,
}

pub(crate) const RESERVED_SERVICE_SUBNET: Reservation =
    Reservation::because("several components must agree on it").value("network.serviceSubnets");
const ADDRESS_REASON: &str = "probes and other replicas must reach the API server there";
const RESERVED_ISSUER: Reservation = Reservation::because("the supervisor derives other flags from it")
    .value("apiServer.serviceAccountIssuers");
const RESERVED_JWT: Reservation =
    Reservation::because("the supervisor generates the AuthenticationConfiguration").values(Alternatives {
        chart: Some("apiServer.jwtAuthenticators"),
        custom_chart: Some("apiServer.jwtAuthenticatorsFile"),
        up: Some("apiServer.jwtAuthenticators"),
    });
const RESERVED_ENCRYPTION: Reservation =
    Reservation::because("the supervisor generates the EncryptionConfiguration")
        .value("apiServer.encryption");
const RESERVED_DRAIN: Reservation = Reservation::because("the shutdown timeout depends on it");
const RESERVED_REQUEST_TIMEOUT: Reservation =
    Reservation::because("encryption key rotation and the shutdown timeout depend on its value");

const RESERVED: Reserved = &[
    EMULATION,
    (
        "etcd-servers",
        Reservation::because("the supervisor probes the same etcd").value("etcd.external.endpoints"),
    ),
    ("etcd-cafile", FILE),
    ("etcd-certfile", FILE),
    ("etcd-keyfile", FILE),
    (
        "bind-address",
        Reservation::because(ADDRESS_REASON).values(Alternatives {
            chart: Some("listenAddress"),
            custom_chart: Some("listenAddress"),
            up: Some("advertise.endpoints.addresses"),
        }),
    ),
    (
        "secure-port",
        Reservation::because(ADDRESS_REASON).values(Alternatives {
            chart: Some("apiServer.service.port"),
            custom_chart: Some("instance.ports.secure"),
            up: Some("apiServer.service.port"),
        }),
    ),
    (
        "advertise-address",
        Reservation::because(ADDRESS_REASON).values(Alternatives {
            chart: Some("apiServer.externalAddresses"),
            custom_chart: Some("instance.addresses"),
            up: Some("advertise.endpoints.addresses"),
        }),
    ),
    (
        "endpoint-reconciler-type",
        Reservation::because("cluster-bootstrap manages the endpoints of the `kubernetes` Service"),
    ),
    ("service-cluster-ip-range", RESERVED_SERVICE_SUBNET),
    ("service-account-issuer", RESERVED_ISSUER),
    ("service-account-key-file", FILE),
    ("service-account-signing-key-file", FILE),
    ("service-account-signing-endpoint", FILE),
    ("client-ca-file", FILE),
    ("tls-cert-file", FILE),
    ("tls-private-key-file", FILE),
    ("cert-dir", FILE),
    ("proxy-client-cert-file", FILE),
    ("proxy-client-key-file", FILE),
    ("kubelet-client-certificate", FILE),
    ("kubelet-client-key", FILE),
    ("kubelet-certificate-authority", FILE),
    ("requestheader-client-ca-file", FILE),
    (
        "requestheader-allowed-names",
        Reservation::because("only the control plane's own front proxy may authenticate other users"),
    ),
    ("authentication-config", RESERVED_JWT),
    (
        "anonymous-auth",
        Reservation::because("anonymous requests are already limited to health checks and cluster-info")
            .value("apiServer.anonymousIssuerDiscovery"),
    ),
    ("oidc-*", RESERVED_JWT),
    ("encryption-provider-config", RESERVED_ENCRYPTION),
    ("encryption-provider-config-automatic-reload", RESERVED_ENCRYPTION),
    ("shutdown-delay-duration", RESERVED_DRAIN.value("apiServer.shutdown.delay")),
    ("shutdown-watch-termination-grace-period", RESERVED_DRAIN.value("apiServer.shutdown.watchGracePeriod")),
    ("request-timeout", RESERVED_REQUEST_TIMEOUT),
];

/// Reserved only while the supervisor provides a tunnel.
const EGRESS_FLAG: &str = "egress-selector-config-file";
const RESERVED_EGRESS: Reservation =
    Reservation::because("the supervisor generates the EgressSelectorConfiguration for konnectivity")
        .value("apiServer.directEgress");

pub(crate) const RULES: Rules = Rules {
    reserved: &[RESERVED],
    // These lists can be merged, because their order has no effect. The default headers must stay,
    // because the supervisor's probes use them.
    extended: &["enable-admission-plugins", "requestheader-username-headers", "requestheader-group-headers"],
    supersedes: &[("authorization-config", "authorization-mode")],
};

/// Returns kube-apiserver's arguments, merged with the `user`'s extra arguments.
pub fn kube_apiserver(
    version: KubernetesVersion,
    flags: &ApiserverFlags,
    user: &[String],
) -> Result<Vec<String>, ArgumentError> {
    let mut arguments = Arguments::default();
    arguments
        .set("etcd-servers", format!("unix://{}", flags.etcd_socket.display()))
        .set("bind-address", flags.bind_address)
        .set("secure-port", flags.secure_port)
        .set("advertise-address", flags.advertise_address)
        .set("endpoint-reconciler-type", "none")
        .set("service-cluster-ip-range", flags.service_subnets.join(","))
        .set("allow-privileged", true)
        .set("profiling", false)
        // There is no kube-proxy where the API server runs, so hosted ClusterIPs are unreachable.
        .set("enable-aggregator-routing", true);
    add_serving_flags(&mut arguments, flags);
    add_token_flags(&mut arguments, flags);
    add_outbound_flags(&mut arguments, flags);

    // kube-apiserver exits if a plugin is both enabled and disabled.
    if !entries(user, "disable-admission-plugins")?.iter().any(|plugin| plugin == "NodeRestriction") {
        arguments.set("enable-admission-plugins", "NodeRestriction");
    }

    arguments
        .set("authorization-mode", "Node,RBAC")
        .file("authentication-config", &flags.authentication_configuration)
        .set("enable-bootstrap-token-auth", true)
        .file("encryption-provider-config", &flags.encryption_configuration)
        .set("encryption-provider-config-automatic-reload", true)
        .set("shutdown-delay-duration", go_duration(flags.shutdown_delay))
        .set("shutdown-send-retry-after", flags.send_retry_after)
        .set("shutdown-watch-termination-grace-period", go_duration(flags.watch_grace_period))
        .set("request-timeout", go_duration(REQUEST_TIMEOUT));

    if let Some(file) = &flags.egress_configuration {
        if !entries(user, EGRESS_FLAG)?.is_empty() {
            return Err(ArgumentError::Reserved {
                flag: EGRESS_FLAG.to_owned(),
                reservation: RESERVED_EGRESS,
                launcher: Launcher::CustomChart,
            });
        }
        arguments.file(EGRESS_FLAG, file);
    }
    if let Some(chance) = flags.goaway_chance {
        arguments.set("goaway-chance", chance);
    }

    let mut argv = arguments.emulate(version).join(user, &RULES)?;
    if flags.low_power {
        argv.extend(DisabledGate::STALL_RESUME.argument(version, user)?);
    }
    Ok(argv)
}

fn add_serving_flags(arguments: &mut Arguments, flags: &ApiserverFlags) {
    arguments
        .file("tls-cert-file", &flags.serving.certificate)
        .file("tls-private-key-file", &flags.serving.key)
        .set("tls-min-version", "VersionTLS12")
        .set("tls-cipher-suites", TLS_CIPHER_SUITES)
        .file("client-ca-file", &flags.serving.trusted_authority)
        .file("requestheader-client-ca-file", &flags.request_header.authority)
        .set("requestheader-allowed-names", ALLOWED_FRONT_PROXY_NAME)
        .set("requestheader-username-headers", "X-Remote-User")
        .set("requestheader-group-headers", "X-Remote-Group")
        .set("requestheader-extra-headers-prefix", "X-Remote-Extra-");
}

fn add_token_flags(arguments: &mut Arguments, flags: &ApiserverFlags) {
    for issuer in &flags.service_account_issuers {
        arguments.set("service-account-issuer", issuer);
    }

    // Publish the keys' URL under the issuer. By default, it has the address of whichever replica
    // answers. An issuer that is not an https URL has no discovery document, and kube-apiserver would
    // reject it in this flag.
    if let Some(issuer) = flags.service_account_issuers.first().filter(|it| it.starts_with("https://")) {
        arguments.set("service-account-jwks-uri", format!("{}{JWKS_PATH}", issuer.trim_end_matches('/')));
    }

    arguments
        .file("service-account-key-file", &flags.service_account.verification_keys)
        .file("service-account-signing-key-file", &flags.service_account.signing_key);
}

/// Adds the flags for requests to aggregated API servers and to kubelets.
fn add_outbound_flags(arguments: &mut Arguments, flags: &ApiserverFlags) {
    arguments
        .file("proxy-client-cert-file", &flags.front_proxy_certificate)
        .file("proxy-client-key-file", &flags.front_proxy_key)
        .file("kubelet-client-certificate", &flags.kubelet_client_certificate)
        .file("kubelet-client-key", &flags.kubelet_client_key)
        .file("kubelet-certificate-authority", &flags.kubelet_authority)
        .set("kubelet-preferred-address-types", "InternalIP,ExternalIP,Hostname");
}

/// Formats a duration for a Go flag, without loss of precision.
pub(crate) fn go_duration(duration: Duration) -> String {
    match duration.subsec_nanos() {
        0 => format!("{}s", duration.as_secs()),
        nanos if nanos % 1_000_000 == 0 => format!("{}ms", duration.as_millis()),
        _ => format!("{}ns", duration.as_nanos()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_passed_on_exactly() {
        let durations = [Duration::from_secs(5400), Duration::from_millis(1500), Duration::new(1, 500)];
        assert_eq!(durations.map(go_duration), ["5400s", "1500ms", "1000000500ns"]);
    }
}
