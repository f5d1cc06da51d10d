//! Real supervisors and etcd members, mostly without Kubernetes. It covers bootstrap,
//! data loss, recovery, hung members, shutdown, restarts for new CAs, and defragmentation.
//!
//! Run it with `cargo xtask test --suite local -- etcd::`.

mod downgrade;
mod external;
mod harness;
mod history;
mod kine;
pub(super) mod leader;
mod membership;
mod only_member;
mod pki;
mod quorum;
mod real_size;
mod recover_command;
mod recovery;
mod restarts;
mod restore;
mod scans;
mod space;
