//! The settings of an etcd supervisor.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use etcd_planner::DefragmentationPolicy;
use net_health::ReloadBehavior::{NeedsRestart, OwnClient, Reloads};
use pki_certificates::{Authority, Profile};
use supervisor_lifecycle::{CleanExits, Configuration};
use supervisor_runtime::Credentials;

use crate::cluster::MemberSource;
use crate::record::RecordStore;

/// Settings of one member.
#[derive(Debug, Clone)]
pub struct EtcdConfiguration {
    /// The volume, which holds etcd's data directory and the supervisor's own files.
    pub data_directory: PathBuf,
    /// The cluster record, shared by all members' supervisors.
    pub cluster_record: RecordStore,
    /// The desired members, including this one.
    pub members: MemberSource,
    /// The address on which etcd listens.
    pub listen_address: IpAddr,
    /// Port of etcd's own HTTP endpoints.
    pub http_port: u16,
    /// The database size at which etcd rejects writes. `None` selects etcd's default.
    pub quota_backend_bytes: Option<u64>,
    /// How long a Pod must remain the next one to update before it is evicted. See
    /// [`DEFAULT_SETTLE_TIME`](etcd_planner::DEFAULT_SETTLE_TIME).
    pub update_settle_time: Duration,
    /// When to defragment. With `None`, members are defragmented only once they reach the quota.
    pub defragmentation: Option<DefragmentationPolicy>,
    /// Whether to wait for a backup or snapshot where an empty cluster would be bootstrapped.
    pub await_restore: bool,
    /// The first Service subnet, as Kubernetes prints it. A snapshot with another one is rejected.
    pub restore_service_subnet: Option<String>,
    /// With `await_restore`, the name of the API servers' KMS provider, if they have one. Other
    /// control planes do not pass it, because a change would replace all members.
    pub restore_kms_name: Option<String>,
    /// If the first snapshot is from an imported cluster, the chart values to compare it with.
    pub import_values: Option<serde_json::Value>,
}

/// The certificates that etcd needs. It reloads certificates on each handshake, but reads trust
/// bundles only at startup.
pub const CREDENTIALS: Credentials = Credentials {
    certificates: &[
        (Profile::EtcdServer, Reloads),
        (Profile::EtcdPeer, Reloads),
        (Profile::EtcdMemberClient, OwnClient),
    ],
    shared_keys: &[],
    bundles: &[(Authority::Etcd, NeedsRestart), (Authority::EtcdPeer, NeedsRestart)],
};

/// etcd serves nothing until it has read its database or received a new one from the leader. If it
/// is killed earlier, it starts over. This allows for 8 GiB, etcd's suggested maximum, at 5 MiB/s.
pub(crate) const STARTUP_TIMEOUT: Duration = Duration::from_mins(30);

impl EtcdConfiguration {
    /// The default lifecycle settings. The shutdown delay, the shutdown and the final leader check
    /// fit into the Pod's grace period of 120 s.
    #[must_use]
    pub fn policy() -> Configuration {
        let mut policy = Configuration::new(CleanExits::EXIT_ZERO_OR_SIGTERM);
        let timings = &mut policy.timings;
        timings.max_shutdown_delay = Duration::from_secs(85);
        // etcd needs up to 7 s to close client streams and 7 s to transfer leadership.
        timings.shutdown_timeout = Duration::from_secs(25);
        timings.liveness_timeout = Duration::from_secs(10);
        timings.startup_timeout = STARTUP_TIMEOUT;
        policy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_timeout_covers_the_largest_database_on_a_slow_disk() {
        let mib_per_second = 8 * 1024 / EtcdConfiguration::policy().timings.startup_timeout.as_secs();
        assert!(mib_per_second < 5, "{mib_per_second}");
    }

    /// A restart waits as long as it would break the quorum, and the certificate could expire
    /// first.
    #[test]
    fn no_certificate_renewal_needs_a_restart() {
        assert!(CREDENTIALS.certificates.iter().all(|(_, reload)| *reload != NeedsRestart));
    }
}
