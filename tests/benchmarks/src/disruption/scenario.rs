//! The rows of the disruption benchmark, their names and their victims. `actions` applies them.

use anyhow::Result;
use base_names::Component;
use serde::{Deserialize, Serialize};
use test_harness::hosted::{PodView, node_of};

use super::side::{Kind, Side};

/// A change or failure that is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Scenario {
    /// An upgrade from the previous minor version. Plain Pods use `kubectl set image`.
    MinorUpgrade,
    /// No change, as a control.
    Nothing,
    /// `kubectl rollout restart` of the API servers.
    ApiServersRolled,
    /// An API server rollout with `apiServer.shutdown.sendRetryAfter`, which is off by default.
    ApiServersRolledWithRetryAfter,
    /// An API server rollout with 20 times the watches and 1/20 of the requests.
    ManyWatchesMoved,
    /// `kubectl rollout restart` of both controllers.
    ControllersRolled,
    /// `kubectl rollout restart` of etcd.
    EtcdRolled,
    /// `kubectl drain` of a node with an API server and without the etcd leader.
    NodeDrained,
    /// A power cut of such a node for 20 s.
    NodeKilled,
    /// SIGKILL of the leading controller manager.
    ControllerKilled,
    /// SIGKILL of the leading controller manager and its supervisor, as in an OOM kill.
    ControllerContainerKilled,
    /// SIGSTOP of the leading controller manager for 20 s.
    ControllerFrozen,
    /// SIGKILL of an API server.
    ApiServerKilled,
    /// SIGSTOP of an API server for 20 s.
    ApiServerFrozen,
    /// `kubectl rollout restart` of a single API server.
    OnlyApiServerRolled,
    /// SIGKILL of a single API server.
    OnlyApiServerKilled,
    /// `kubectl delete pod` of the etcd leader.
    EtcdLeaderStopped,
    /// SIGKILL of the etcd leader.
    EtcdLeaderKilled,
    /// SIGSTOP of the etcd leader for 20 s. The kernel keeps acknowledging TCP packets.
    EtcdLeaderFrozen,
    /// Scaling etcd from three members to five, three, one and three.
    EtcdScaled,
    /// A rotation of the service account key.
    ServiceAccountKeyReplaced,
    /// A rotation of the encryption key, which re-encrypts every Secret.
    EncryptionKeyReplaced,
    /// A rotation of all CAs. Clients receive the new kubeconfig.
    CertificateAuthoritiesReplaced,
    /// Automatic renewal of every certificate. Plain Pods are restarted, as kubeadm requires.
    CertificatesRenewed,
    /// 300 to 400 ms per flush on the disk of the etcd leader.
    LeaderDiskSlow,
    /// The same on the disks of all members.
    AllDisksSlow,
    /// One CPU limit for all Pods together, which covers their idle use but not the load.
    TooLittleCpu,
    /// The same with half of their idle use.
    FarTooLittleCpu,
    /// No change, while clients write as fast as they can.
    PeakWrites,
}

/// The Pod or node that a change affects.
#[derive(Debug, Clone)]
pub(crate) enum Victim {
    None,
    Pod(PodView),
    Node(u8),
}

impl Victim {
    /// Returns the affected node.
    pub(crate) fn node(&self) -> Option<u8> {
        match self {
            Self::None => None,
            Self::Pod(pod) => Some(node_of(pod)),
            Self::Node(node) => Some(*node),
        }
    }
}

impl Scenario {
    /// All changes, in the order in which they are measured.
    pub(crate) const ALL: [Self; 29] = [
        // This comes first, so that all other changes run on the newest version.
        Self::MinorUpgrade,
        Self::Nothing,
        Self::ApiServersRolled,
        Self::ApiServersRolledWithRetryAfter,
        Self::ManyWatchesMoved,
        Self::ControllersRolled,
        Self::NodeDrained,
        Self::NodeKilled,
        Self::ControllerKilled,
        Self::ControllerContainerKilled,
        Self::ControllerFrozen,
        Self::ApiServerKilled,
        Self::ApiServerFrozen,
        Self::OnlyApiServerRolled,
        Self::OnlyApiServerKilled,
        Self::EtcdRolled,
        Self::EtcdLeaderStopped,
        Self::EtcdLeaderKilled,
        Self::EtcdLeaderFrozen,
        Self::EtcdScaled,
        Self::ServiceAccountKeyReplaced,
        Self::EncryptionKeyReplaced,
        Self::CertificateAuthoritiesReplaced,
        Self::CertificatesRenewed,
        Self::LeaderDiskSlow,
        Self::AllDisksSlow,
        Self::TooLittleCpu,
        Self::FarTooLittleCpu,
        Self::PeakWrites,
    ];

