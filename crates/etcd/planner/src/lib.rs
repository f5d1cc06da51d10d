//! Decides what the etcd supervisor does next. Observations and the time are arguments. No I/O.
//!
#![doc = include_str!("../README.md")]

mod defragmentation;
mod disk;
pub mod encryption;
pub mod health;
mod ids;
mod leadership;
mod learners;
mod lost_volume;
mod observation;
mod preconditions;
#[cfg(test)]
mod proptest_config;
pub mod quorum;
mod quota;
pub mod recovery;
mod rollout;
mod scale_down;
mod shutdown;
mod startup;
pub mod stored;
pub mod stranded;

pub use defragmentation::{
    DatabaseSpace, DefragmentationAction, DefragmentationPlan, DefragmentationPolicy, Defragmenter,
    Interruption, MemberCapacity, MemberSpace, SpaceView,
};
pub use disk::{DiskMonitor, DiskState, HUNG_FLUSH, SLOW_FLUSH};
pub use ids::{ClusterId, MemberId};
pub use leadership::{HandoverPlanner, HandoverView, Successor, choose_successor};
pub use learners::{ClusterView, LEARNER_STALL_TIMEOUT, LearnerAction, LearnerMonitor};
pub use lost_volume::{Placement, VolumeEvidence, VolumePolicy, VolumeVerdict};
pub use observation::{
    Crashes, Data, DesiredMember, Identity, ListedMember, LiveView, NameOwner, Observation, PeerView,
    PeerVolume, Quorum, Record, RecordEntry, Volume,
};
pub use preconditions::{ShutdownStep, needs_disk_space, plan_shutdown_step};
pub use quota::{QuotaPlanner, QuotaRestart, QuotaView, quota_for_volume};
pub use rollout::{
    CRASH_PAUSE, EvictionReason, EvictionTarget, PodState, RolloutMember, RolloutPlan, RolloutPlanner,
    RolloutView, UnreachedMember,
};
pub use scale_down::{
    Leaving, LeavingView, MemberRole, Removal, SurplusMember, SurplusView, plan_leave, plan_removal,
};
pub use shutdown::{
    ELECTION_GRACE_PERIOD, LocalState, PeerIntent, PeerState, QuorumAtRisk, ShutdownDecision, check_restart,
    plan_shutdown,
};
pub use startup::{LostMajority, QuarantineReason, Step, lost_majority, next_step};
