//! The flags that all leader-elected components share: kubeconfigs, serving and leader election.

use std::net::IpAddr;
use std::path::PathBuf;

use base_names::timings::LeaseTimings;

use crate::argument::Arguments;
use crate::etcd::TlsServerFiles;
use crate::reserved::{Alternatives, FILE, Reservation, Reserved};

/// The TLS 1.2 cipher suites with forward secrecy and authenticated encryption (CIS 1.2.29). Go's
/// defaults add CBC suites. TLS 1.3 is not configurable.
pub(crate) const TLS_CIPHER_SUITES: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,\
    TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,\
    TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,\
    TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256";

/// The common name in the front-proxy client's certificate.
pub(crate) const ALLOWED_FRONT_PROXY_NAME: &str = "front-proxy-client";

/// Requests per second of the scheduler, and of each controller in kube-controller-manager
/// (`docs/design/api-servers.md#client-rate-limits`).
pub(crate) const CLIENT_QPS: u32 = 100;
/// Requests that such a client may send before [`CLIENT_QPS`] applies.
pub(crate) const CLIENT_BURST: u32 = 200;

/// Settings for request header (front proxy) authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHeader {
    /// The front-proxy CA.
    pub authority: PathBuf,
}

/// The inputs that kube-controller-manager, kube-scheduler and cloud-controller-manager share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderElectedFlags {
    /// The kubeconfig for all requests, including delegated authentication and authorization.
    pub kubeconfig: PathBuf,
    /// The listen address for health and metrics.
    pub bind_address: IpAddr,
    /// The listen port for health and metrics.
    pub secure_port: u16,
    /// The serving certificate, and the cluster CA that verifies client certificates.
    pub serving: TlsServerFiles,
    /// The CA of the front proxy.
    pub request_header: RequestHeader,
    /// Whether the Lease is renewed less often, because there is no standby.
    pub low_power: bool,
}

const RESERVED_API_SERVER: Reservation =
    Reservation::because("the component must use the control plane's own API servers");
const RESERVED_LISTEN: Reservation = Reservation::because("the supervisor probes the component there");
const RESERVED_LEASE: Reservation = Reservation::because(
    "the supervisor releases the default leader Lease when the component exits, so all replicas must use it",
);

/// The flags that are reserved in all three components.
pub(crate) const RESERVED: Reserved = &[
    ("kubeconfig", RESERVED_API_SERVER),
    ("master", RESERVED_API_SERVER),
    ("authentication-kubeconfig", RESERVED_API_SERVER),
    ("authorization-kubeconfig", RESERVED_API_SERVER),
    (
        "bind-address",
        RESERVED_LISTEN.values(Alternatives {
            chart: Some("listenAddress"),
            custom_chart: Some("listenAddress"),
            up: None,
        }),
    ),
    ("secure-port", RESERVED_LISTEN),
    ("tls-cert-file", FILE),
    ("tls-private-key-file", FILE),
    ("cert-dir", FILE),
    ("client-ca-file", FILE),
    ("requestheader-client-ca-file", FILE),
    ("leader-elect", RESERVED_LEASE),
    ("leader-elect-resource-lock", RESERVED_LEASE),
    ("leader-elect-resource-name", RESERVED_LEASE),
    ("leader-elect-resource-namespace", RESERVED_LEASE),
];

impl LeaderElectedFlags {
    pub(crate) fn arguments(&self) -> Arguments {
        let lease = if self.low_power { LeaseTimings::LOW_POWER } else { LeaseTimings::UPSTREAM };
        let [duration, deadline, retry] =
            [lease.duration, lease.renew_deadline, lease.retry_period].map(|it| format!("{}s", it.as_secs()));

        let mut arguments = Arguments::default();
        arguments
            .file("kubeconfig", &self.kubeconfig)
            .file("authentication-kubeconfig", &self.kubeconfig)
            .file("authorization-kubeconfig", &self.kubeconfig)
            .set("bind-address", self.bind_address)
            .set("secure-port", self.secure_port)
            .file("tls-cert-file", &self.serving.certificate)
            .file("tls-private-key-file", &self.serving.key)
            .set("tls-min-version", "VersionTLS12")
            .set("tls-cipher-suites", TLS_CIPHER_SUITES)
            .file("client-ca-file", &self.serving.trusted_authority)
            .file("requestheader-client-ca-file", &self.request_header.authority)
            .set("requestheader-allowed-names", ALLOWED_FRONT_PROXY_NAME)
            .set("leader-elect", true)
            .set("leader-elect-lease-duration", duration)
            .set("leader-elect-renew-deadline", deadline)
            .set("leader-elect-retry-period", retry)
            .set("profiling", false);
        arguments
    }
}
