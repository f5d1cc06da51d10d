//! Supervises one etcd member. This crate observes the member and its peers, passes the
//! observations to `etcd-planner`, and carries out the planner's decisions.
//!
//! Each module depends only on modules in the rows below it:
//!
//! | Modules | Purpose |
//! |---|---|
//! | `supervisor` | The `Supervised` implementation. Starts the background tasks for each etcd process. |
//! | `rollout`, `lost_volume` | On the leader: evict outdated Pods, and replace the volumes of deleted nodes. |
//! | `defrag` | Frees space in the database, and clears the NOSPACE alarm. |
//! | `alarms`, `quota` | Report etcd's alarms, and restart a full etcd with a higher quota. |
//! | `risks` | On the leader: reports what a single event would destroy. |
//! | `membership` | Bootstraps, joins and leaves the cluster. Promotes and removes members. |
//! | `recovery`, `health` | Disaster recovery and probes. |
//! | `member`, `child` | State that lasts as long as the supervisor, and state of one etcd process. |
//! | `volume`, `configuration`, `error`, `preflight`, `snapshot`, `remedy`, `status_line` | Files, settings and helpers. |
//! | `cluster`, `record` | The desired members, clients for them, and the cluster record. |

mod alarms;
mod child;
mod cluster;
mod configuration;
mod defrag;
mod denial;
mod error;
mod health;
mod lost_volume;
mod member;
mod membership;
mod peer_trust;
mod preflight;
mod quota;
mod quota_limit;
pub mod record;
mod recovery;
mod remedy;
mod risks;
mod rollout;
mod snapshot;
mod status_line;
mod supervisor;
mod volume;

pub use configuration::EtcdConfiguration;
pub use preflight::{PreflightCommand, PreflightError};
pub use recovery::{DEFAULT_BUMP_REVISION, RecoverCommand, Snapshot};
pub use snapshot::SnapshotCommand;
pub use supervisor::EtcdSupervisor;
