//! Client for etcd's membership, status and maintenance APIs. It returns the observation types of
//! `etcd-planner`. Every request has a timeout, and retries are left to the caller.

pub mod staging;

mod client;
mod data;
mod error;
mod rejoin_lock;

pub use client::{Alarms, DEFRAGMENT_TIMEOUT, MemberClient, MemberStatus, SnapshotStream};
pub use error::{EtcdError, describe_error};
pub use rejoin_lock::{LockAttempt, RejoinLock};
