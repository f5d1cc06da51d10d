//! Tests of the Helm chart on real nodes. They need root.
//!
//! `cargo xtask test --suite install` runs `readme`, `--suite hosted` runs all tests that are not
//! ignored, and `--suite nightly` runs the ignored tests. Each test creates and removes its own
//! management cluster.
#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code panics on failure, prints measurements and writes files that are not secret"
)]

mod ca_rotation;
mod changes;
mod commands;
mod etcd;
mod etcd_network;
mod external_etcd;
mod faults;
mod hibernation;
mod http_proxy;
mod isolation;
mod key_rotation;
mod lifecycle;
mod management_load;
mod monitoring;
mod network_policies;
mod node_failure;
mod older_nodes;
mod only_copy;
mod platform;
mod readme;
mod recovery;
mod resize;
mod restore;
mod rollouts;
mod scoped_kubeconfigs;
mod security;
mod self_healing;
mod services;
mod shell;
mod standalone;
mod takeover;
mod tenants;
mod upgrade;
mod workers;
