//! Tests of `etcd-supervisor recover` that need no etcd.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use base_fs::FileLock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::{Instant, timeout};

const SOON: Duration = Duration::from_secs(20);

fn snapshots(volume: &Path) -> Vec<String> {
    let names = std::fs::read_dir(volume).unwrap().map(|entry| entry.unwrap().file_name());
    names.map(|name| name.into_string().unwrap()).filter(|name| name.contains("snapshot")).collect()
}

#[tokio::test]
async fn sigint_interrupts_a_blocked_snapshot_copy_and_removes_it() {
    let volume = tempfile::tempdir().unwrap();
    // Pretend that a supervisor is running.
    let _lock = FileLock::acquire(&volume.path().join("lock")).unwrap();

    let mut command = Command::new(env!("CARGO_BIN_EXE_etcd-supervisor"));
    command.args(["recover", "--snapshot", "-", "--data-directory"]).arg(volume.path());
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut recovering = command.spawn().unwrap();
    let copy_started = async {
        while snapshots(volume.path()).is_empty() {
            assert_eq!(recovering.try_wait().unwrap(), None);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(SOON, copy_started).await.expect("the command starts copying");

    kill(Pid::from_raw(recovering.id().cast_signed()), Signal::SIGINT).unwrap();
    let signaled = Instant::now();
    let status = loop {
        if let Some(status) = recovering.try_wait().unwrap() {
            break status;
        }
        if signaled.elapsed() > SOON {
            recovering.kill().unwrap();
            recovering.wait().unwrap();
            panic!("the command is still running after SIGINT");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };

    assert_eq!(status.code(), Some(130));
    assert_eq!(snapshots(volume.path()), Vec::<String>::new());
}
