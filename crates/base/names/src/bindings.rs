//! The bindings in the hosted cluster that cluster-bootstrap maintains and a restore corrects.

/// The `ClusterRoleBinding` of the current admin kubeconfigs.
pub const ADMINISTRATORS: &str = "pilothouse:cluster-admins";
/// The start of the name of every binding of a scoped kubeconfig.
pub const CLIENT_PREFIX: &str = "pilothouse:client:";
/// The field manager of cluster-bootstrap.
pub const FIELD_MANAGER: &str = "pilothouse-cluster-bootstrap";
