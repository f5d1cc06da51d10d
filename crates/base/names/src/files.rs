//! Relative paths in a supervisor's runtime directory and in a state directory.

/// The PEM certificate chain in the directory of a certificate profile.
pub const LEAF_CERTIFICATE: &str = "tls.crt";
/// The PEM private key in the directory of a certificate profile.
pub const LEAF_KEY: &str = "tls.key";
/// The directory of leaf certificates: `certificates/<profile>/tls.crt`.
pub const CERTIFICATES: &str = "certificates";
/// The directory of trust bundles: `trust/<authority>.crt`.
pub const TRUST: &str = "trust";
/// The directory of shared keys: `keys/<name>/`.
pub const KEYS: &str = "keys";
/// The directory of rendered configuration: kubeconfigs, authentication and encryption.
pub const CONFIGURATION: &str = "configuration";
/// The bearer token with which an instance authenticates to the certificate authority.
pub const CALLER_TOKEN: &str = "caller-token";

/// The current generation of each shared key set. It is published with the trust bundles.
pub const GENERATIONS: &str = "generations.json";

/// The trust bundle of the cluster CA, in [`TRUST`].
pub const CLUSTER_BUNDLE: &str = "cluster.crt";
/// The trust bundle of the CA for etcd servers and clients.
pub const ETCD_BUNDLE: &str = "etcd.crt";
/// The trust bundle of the CA for etcd peers.
pub const ETCD_PEER_BUNDLE: &str = "etcd-peer.crt";
/// The trust bundle of the front-proxy CA.
pub const FRONT_PROXY_BUNDLE: &str = "front-proxy.crt";
/// The trust bundle of the internal CA, which verifies the certificate authority itself.
pub const INTERNAL_BUNDLE: &str = "internal.crt";
