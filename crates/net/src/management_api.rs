//! A client for the management cluster, the Kubernetes cluster that hosts the control plane.
//!
//! It accesses objects by name in the Pod's own namespace, so that RBAC rules can be restricted to
//! those names. The only exceptions are lists, evictions of Pods, and Events.

mod access;
mod breaker;
mod delete;
mod error;
mod event;
mod evict;
mod follow;
mod object;
mod pod;
mod service;

pub use access::{ManagementAccess, ManagementApi};
pub use delete::{
    check_deletion, delete_claim, delete_pod, delete_unchanged, delete_without_dependents,
    is_claim_terminating,
};
pub use error::ManagementError;
pub use event::{PodReference, create_warning_event};
pub use evict::{Evicted, evict};
pub use follow::{Followed, follow, follow_all};
pub use object::{Creation, Object, create_only, find, list, merge_patch, replace};
pub use pod::PodExt;
pub use service::load_balancer;
