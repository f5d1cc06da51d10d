//! The table of certificate profiles. No I/O.

use std::time::Duration;

use base_status::ReloadBehavior::{NeedsRestart, OwnClient, Reloads, ReloadsLate};

use super::{CommonName, NameRule, Profile, ProfileRow, Usage};
use crate::{Authority, identities};

const HOUR: u64 = 3600;
/// Three days: long enough to outlast an outage on a weekend, and short enough that a stolen
/// certificate soon expires.
const COMPONENT_LIFETIME: Duration = Duration::from_secs(72 * HOUR);
/// One year, because users copy kubeconfigs.
const ADMIN_LIFETIME: Duration = Duration::from_secs(365 * 24 * HOUR);
/// One hour, because only a CA rotation revokes a certificate in `system:masters`.
const EMERGENCY_LIFETIME: Duration = Duration::from_secs(HOUR);
/// Thirty days, so that metrics keep working during an outage that expires other certificates.
const METRICS_LIFETIME: Duration = Duration::from_secs(30 * 24 * HOUR);
/// One year, as with kubeadm. Node certificates are not renewed automatically.
const NODE_LIFETIME: Duration = ADMIN_LIFETIME;
/// One year, for certificates whose renewal ends every `kubectl logs -f`: kube-apiserver closes all
/// kubelet connections when it loads a new client certificate, and the konnectivity server must
/// restart. Each new Pod gets new certificates, so only a Pod that runs for months renews them.
const STREAM_LIFETIME: Duration = ADMIN_LIFETIME;
/// The shortest lifetime of a certificate that is reloaded within seconds. It leaves time for a few
/// renewal attempts.
const MIN_LIFETIME: Duration = Duration::from_secs(10);
/// The shortest lifetime of a certificate that client-go loads. client-go reloads client
/// certificates every 5 minutes (`transport/cert_rotation.go`). Half of the lifetime must be longer
/// than that.
const MIN_CLIENT_GO_LIFETIME: Duration = Duration::from_secs(12 * 60);

const SERVER: &[Usage] = &[Usage::Server];
const CLIENT: &[Usage] = &[Usage::Client];
const BOTH: &[Usage] = &[Usage::Server, Usage::Client];

/// A row for a serving certificate with the instance's names, which its consumer reloads.
const fn serving(
    profile: Profile,
    name: &'static str,
    authority: Authority,
    used_by: &'static str,
) -> ProfileRow {
    ProfileRow {
        profile,
        name,
        authority,
        common_name: CommonName::Instance,
        organization: None,
        usages: SERVER,
        names: NameRule::Instance,
        default_lifetime: COMPONENT_LIFETIME,
        minimum_lifetime: MIN_LIFETIME,
        reload: Reloads,
        used_by,
    }
}

/// A row for a client certificate of `user`, which its consumer reloads.
const fn client(
    profile: Profile,
    name: &'static str,
    authority: Authority,
    user: &'static str,
    used_by: &'static str,
) -> ProfileRow {
    ProfileRow {
        common_name: CommonName::Fixed(user),
        usages: CLIENT,
        names: NameRule::None,
        ..serving(profile, name, authority, used_by)
    }
}

/// A row for a client certificate from the cluster CA that client-go loads, and so reloads late.
const fn client_go(
    profile: Profile,
    name: &'static str,
    user: &'static str,
    used_by: &'static str,
) -> ProfileRow {
    ProfileRow {
        minimum_lifetime: MIN_CLIENT_GO_LIFETIME,
        reload: ReloadsLate,
        ..client(profile, name, Authority::Cluster, user, used_by)
    }
}

