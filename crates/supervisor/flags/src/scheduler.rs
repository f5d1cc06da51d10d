//! The command line of kube-scheduler.

use crate::KubernetesVersion;
use crate::argument::{ArgumentError, Rules};
use crate::leader_elected::{self, LeaderElectedFlags};
use crate::reserved::{EMULATION, EXITS, Reserved};

/// The inputs of kube-scheduler's command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchedulerFlags {
    /// The inputs that all leader-elected components share.
    pub common: LeaderElectedFlags,
}

const RESERVED: Reserved = &[EMULATION, ("write-config-to", EXITS)];

pub(crate) const RULES: Rules =
    Rules { reserved: &[leader_elected::RESERVED, RESERVED], extended: &[], supersedes: &[] };

/// Returns kube-scheduler's arguments, merged with the `user`'s extra arguments.
pub fn kube_scheduler(
    version: KubernetesVersion,
    flags: &SchedulerFlags,
    user: &[String],
) -> Result<Vec<String>, ArgumentError> {
    let mut arguments = flags.common.arguments();
    // The supervisor copies both flags into the `--config` file, next to which kube-scheduler ignores them.
    arguments
        .set("kube-api-qps", leader_elected::CLIENT_QPS)
        .set("kube-api-burst", leader_elected::CLIENT_BURST);
    arguments.emulate(version).join(user, &RULES)
}
