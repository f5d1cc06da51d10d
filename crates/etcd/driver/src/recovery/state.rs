//! The recovery state that lasts as long as the supervisor.

use std::cell::Cell;
use std::path::Path;

use supervisor_runtime::RestartRequester;

use super::etcdutl::Etcdutl;

/// Shared by the recovery monitor, which runs with etcd, and the steps, which run between
/// processes.
pub(crate) struct Recovery {
    pub(super) restart: RestartRequester,
    pub(super) etcdutl: Etcdutl,
    /// Whether the most recent etcd process applied its whole log to its database.
    pub(super) replayed: Cell<bool>,
}

impl Recovery {
    pub(crate) fn new(restart: RestartRequester, etcd: &Path) -> Self {
        Self { restart, etcdutl: Etcdutl::next_to(etcd), replayed: Cell::new(false) }
    }
}
