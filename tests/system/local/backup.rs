//! etcd-backup in a local control plane, with a real object store.

mod bad_input;
mod connection;
mod credentials;
mod drill;
mod earlier_backup;
mod earlier_timelines;
mod every_path;
mod full_etcd;
mod history;
mod import;
mod in_place;
mod large_objects;
mod lost_objects;
mod namespace;
mod obstacles;
mod outages;
mod restore;
mod revocation;
mod settings;
mod state;
mod timeline_keys;
mod times;
mod two_writers;

use std::time::Duration;

use test_harness::{Backups, LocalPlane};

/// Timeout for a start on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(180);
const BACKUP: &str = "etcd-backup-0";

async fn start(backups: &Backups, arguments: &[&str]) -> LocalPlane {
    let mut plane = backups.source(arguments);
    plane.start();
    plane.until_ready(TIMEOUT).await;
    plane
}
