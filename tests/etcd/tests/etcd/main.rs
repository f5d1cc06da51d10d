//! The `etcd` suite: real supervisors and etcd members, without Kubernetes. It covers bootstrap,
//! data loss, recovery, hung members, shutdown, restarts for new CAs, and defragmentation.
//!
//! Run it with `cargo xtask test --suite etcd`. One test mounts small volumes and needs root.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "tests may panic and print measurements"
)]

mod harness;
mod membership;
mod pki;
mod real_size;
mod recovery;
mod restarts;
mod restore;
mod space;
