//! The command line of an etcd member. It is the same for etcd 3.6 and 3.7.

use std::path::PathBuf;

use crate::argument::{ArgumentError, Arguments, Rules};
use crate::reserved::{Alternatives, FILE, Reservation, Reserved};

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

const RESERVED_CLUSTER: Reservation = Reservation::because(
    "the supervisor chooses how this member starts, from the cluster record and the live member list",
);
const RESERVED_ADDRESS: Reservation =
    Reservation::because("the supervisors and the API servers must reach the member there");

pub(crate) const RESERVED: Reserved = &[
    ("name", Reservation::because("the member has the name of its instance")),
    (
        "data-dir",
        Reservation::because("the supervisor inspects the data before each start").values(Alternatives {
            chart: Some("etcd.storage"),
            custom_chart: Some("instance.dataDirectory"),
            up: None,
        }),
    ),
    (
        "wal-dir",
        Reservation::because(
            "the write-ahead log must stay in the data directory, so that a lost or moved volume is detected",
        ),
    ),
    ("config-file", Reservation::because("etcd would ignore every other argument").value("etcd.extraArgs")),
    ("listen-peer-urls", RESERVED_ADDRESS),
    ("initial-advertise-peer-urls", RESERVED_ADDRESS),
    ("listen-client-urls", RESERVED_ADDRESS),
    ("advertise-client-urls", RESERVED_ADDRESS),
    ("listen-client-http-urls", RESERVED_ADDRESS),
    ("initial-cluster*", RESERVED_CLUSTER),
    ("discovery*", RESERVED_CLUSTER),
    ("force-new-cluster", RESERVED_CLUSTER),
    ("strict-reconfig-check", Reservation::because("without it, a membership change can break the quorum")),
    ("quota-backend-bytes", Reservation::because("defragmentation depends on it").value("etcd.quota")),
    ("cert-file", FILE),
    ("key-file", FILE),
    ("client-cert-file", FILE),
    ("client-key-file", FILE),
    ("trusted-ca-file", FILE),
    (
        "client-cert-auth",
        Reservation::because(
            "the supervisor always sets it, so that no unknown client can read and write every object",
        ),
    ),
    ("auto-tls", FILE),
    ("peer-cert-file", FILE),
    ("peer-key-file", FILE),
    ("peer-client-cert-file", FILE),
    ("peer-client-key-file", FILE),
    ("peer-trusted-ca-file", FILE),
    (
        "peer-client-cert-auth",
        Reservation::because("the supervisor always sets it, so that no unknown client can act as a member"),
    ),
    ("peer-auto-tls", FILE),
    (
        "peer-skip-client-san-verification",
        Reservation::because("peer addresses change, and the dedicated peer CA already authenticates peers"),
    ),
    (
        "enable-grpc-gateway",
        Reservation::because("with HTTP and gRPC on one port, every shutdown aborts the requests in flight"),
    ),
    ("unsafe-no-fsync", Reservation::because("a machine failure would lose acknowledged writes")),
];

/// The rules for combining the user's arguments with the supervisor's. If a feature gate appears
/// twice, etcd uses the last value (`featureGate.Set`), which is the user's.
pub(crate) const RULES: Rules =
    Rules { reserved: &[RESERVED], extended: &["feature-gates"], supersedes: &[] };

/// Returns etcd's arguments, merged with the `user`'s extra arguments.
///
/// The feature gate `InitialCorruptCheck` stays off unless the user sets it. With it, members that start
/// together query each other before any of them serves, and wait 7 s for each peer.
pub fn etcd(flags: &EtcdFlags, user: &[String]) -> Result<Vec<String>, ArgumentError> {
    let initial_cluster: Vec<String> =
        flags.initial_cluster.iter().map(|(name, peer_url)| format!("{name}={peer_url}")).collect();
    let initial_cluster_state = match flags.initial_cluster_state {
        InitialClusterState::New => "new",
        InitialClusterState::Existing => "existing",
    };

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
        .set("initial-cluster-state", initial_cluster_state);

    arguments
        .set("client-cert-auth", true)
        .file("trusted-ca-file", &flags.client_tls.trusted_authority)
        .file("cert-file", &flags.client_tls.certificate)
        .file("key-file", &flags.client_tls.key)
        .set("peer-client-cert-auth", true)
        .file("peer-trusted-ca-file", &flags.peer_tls.trusted_authority)
        .file("peer-cert-file", &flags.peer_tls.certificate)
        .file("peer-key-file", &flags.peer_tls.key)
        .set("peer-skip-client-san-verification", true)
        .set("tls-min-version", "TLS1.2");

    arguments
        // These notifications keep the API server's watch cache current. The interval must be well
        // below the 5 minutes between compactions. kubeadm's 5 s cost a tenth of the idle CPU
        // (`docs/design/supervisors.md#polling`).
        .set("watch-progress-notify-interval", "60s")
        // The leader compares the members' compaction hashes once a minute
        // (`docs/design/etcd.md#corruption-checks`).
        .set("feature-gates", "CompactHashCheck=true")
        .set("logger", "zap")
        .set("log-format", "json");

    if let Some(bytes) = flags.quota_backend_bytes {
        // etcd keeps `snapshot-catchup-entries` writes in memory, and loads up to `snapshot-count` at
        // a start. It ignores their size, so updates of one large ConfigMap can exceed any limit. One
        // entry per MiB keeps them near the quota. The upper bounds are etcd's defaults
        // (`docs/design/etcd.md#memory`).
        let entries = (bytes >> 20).max(100);
        arguments
            .set("quota-backend-bytes", bytes)
            .set("snapshot-catchup-entries", entries.min(5_000))
            .set("snapshot-count", entries.min(10_000));
    }

    arguments.join(user, &RULES)
}
