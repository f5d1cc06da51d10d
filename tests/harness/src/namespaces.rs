//! Runs a test in its own network or mount namespace, so that it cannot change the host.

use std::time::Duration;

use base_process::{ChildExit, Spawn, capture};

const INSIDE: &str = "PILOTHOUSE_TEST_IN_NAMESPACES";

/// Returns `true` if the calling test already runs in its own namespaces.
///
/// Otherwise runs the test again in a new process under unshare(1) with the flags `kinds`, panics
/// if that run fails, and returns `false`. Without root, this needs unprivileged user namespaces.
/// Call it from the test function itself, not from a spawned task.
pub async fn reexec_in_namespaces(kinds: &[&str], timeout: Duration) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let user: &[&str] = if nix::unistd::geteuid().is_root() { &[] } else { &["--user", "--map-root-user"] };
    let test = &current_test();
    let own = std::env::current_exe().expect("the path of this test");
    let spawn = Spawn::new("/usr/bin/unshare")
        .arguments(user)
        .arguments(kinds)
        .arguments([std::path::Path::new("--"), &own])
        .arguments([test, "--exact", "--nocapture", "--include-ignored", "--test-threads=1"])
        .environment(INSIDE, "yes")
        .allow_any_thread();
    let captured = capture(&spawn, timeout).await.expect("the test finishes in its namespaces");
    let output = [captured.stdout, captured.stderr].concat();
    let output = String::from_utf8_lossy(&output);
    assert_eq!(captured.exit, ChildExit::Exited(0), "{test} failed in its namespaces: {output}");
    assert!(output.contains("ok. 1 passed"), "no test is named {test}: {output}");
    println!("{output}");
    false
}

/// The full path of the running test. libtest names each test's thread after it.
fn current_test() -> String {
    std::thread::current().name().expect("called on a test's thread").to_owned()
}

/// Runs a shell command such as ip(8) or mount(8) and returns its stdout. Panics if it fails.
pub async fn shell(line: &str) -> String {
    let spawn = Spawn::new("/bin/sh").arguments(["-ec", line]).allow_any_thread();
    let captured = capture(&spawn, Duration::from_secs(20)).await.expect("the shell runs");
    assert_eq!(captured.exit, ChildExit::Exited(0), "{line}: {captured:?}");
    String::from_utf8_lossy_owned(captured.stdout)
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn finds_the_test_name() {
        assert_eq!(super::current_test(), "namespaces::tests::finds_the_test_name");
    }
}
