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

const RULES: Rules = Rules { reserved: &[leader_elected::RESERVED], extended: &[], supersedes: &[] };

/// Returns the cloud-controller-manager's arguments, merged with the `user`'s extra arguments.
pub fn cloud_controller_manager(
    flags: &CloudControllerManagerFlags,
    user: &[String],
) -> Result<Vec<String>, ArgumentError> {
    let mut arguments = flags.common.arguments();
    if let Some(name) = &flags.cluster_name {
        arguments.set("cluster-name", name);
    }
    arguments.join(user, &RULES)
}
