//! Setting a child's hostname, with and without privileges.
//!
//! Where the machine allows no UTS namespace, the tests check the documented error instead.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use base_process::{Captured, ChildExit, Spawn, SpawnError, capture};

const DEADLINE: Duration = Duration::from_secs(30);

async fn run(spawn: Spawn) -> Captured {
    capture(&spawn.allow_any_thread(), DEADLINE).await.unwrap()
}

/// Returns whether this user can create a UTS namespace. If not, asserts the documented error.
async fn namespaces_allowed() -> bool {
    let script = "unshare --uts true || unshare --user --map-root-user --uts true";
    if run(Spawn::new("/bin/sh").arguments(["-c", script])).await.exit == ChildExit::Exited(0) {
        return true;
    }
    let error = Spawn::new("/bin/true").hostname("etcd-0").allow_any_thread().start().unwrap_err();
    std::assert_matches!(error, SpawnError::Hostname { .. });
    false
}

/// Returns the hostname, user ID and group ID that the child sees.
async fn child_view(hostname: &str) -> String {
    let script = "cat /proc/sys/kernel/hostname; id -u; id -g";
    let captured = run(Spawn::new("/bin/sh").arguments(["-c", script]).hostname(hostname)).await;
    assert_eq!(captured.exit, ChildExit::Exited(0), "{captured:?}");
    String::from_utf8(captured.stdout).unwrap().split_ascii_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_child_gets_its_own_hostname() {
    if !namespaces_allowed().await {
        return;
    }

    let original = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let (user, group) = (nix::unistd::geteuid(), nix::unistd::getegid());
    assert_eq!(child_view("kube-apiserver-1").await, format!("kube-apiserver-1 {user} {group}"));
    assert_eq!(std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap(), original);
}

#[tokio::test]
async fn an_invalid_hostname_is_a_hostname_error() {
    let error = Spawn::new("/bin/true").hostname("x".repeat(65)).allow_any_thread().start().unwrap_err();
    std::assert_matches!(error, SpawnError::Hostname { .. });
}

/// Entering a user namespace clears the death signal, so the order of the setup steps matters.
#[tokio::test]
async fn a_child_with_a_hostname_dies_with_the_thread_that_spawned_it() {
    if !namespaces_allowed().await {
        return;
    }

    let spawned = std::thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let spawn = Spawn::new("/bin/sleep").arguments(["1000"]).hostname("etcd-0").allow_any_thread();
            let child = spawn.start().unwrap();
            let identity = child.identity().unwrap();
            // Dropping the child would kill it.
            std::mem::forget(child);
            identity
        })
    });

    let identity = spawned.join().unwrap();
    if let Some(handle) = identity.open().unwrap() {
        tokio::time::timeout(DEADLINE, handle.exited()).await.unwrap().unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn without_privileges_a_user_namespace_gives_the_hostname() {
    // Run this test binary as the user `nobody`, from a directory that the user can read.
    let directory =
        tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o755)).tempdir().unwrap();
    let program = directory.path().join("hostname-tests");
    std::fs::copy(std::env::current_exe().unwrap(), &program).unwrap();

    let captured = run(Spawn::new("/usr/bin/setpriv")
        .arguments(["--reuid=65534", "--regid=65534", "--clear-groups"])
        .arguments([program.as_os_str()])
        .arguments(["--nocapture", "hostname::a_child"]))
    .await;

    let output = String::from_utf8_lossy_owned(captured.stdout);
    assert_eq!(
        captured.exit,
        ChildExit::Exited(0),
        "{output}\n{}",
        String::from_utf8_lossy(&captured.stderr)
    );
    assert!(output.contains("2 passed"), "{output}");
}
