//! Where a child listens. While somebody else does, its supervisor starts no other, so that the one that ended does not come back.

use std::net::TcpListener;

use base_process::ProcessHandle;
use test_harness::{Instance, open_process};

/// The port of a living child.
pub(crate) struct Port {
    child: ProcessHandle,
    address: String,
}

impl Port {
    pub(crate) fn of(instance: &Instance) -> Self {
        let flag = |name| instance.child_flag(name).expect("every controller has it");
        let address = format!("{}:{}", flag("bind-address"), flag("secure-port"));
        Self { child: open_process(instance.pid.expect("it runs")).expect("it lives"), address }
    }

    /// Takes it as soon as the child has ended, 200 ms before there can be another; none if that was quicker nevertheless.
    pub(crate) async fn take(self) -> Option<TcpListener> {
        self.child.ended().await.expect("it can be waited for");
        TcpListener::bind(self.address).ok()
    }
}
