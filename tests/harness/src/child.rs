//! Inspects the child process of an instance: its arguments, its environment and its port.

use std::collections::BTreeMap;
use std::net::TcpListener;

use base_process::{ProcessHandle, ProcessIdentity};

use crate::{Instance, Replica};

/// Opens a handle that stays bound to this process even if its pid is reused.
///
/// Returns `None` if the process has exited, which is common when faults overlap.
#[must_use]
pub fn open_process(pid: u32) -> Option<ProcessHandle> {
    ProcessIdentity::of(pid).ok()??.open().ok()?
}

/// The secure port of a running controller.
///
/// A supervisor does not restart its child while another process listens on the child's port.
/// Tests use this to keep a killed leader away until the standby has taken over.
pub struct ChildPort {
    child: ProcessHandle,
    address: String,
}

impl ChildPort {
    /// Looks up the port. Panics if the child is not running.
    #[must_use]
    pub fn of(instance: &Instance) -> Self {
        let flag = |name| instance.child_flag(name).expect("every controller has this flag");
        let address = format!("{}:{}", flag("bind-address"), flag("secure-port"));
        Self { child: instance.pid.and_then(open_process).expect("the child is running"), address }
    }

    /// Binds the port as soon as the child exits. The supervisor waits 200 ms before a restart.
    /// Returns `None` if the restarted child was faster.
    pub async fn take(self) -> Option<TcpListener> {
        self.child.exited().await.expect("waiting for the child");
        TcpListener::bind(self.address).ok()
    }
}

impl Instance {
    /// The value of the child's `--FLAG=VALUE`, if set. Panics if the child is not running.
    #[must_use]
    pub fn child_flag(&self, flag: &str) -> Option<String> {
        let replica = self.replica();
        replica.arguments().expect("the child is running");
        replica.flag(flag).ok()
    }

    /// The environment that the child was started with. Panics if the child is not running.
    #[must_use]
    pub fn child_environment(&self) -> BTreeMap<String, String> {
        let variables = self.replica().environment().expect("the child is running");
        let pairs = variables.iter().filter_map(|variable| variable.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// The processes of a local instance.
    #[must_use]
    pub fn replica(&self) -> Replica {
        Replica { name: self.name.clone(), supervisor: self.supervisor_pid, child: self.pid }
    }
}
