//! The command line of an etcd member. It is the same for etcd 3.6 and 3.7.

use std::path::PathBuf;

use crate::argument::{ArgumentError, Arguments, Rules};

/// The inputs of etcd's command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdFlags {
    /// The member's name in `initial_cluster`.
    pub name: String,
    /// The data directory. The supervisor creates it with mode 0700.
    pub data_directory: PathBuf,
    /// Listen URLs for peers.
    pub listen_peer_urls: Vec<String>,
    /// URLs at which peers reach the member.
    pub advertise_peer_urls: Vec<String>,
    /// Listen URLs for gRPC clients.
    pub listen_client_urls: Vec<String>,
    /// URLs at which clients reach the member.
    pub advertise_client_urls: Vec<String>,
    /// Listen URLs for /livez, /readyz and /metrics. They require a client certificate, as gRPC
    /// does.
    pub listen_client_http_urls: Vec<String>,
    /// Name and peer URL of every initial member, or of every current member when joining. etcd
    /// ignores this once it has data.
    pub initial_cluster: Vec<(String, String)>,
    /// A random value from the cluster record that keeps clusters apart.
    pub initial_cluster_token: String,
    /// Whether the member bootstraps a cluster or joins one.
    pub initial_cluster_state: InitialClusterState,
    /// The serving certificate for clients, and the CA that verifies them.
    pub client_tls: TlsServerFiles,
    /// The server and client certificate for peers, and the CA that verifies them.
    pub peer_tls: TlsServerFiles,
    /// Database size in bytes at which the member rejects writes. `None` is etcd's default of 2
    /// GiB.
    pub quota_backend_bytes: Option<u64>,
}

/// Whether a member without data bootstraps a cluster or joins one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitialClusterState {
    /// All members of `initial_cluster` bootstrap together.
    New,
    /// The cluster runs and already lists this member.
    Existing,
}

/// The PEM files of a TLS server that verifies client certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsServerFiles {
    /// The CAs that verify client certificates.
    pub trusted_authority: PathBuf,
    /// The server's certificate chain.
    pub certificate: PathBuf,
    /// The server's key.
    pub key: PathBuf,
}

const RESERVED_FILE: &str = "the supervisor obtains and renews this certificate";
const RESERVED_CLUSTER: &str =
    "the supervisor chooses how this member starts, from the cluster record and the live member list";
const RESERVED_ADDRESS: &str = "set the supervisor's --member, --listen-address and --http-port instead";

const RESERVED: &[(&str, &str)] = &[
    ("name", "set the supervisor's --instance-name instead"),
    ("data-dir", "set the supervisor's --data-directory instead"),
    (
        "wal-dir",
        "the write-ahead log must stay under --data-directory, so that a lost or moved volume is detected",
    ),
    ("config-file", "etcd would ignore every other argument; pass individual flags instead"),
    ("listen-peer-urls", RESERVED_ADDRESS),
    ("initial-advertise-peer-urls", RESERVED_ADDRESS),
    ("listen-client-urls", RESERVED_ADDRESS),
    ("advertise-client-urls", RESERVED_ADDRESS),
    ("listen-client-http-urls", RESERVED_ADDRESS),
    ("initial-cluster*", RESERVED_CLUSTER),
    ("discovery*", RESERVED_CLUSTER),
    ("force-new-cluster", RESERVED_CLUSTER),
    ("strict-reconfig-check", "without it, a membership change can break the quorum"),
    ("quota-backend-bytes", "set the supervisor's --quota-backend-bytes instead"),
    ("cert-file", RESERVED_FILE),
    ("key-file", RESERVED_FILE),
    ("client-cert-file", RESERVED_FILE),
    ("client-key-file", RESERVED_FILE),
    ("trusted-ca-file", RESERVED_FILE),
    ("client-cert-auth", "without it, any client that reaches the port can read and write every object"),
    ("auto-tls", RESERVED_FILE),
    ("peer-cert-file", RESERVED_FILE),
    ("peer-key-file", RESERVED_FILE),
    ("peer-client-cert-file", RESERVED_FILE),
    ("peer-client-key-file", RESERVED_FILE),
    ("peer-trusted-ca-file", RESERVED_FILE),
    ("peer-client-cert-auth", "without it, any client that reaches the port can act as a member"),
    ("peer-auto-tls", RESERVED_FILE),
    (
        "peer-skip-client-san-verification",
        "peer addresses change, and the dedicated peer CA already authenticates peers",
    ),
    ("enable-grpc-gateway", "with HTTP and gRPC on one port, every shutdown aborts the requests in flight"),
    ("unsafe-no-fsync", "a machine failure would lose acknowledged writes"),
];

/// If a feature gate appears twice, etcd uses the last value (`featureGate.Set`), which is the
/// user's.
const RULES: Rules = Rules { reserved: &[RESERVED], extended: &["feature-gates"], supersedes: &[] };

/// Returns etcd's arguments, merged with the `user`'s extra arguments.
///
/// `InitialCorruptCheck` is left to the user: members that start together query each other before
/// any of them serves, and wait 7 s for each peer. etcd exits if a flag is also set as an `ETCD_*`
/// environment variable.
pub fn etcd(flags: &EtcdFlags, user: &[String]) -> Result<Vec<String>, ArgumentError> {
    let initial_cluster: Vec<String> =
        flags.initial_cluster.iter().map(|(name, peer_url)| format!("{name}={peer_url}")).collect();
    let mut arguments = Arguments::default();
    arguments
        .set("name", &flags.name)
        .file("data-dir", &flags.data_directory)
        .set("listen-peer-urls", flags.listen_peer_urls.join(","))
        .set("initial-advertise-peer-urls", flags.advertise_peer_urls.join(","))
        .set("listen-client-urls", flags.listen_client_urls.join(","))
        .set("advertise-client-urls", flags.advertise_client_urls.join(","))
        .set("listen-client-http-urls", flags.listen_client_http_urls.join(","))
        .set("enable-grpc-gateway", false)
        .set("initial-cluster", initial_cluster.join(","))
        .set("initial-cluster-token", &flags.initial_cluster_token)
        .set(
            "initial-cluster-state",
            match flags.initial_cluster_state {
                InitialClusterState::New => "new",
                InitialClusterState::Existing => "existing",
            },
        )
        .set("client-cert-auth", true)
        .file("trusted-ca-file", &flags.client_tls.trusted_authority)
        .file("cert-file", &flags.client_tls.certificate)
        .file("key-file", &flags.client_tls.key)
        .set("peer-client-cert-auth", true)
        .file("peer-trusted-ca-file", &flags.peer_tls.trusted_authority)
        .file("peer-cert-file", &flags.peer_tls.certificate)
        .file("peer-key-file", &flags.peer_tls.key)
        .set("peer-skip-client-san-verification", true)
        .set("tls-min-version", "TLS1.2")
        // These notifications keep the API server's watch cache current. kubeadm uses the same
        // value.
        .set("watch-progress-notify-interval", "5s")
        // The leader compares the members' compaction hashes once a minute (ADR 5).
        .set("feature-gates", "CompactHashCheck=true")
        .set("logger", "zap")
        .set("log-format", "json");
    if let Some(bytes) = flags.quota_backend_bytes {
        arguments.set("quota-backend-bytes", bytes);
    }
    arguments.join(user, &RULES)
}
