//! The command line of the konnectivity server, `proxy-server` of apiserver-network-proxy.

use std::net::IpAddr;
use std::path::PathBuf;

use base_names::ports;

use crate::argument::{ArgumentError, Arguments, Rules};
use crate::etcd::TlsServerFiles;
use crate::reserved::{FILE, Reservation, Reserved};

/// The inputs of the konnectivity server's command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KonnectivityFlags {
    /// The listen address for API servers, agents and health probes.
    pub bind_address: IpAddr,
    /// The listen address of the admin port, which cannot be disabled.
    pub admin_address: IpAddr,
    /// The files of the port for API servers. Any client certificate from this CA is accepted.
    pub tunnel: TlsServerFiles,
    /// The certificate of the port for agents.
    pub agent_certificate: PathBuf,
    /// The key of the port for agents.
    pub agent_key: PathBuf,
    /// The kubeconfig for token reviews and Leases.
    pub kubeconfig: PathBuf,
    /// The number of servers.
    pub replicas: u32,
}

const RESERVED_LISTEN: Reservation =
    Reservation::because("the supervisors and Services depend on the server's listeners");
const RESERVED_AGENTS: Reservation = Reservation::because("only the cluster's own agents may connect");
const RESERVED_COUNT: Reservation = Reservation::because("agents depend on it to find all servers");

const RESERVED: Reserved = &[
    ("mode", RESERVED_LISTEN),
    ("uds-name", RESERVED_LISTEN),
    ("server-port", RESERVED_LISTEN),
    ("server-bind-address", RESERVED_LISTEN),
    ("agent-port", RESERVED_LISTEN),
    ("agent-bind-address", RESERVED_LISTEN),
    ("health-*", RESERVED_LISTEN),
    ("server-cert", FILE),
    ("server-key", FILE),
    ("server-ca-cert", FILE),
    ("cluster-*", FILE),
    ("kubeconfig", FILE),
    ("agent-namespace", RESERVED_AGENTS),
    ("agent-service-account", RESERVED_AGENTS),
    ("authentication-audience", RESERVED_AGENTS),
    ("server-id", RESERVED_COUNT),
    ("server-count", RESERVED_COUNT),
    ("enable-lease-controller", RESERVED_COUNT),
    ("lease-*", RESERVED_COUNT),
    (
        "graceful-shutdown-timeout",
        Reservation::because("the supervisor drains the server before it sends SIGTERM"),
    ),
];

pub(crate) const RULES: Rules = Rules { reserved: &[RESERVED], extended: &[], supersedes: &[] };

/// Returns the konnectivity server's arguments, merged with the `user`'s extra arguments.
///
/// `--server-id` keeps its default, which is new for each start. An agent that still has a dead
/// connection would not connect to a restarted server with the same ID.
pub fn konnectivity_server(flags: &KonnectivityFlags, user: &[String]) -> Result<Vec<String>, ArgumentError> {
    let mut arguments = Arguments::default();
    arguments
        // With gRPC, the API server takes 30 s to notice that a server is down.
        .set("mode", "http-connect")
        .set("server-bind-address", flags.bind_address)
        .set("server-port", ports::KONNECTIVITY_TUNNEL)
        .file("server-cert", &flags.tunnel.certificate)
        .file("server-key", &flags.tunnel.key)
        .file("server-ca-cert", &flags.tunnel.trusted_authority);

    arguments
        .set("agent-bind-address", flags.bind_address)
        .set("agent-port", ports::KONNECTIVITY_AGENT)
        .file("cluster-cert", &flags.agent_certificate)
        .file("cluster-key", &flags.agent_key)
        .set("health-bind-address", flags.bind_address)
        .set("health-port", ports::KONNECTIVITY_HTTP)
        .set("admin-bind-address", flags.admin_address);

    arguments
        .set("agent-namespace", "kube-system")
        .set("agent-service-account", "konnectivity-agent")
        .set("authentication-audience", "system:konnectivity-server")
        .file("kubeconfig", &flags.kubeconfig)
        // Each connection of an agent costs one TokenReview, and all agents reconnect in a rollout.
        .set("kubeconfig-qps", 50)
        .set("kubeconfig-burst", 100)
        .set("server-count", flags.replicas)
        .set("enable-lease-controller", true);

    arguments
        // A kubelet is reached through the agent on its own node, and anything else through any agent.
        .set("proxy-strategies", "destHost,default")
        // By default, the agent of a dead node would be chosen for an hour. gRPC waits another 20 s
        // for the answer to a ping, and 0.36 has no flag for that.
        .set("keepalive-time", "10s")
        // 0.36.0 does not notice that a client has given up, so blocked dials would pile up. It also
        // disconnects an agent that accepts no dial for this long.
        .set("backend-dial-timeout", "10s")
        // The default of 4 logs several lines for each connection.
        .set("v", 1);

    arguments.join(user, &RULES)
}
