//! The command line of any cloud-controller-manager built on k8s.io/cloud-provider. The user
//! selects and configures the cloud with extra arguments.

use crate::argument::{ArgumentError, Rules};
use crate::leader_elected::{self, LeaderElectedFlags};

/// The inputs of a cloud-controller-manager's command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudControllerManagerFlags {
    /// The inputs that all leader-elected components share.
    pub common: LeaderElectedFlags,
    /// The cluster name used for cloud resources.
    pub cluster_name: Option<String>,
}

const RULES: Rules = Rules {
    reserved: &[leader_elected::RESERVED],
    extended: &[],
    // With the user's `--cluster-cidr`, routes can work, so they keep upstream's default, which is on.
    supersedes: &[("cluster-cidr", "configure-cloud-routes")],
};

/// Returns the cloud-controller-manager's arguments, merged with the `user`'s extra arguments.
pub fn cloud_controller_manager(
    flags: &CloudControllerManagerFlags,
    user: &[String],
) -> Result<Vec<String>, ArgumentError> {
    let mut arguments = flags.common.arguments();
    if let Some(name) = &flags.cluster_name {
        arguments.set("cluster-name", name);
    }

    // With routes on and no `--cluster-cidr`, the leader exits on every cloud that has routes
    // (`docs/design/nodes.md#cloud-routes`).
    arguments.set("configure-cloud-routes", false);

    arguments.join(user, &RULES)
}
