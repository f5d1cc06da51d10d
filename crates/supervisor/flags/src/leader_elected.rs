//! The flags that all leader-elected components share: kubeconfigs, serving and leader election.

use std::net::IpAddr;
use std::path::PathBuf;

use crate::argument::Arguments;
use crate::etcd::TlsServerFiles;

/// The common name in the front-proxy client's certificate.
pub(crate) const ALLOWED_FRONT_PROXY_NAME: &str = "front-proxy-client";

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
}

/// The reason for reserving a flag that names a certificate or key.
pub(crate) const RESERVED_FILE: &str = "the supervisor obtains and renews this file";
const RESERVED_API_SERVER: &str = "set the supervisor's --api-server instead";
const RESERVED_LISTEN: &str = "set the supervisor's --bind-address and --secure-port instead";
const RESERVED_LEASE: &str =
    "the supervisor releases the default leader Lease when the component exits, so all replicas must use it";

/// The flags that are reserved in all three components.
pub(crate) const RESERVED: &[(&str, &str)] = &[
    ("kubeconfig", RESERVED_API_SERVER),
    ("master", RESERVED_API_SERVER),
    ("authentication-kubeconfig", RESERVED_API_SERVER),
    ("authorization-kubeconfig", RESERVED_API_SERVER),
    ("bind-address", RESERVED_LISTEN),
    ("secure-port", RESERVED_LISTEN),
    ("tls-cert-file", RESERVED_FILE),
    ("tls-private-key-file", RESERVED_FILE),
    ("cert-dir", RESERVED_FILE),
    ("client-ca-file", RESERVED_FILE),
    ("requestheader-client-ca-file", RESERVED_FILE),
    ("leader-elect", RESERVED_LEASE),
    ("leader-elect-resource-lock", RESERVED_LEASE),
    ("leader-elect-resource-name", RESERVED_LEASE),
    ("leader-elect-resource-namespace", RESERVED_LEASE),
];

impl LeaderElectedFlags {
    pub(crate) fn arguments(&self) -> Arguments {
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
            .file("client-ca-file", &self.serving.trusted_authority)
            .file("requestheader-client-ca-file", &self.request_header.authority)
            .set("requestheader-allowed-names", ALLOWED_FRONT_PROXY_NAME)
            .set("leader-elect", true)
            .set("leader-elect-lease-duration", "15s")
            .set("leader-elect-renew-deadline", "10s")
            // A standby polls every 1.0 to 2.2 s (default: 2.0 to 4.4 s), so it takes over within 3
            // s of a released Lease.
            .set("leader-elect-retry-period", "1s")
            .set("profiling", false);
        arguments
    }
}
