//! All clients of etcd, and the files on a member's volume that several programs use.
//!
//! [`MemberClient`] wraps the membership, status and maintenance APIs, and returns the observation
//! types of `etcd-planner`. [`etcd_client()`] returns a client of the underlying library. Retries are
//! left to the caller.

pub mod in_place;
pub mod staging;
pub mod volume;

mod client;
mod connect;
mod data;
mod entries;
mod error;
mod objects;
mod pages;
mod probe;
mod rejoin_lock;
mod scan;
mod usage;

pub use client::{
    Access, Alarms, DEFRAGMENT_TIMEOUT, MemberClient, MemberStatus, SnapshotStream, URGENT_DEFRAGMENTATION,
};
pub use connect::{
    etcd_client, etcd_client_for_address, etcd_client_for_address_without_timeout,
    etcd_client_without_timeout,
};
pub use data::ChangeReader;
pub use entries::Entry;
pub use error::{ConnectError, EtcdError, describe_error, is_certificate_rejection, is_denial};
pub use pages::EtcdPages;
pub use probe::probe_read;
pub use rejoin_lock::{LockAttempt, RejoinLock};
pub use scan::RangeScan;