/// Rows are in the order of [`Profile`], which a test checks.
pub(super) const TABLE: [ProfileRow; 25] = [
    serving(Profile::EtcdServer, "etcd-server", Authority::Etcd, "etcd --cert-file, at every handshake"),
    ProfileRow {
        usages: BOTH,
        ..serving(
            Profile::EtcdPeer,
            "etcd-peer",
            Authority::EtcdPeer,
            "etcd --peer-cert-file, at every handshake",
        )
    },
    ProfileRow {
        reload: OwnClient,
        ..client(
            Profile::EtcdMemberClient,
            "etcd-member-client",
            Authority::Etcd,
            identities::ETCD_MEMBER_USER,
            "etcd-supervisor",
        )
    },
    ProfileRow {
        names: NameRule::ApiServer,
        ..serving(
            Profile::ApiserverServing,
            "apiserver-serving",
            Authority::Cluster,
            "kube-apiserver --tls-cert-file, by watching the file",
        )
    },
    client(
        Profile::ApiserverEtcdClient,
        "apiserver-etcd-client",
        Authority::Etcd,
        identities::ETCD_CLIENT_USER,
        "the API server's supervisor, at every handshake with etcd",
    ),
    ProfileRow {
        organization: Some(identities::KUBELET_CLIENTS_GROUP),
        default_lifetime: STREAM_LIFETIME,
        ..client_go(
            Profile::ApiserverKubeletClient,
            "apiserver-kubelet-client",
            identities::KUBELET_CLIENT_USER,
            "kube-apiserver --kubelet-client-certificate, every 5 minutes",
        )
    },
    client(
        Profile::ApiserverFrontProxyClient,
        "apiserver-front-proxy-client",
        Authority::FrontProxy,
        identities::FRONT_PROXY_USER,
        "kube-apiserver --proxy-client-cert-file, by watching the file",
    ),
    client_go(
        Profile::ControllerManagerClient,
        "controller-manager-client",
        identities::CONTROLLER_MANAGER_USER,
        "kube-controller-manager --kubeconfig, every 5 minutes",
    ),
    serving(
        Profile::ControllerManagerServing,
        "controller-manager-serving",
        Authority::Cluster,
        "kube-controller-manager --tls-cert-file, by watching the file",
    ),
    client_go(
        Profile::SchedulerClient,
        "scheduler-client",
        identities::SCHEDULER_USER,
        "kube-scheduler --kubeconfig, every 5 minutes",
    ),
    serving(
        Profile::SchedulerServing,
        "scheduler-serving",
        Authority::Cluster,
        "kube-scheduler --tls-cert-file, by watching the file",
    ),
    client_go(
        Profile::CloudControllerManagerClient,
        "cloud-controller-manager-client",
        identities::CLOUD_CONTROLLER_MANAGER_USER,
        "cloud-controller-manager --kubeconfig, every 5 minutes",
    ),
    serving(
        Profile::CloudControllerManagerServing,
        "cloud-controller-manager-serving",
        Authority::Cluster,
        "cloud-controller-manager --tls-cert-file, by watching the file",
    ),
    client_go(
        Profile::KonnectivityClient,
        "konnectivity-client",
        identities::KONNECTIVITY_USER,
        "proxy-server --kubeconfig, every 5 minutes",
    ),
    ProfileRow {
        names: NameRule::Konnectivity,
        default_lifetime: STREAM_LIFETIME,
        reload: NeedsRestart,
        ..serving(
            Profile::KonnectivityAgentServing,
            "konnectivity-agent-serving",
            Authority::Cluster,
            "proxy-server --cluster-cert, at startup",
        )
    },
    // The front-proxy CA signs this certificate, because tenants could impersonate the server with a
    // certificate from the cluster CA.
    ProfileRow {
        default_lifetime: STREAM_LIFETIME,
        reload: NeedsRestart,
        ..serving(
            Profile::KonnectivityTunnelServing,
            "konnectivity-tunnel-serving",
            Authority::FrontProxy,
            "proxy-server --server-cert, at startup",
        )
    },
    ProfileRow {
        organization: Some(identities::MASTERS_GROUP),
        reload: OwnClient,
        ..client(
            Profile::ClusterBootstrapClient,
            "cluster-bootstrap-client",
            Authority::Cluster,
            identities::CLUSTER_BOOTSTRAP_USER,
            "cluster-bootstrap",
        )
    },
    ProfileRow {
        reload: OwnClient,
        ..client(
            Profile::EtcdBackupClient,
            "etcd-backup-client",
            Authority::Etcd,
            identities::ETCD_BACKUP_USER,
            "etcd-backup",
        )
    },
    ProfileRow {
        organization: Some(identities::ADMINISTRATORS_GROUP),
        reload: OwnClient,
        default_lifetime: ADMIN_LIFETIME,
        ..client(
            Profile::Administrator,
            "administrator",
            Authority::Cluster,
            identities::ADMINISTRATOR_USER,
            "administrators, through the admin kubeconfig",
        )
    },
    ProfileRow {
        organization: Some(identities::MASTERS_GROUP),
        reload: OwnClient,
        default_lifetime: EMERGENCY_LIFETIME,
        ..client(
            Profile::EmergencyAdministrator,
            "emergency-administrator",
            Authority::Cluster,
            identities::EMERGENCY_USER,
            "operators, through `pilothouse kubeconfig --emergency`",
        )
    },
    ProfileRow {
        reload: OwnClient,
        ..serving(
            Profile::CertificateAuthorityServing,
            "certificate-authority-serving",
            Authority::Internal,
            "certificate-authority, at every handshake",
        )
    },
    ProfileRow {
        organization: Some(identities::MONITORING_GROUP),
        default_lifetime: METRICS_LIFETIME,
        ..client(
            Profile::MetricsClient,
            "metrics-client",
            Authority::Cluster,
            identities::METRICS_USER,
            "Prometheus, through the metrics client Secret",
        )
    },
    ProfileRow {
        common_name: CommonName::Node,
        organization: Some(identities::NODES_GROUP),
        default_lifetime: NODE_LIFETIME,
        ..client_go(
            Profile::NodeClient,
            "node-client",
            identities::NODE_USER_PREFIX,
            "kubelet --kubeconfig, every 5 minutes",
        )
    },
    ProfileRow {
        default_lifetime: NODE_LIFETIME,
        ..serving(
            Profile::NodeServing,
            "node-serving",
            Authority::Cluster,
            "kubelet tlsCertFile, by watching the file",
        )
    },
    ProfileRow {
        default_lifetime: NODE_LIFETIME,
        ..client_go(
            Profile::KubeProxyClient,
            "kube-proxy-client",
            identities::KUBE_PROXY_USER,
            "kube-proxy --kubeconfig, every 5 minutes",
        )
    },
];