    /// Returns whether a part is slow. These rows have a lighter load, and nodes with their own disks.
    pub(crate) fn is_slowness(self) -> bool {
        matches!(self, Self::LeaderDiskSlow | Self::AllDisksSlow | Self::TooLittleCpu | Self::FarTooLittleCpu)
    }

    /// Returns the factor by which watches are multiplied and the request rate is divided.
    pub(crate) fn watch_factor(self) -> u8 {
        if self == Self::ManyWatchesMoved { 20 } else { 1 }
    }

    /// Returns whether the change runs with a single API server.
    pub(crate) fn uses_single_api_server(self) -> bool {
        matches!(self, Self::OnlyApiServerRolled | Self::OnlyApiServerKilled)
    }

    /// Returns whether the change applies to `kind`. The page explains the exceptions.
    pub(crate) fn applies_to(self, kind: Kind) -> bool {
        match self {
            Self::EtcdScaled
            | Self::ServiceAccountKeyReplaced
            | Self::EncryptionKeyReplaced
            | Self::CertificateAuthoritiesReplaced
            | Self::ControllerContainerKilled
            | Self::ApiServersRolledWithRetryAfter
            | Self::NodeKilled => kind != Kind::Baseline,
            _ => true,
        }
    }

    /// Returns the name in tables and plots.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nothing => "no change for 20 s",
            Self::ApiServersRolled => "API servers rolled",
            Self::ApiServersRolledWithRetryAfter => "API servers rolled, Retry-After",
            Self::ManyWatchesMoved => "API servers rolled, many watches",
            Self::ControllersRolled => "controllers rolled",
            Self::EtcdRolled => "etcd rolled",
            Self::NodeDrained => "node drained",
            Self::NodeKilled => "node dead for 20 s",
            Self::ControllerKilled => "leading controller killed",
            Self::ControllerFrozen => "leading controller frozen for 20 s",
            Self::ControllerContainerKilled => "leading controller's container killed",
            Self::ApiServerKilled => "API server killed",
            Self::ApiServerFrozen => "API server frozen for 20 s",
            Self::OnlyApiServerRolled => "single API server rolled",
            Self::OnlyApiServerKilled => "single API server killed",
            Self::EtcdLeaderStopped => "etcd leader stopped",
            Self::EtcdLeaderKilled => "etcd leader killed",
            Self::EtcdLeaderFrozen => "etcd leader frozen for 20 s",
            Self::EtcdScaled => "etcd scaled 3-5-3-1-3",
            Self::ServiceAccountKeyReplaced => "service account key rotated",
            Self::EncryptionKeyReplaced => "encryption key rotated",
            Self::CertificateAuthoritiesReplaced => "all CAs rotated",
            Self::MinorUpgrade => "minor version upgraded",
            Self::CertificatesRenewed => "all certificates renewed",
            Self::LeaderDiskSlow => "slow disk under the etcd leader",
            Self::AllDisksSlow => "all disks slow",
            Self::TooLittleCpu => "too little CPU",
            Self::FarTooLittleCpu => "far too little CPU",
            Self::PeakWrites => "peak writes",
        }
    }

    /// Chooses the victim. Call this before the load starts.
    pub(crate) async fn victim(self, side: &Side<'_>) -> Result<Victim> {
        Ok(match self {
            Self::MinorUpgrade
            | Self::Nothing
            | Self::ApiServersRolled
            | Self::ApiServersRolledWithRetryAfter
            | Self::ManyWatchesMoved
            | Self::OnlyApiServerRolled
            | Self::ControllersRolled
            | Self::EtcdRolled
            | Self::EtcdScaled
            | Self::ServiceAccountKeyReplaced
            | Self::EncryptionKeyReplaced
            | Self::CertificateAuthoritiesReplaced
            | Self::CertificatesRenewed
            | Self::AllDisksSlow
            | Self::TooLittleCpu
            | Self::FarTooLittleCpu
            | Self::PeakWrites => Victim::None,
            Self::NodeDrained => Victim::Node(side.node_to_drain().await?),
            Self::NodeKilled => {
                let node = side.node_to_drain().await?;
                side.move_leases_off(node).await;
                Victim::Node(node)
            }
            Self::ControllerKilled | Self::ControllerContainerKilled | Self::ControllerFrozen => {
                Victim::Pod(side.plane.leader(1, Component::KubeControllerManager).await)
            }
            Self::ApiServerKilled | Self::OnlyApiServerKilled | Self::ApiServerFrozen => {
                Victim::Pod(side.plane.pods_of(Component::KubeApiserver).await.remove(0))
            }
            Self::EtcdLeaderStopped
            | Self::EtcdLeaderKilled
            | Self::EtcdLeaderFrozen
            | Self::LeaderDiskSlow => Victim::Pod(side.etcd_leader().await?),
        })
    }
}
