//! Inspects the child process of an instance: its arguments, its environment and its port.

use std::collections::BTreeMap;
use std::net::TcpListener;

use base_process::{ProcessHandle, ProcessIdentity};

use crate::Instance;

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
        let beginning = format!("--{flag}=");
        self.read_child_proc("cmdline")
            .iter()
            .find_map(|argument| Some(argument.strip_prefix(&beginning)?.to_owned()))
    }

    /// The environment that the child was started with. Panics if the child is not running.
    #[must_use]
    pub fn child_environment(&self) -> BTreeMap<String, String> {
        let variables = self.read_child_proc("environ");
        let pairs = variables.iter().filter_map(|variable| variable.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn read_child_proc(&self, file: &str) -> Vec<String> {
        let pid = self.pid.unwrap_or_else(|| panic!("{} has no child", self.name));
        let bytes = std::fs::read(format!("/proc/{pid}/{file}")).expect("the child is running");
        bytes.split(|byte| *byte == 0).map(|part| String::from_utf8_lossy(part).into_owned()).collect()
    }
}
