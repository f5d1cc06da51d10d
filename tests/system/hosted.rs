//! Tests of the Helm chart on real nodes. They need root.
//!
//! Run them with `cargo xtask test --suite hosted`. `--long` adds the ignored tests. Each test
//! creates and removes its own management cluster.

mod autoscaling;
mod backup;
mod causes;
mod cgroup_v2;
mod changes;
mod cluster_api;
mod commands;
mod compatibility;
mod demo;
mod etcd;
mod explorer;
mod flux;
mod hibernation;
mod http_proxy;
mod ipv6;
mod isolation;
mod keys;
mod lifecycle;
mod management_load;
mod monitoring;
mod network_policies;
mod node_failure;
mod older_nodes;
mod oldest_cluster;
mod pause;
mod platform;
mod readme;
mod resize;
mod rollouts;
mod routes;
mod self_healing;
mod services;
mod shell;
mod standalone;
mod takeover;
mod tenants;
mod test_nodes;
mod upgrade;
mod user_access;
mod workers;
