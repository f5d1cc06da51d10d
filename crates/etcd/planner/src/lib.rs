//! How an etcd member finds its way into its cluster and stays a good member: pure decisions, and the client that acts.
//! The decisions (`planner`, `caretaker`, `defragmentation`, `departure`, `surplus`, `update`, `quorum`) take observations
//! and time as arguments; only `client`, `snapshot` and `rejoin_lock` talk. Refuses files and processes: etcd-component has those.
#![doc = include_str!("../README.md")]

mod caretaker;
mod defragmentation;
mod departure;
#[cfg(test)]
mod generated;
mod ids;
mod observation;
mod planner;
pub mod quorum;
pub mod recovery;
mod surplus;
mod update;

pub use caretaker::{LEARNER_STALL_TIMEOUT, LearnerAction, LearnerMonitor, ClusterView};
pub use defragmentation::{
    COMPACTION_INTERVAL, DISK_RESERVE, DatabaseSpace, DefragmentationPlan, DefragmentationPolicy, Defragmenter,
    MIN_STABLE_PERIOD, MemberSpace, NEAR_QUOTA_FREE_PERCENT, NEAR_QUOTA_PERCENT, DefragmentationReason, DefragmentationAction, STILL_FULL_PERCENT,
    SpaceView, DEFAULT_STABLE_PERIOD, DEFAULT_MIN_FREE_BYTES, DEFAULT_MIN_FREE_PERCENT, has_disk_space,
};
pub use departure::{
    ShutdownDecision, ELECTION_GRACE_PERIOD, PeerState, PeerIntent, LocalState, check_restart, plan_shutdown,
};
pub use ids::{ClusterId, MemberId};
pub use observation::{
    Crashes, Data, Identity, RecordEntry, ListedMember, LiveView, Observation, PeerVolume, PeerView, Quorum, Record,
    Volume, DesiredMember,
};
pub use planner::{QuarantineReason, SUSPECT_DATA_CRASHES, SUSPECT_DATA_RETRY_INTERVAL, Step, next_step};
pub use surplus::{
    Leaving, LeavingView, MemberRole, Removal, SurplusMember, SurplusView, plan_leave, plan_removal,
};
pub use update::{
    MIN_SETTLE_TIME, RolloutMember, PodState, EvictionReason, DEFAULT_SETTLE_TIME, RolloutPlan, RolloutView, RolloutPlanner, EvictionTarget,
};
