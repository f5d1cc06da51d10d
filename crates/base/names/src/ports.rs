//! Container ports. Local instances share one machine, so `pilothouse up` assigns them other ports.

/// kube-apiserver's secure port.
pub const KUBE_APISERVER: u16 = 6443;
/// etcd's gRPC client port.
pub const ETCD_CLIENT: u16 = 2379;
/// etcd's peer port.
pub const ETCD_PEER: u16 = 2380;
/// etcd's HTTP port for health and metrics. It requires the same client certificate as gRPC.
pub const ETCD_HTTP: u16 = 2381;
/// kube-controller-manager's secure port.
pub const KUBE_CONTROLLER_MANAGER: u16 = 10257;
/// cloud-controller-manager's secure port.
pub const CLOUD_CONTROLLER_MANAGER: u16 = 10258;
/// kube-scheduler's secure port.
pub const KUBE_SCHEDULER: u16 = 10259;
/// The konnectivity server's port for API servers. It requires a front-proxy client certificate.
pub const KONNECTIVITY_TUNNEL: u16 = 8131;
/// The konnectivity server's port for agents. It requires an agent's token.
pub const KONNECTIVITY_AGENT: u16 = 8132;
/// The konnectivity server's plain HTTP port for health and metrics.
pub const KONNECTIVITY_HTTP: u16 = 8092;
/// The health endpoints of every Pilothouse supervisor and service.
pub const HEALTH: u16 = 8686;
/// The certificate authority's HTTPS port.
pub const CERTIFICATE_AUTHORITY: u16 = 8443;
