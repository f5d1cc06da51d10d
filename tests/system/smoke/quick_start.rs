//! Runs the commands that a new user pastes: the README's quick start and the output of `up`.

use std::time::Duration;

use base_process::{ChildExit, Output, Spawn};
use test_harness::{
    LocalPlane, SMALLEST, START_TIMEOUT, assert_no_processes_left, components, manual_block, repository_root,
};

/// `cargo xtask up` may have to compile. With everything built, the quick start takes seconds.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_quick_start_in_the_readme_works() {
    // The script starts the control plane. The harness provides the directory, port and cleanup.
    let plane = LocalPlane::planned(&[]);
    let script = bash(&manual_block("quick-start"))
        .working_directory(repository_root())
        .environment("PILOTHOUSE_NAME", "test")
        .environment("PILOTHOUSE_STATE_DIR", plane.state_directory())
        .environment("PILOTHOUSE_PORT", plane.port().to_string());
    let result = run(script, BUILD_TIMEOUT).await;
    if let Err(error) = result {
        let cleanup = plane.command(&["down", "--purge"]).await;
        panic!("the quick start failed: {error}\ncleanup: {cleanup:?}");
    }
    assert_no_processes_left(&plane.state_directory(), Duration::from_secs(2)).await;
    assert!(plane.state_directory().exists(), "the quick start deletes no data");

    let purged = plane.command(&["down", "--purge"]).await;
    assert!(!plane.state_directory().exists(), "{purged:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_that_up_prints_work_without_anything_on_the_path() {
    let plane = LocalPlane::planned(&[]);
    let (components, port) = (components(), plane.port().to_string());
    let up = ["up", "--detach", "--components", components.to_str().unwrap(), "--port", &port];
    let (code, stdout, stderr) = plane.command(&[&up[..], &SMALLEST].concat()).await;
    assert_eq!(code, 0, "{stdout}{stderr}");

    // The commands are the only indented lines.
    let commands: Vec<&str> = stdout.lines().filter(|line| line.starts_with("  ")).collect();
    for program in ["kubectl ", "pilothouse "] {
        assert!(
            commands.iter().any(|line| line.trim_start().starts_with(program)),
            "no {program}in {stdout}"
        );
    }
    // `pilothouse status` fails if a busy machine takes readiness away for a moment.
    plane.until_ready(START_TIMEOUT).await;
    let empty = tempfile::tempdir().unwrap();
    let script = bash(&commands.join("\n")).working_directory(empty.path()).environment("PATH", empty.path());
    let output = run(script, START_TIMEOUT).await.unwrap_or_else(|error| panic!("{error}"));
    assert!(output.contains("kube-system") && output.contains("kube-apiserver-0"), "{output}");
}

/// A strict shell without the variables that cargo and xtask set for tests.
fn bash(script: &str) -> Spawn {
    let test_variables = [
        "CARGO_MANIFEST_",
        "CARGO_PKG_",
        "KUBECONFIG",
        "PILOTHOUSE_BINARIES",
        "PILOTHOUSE_COMPONENTS",
        "PILOTHOUSE_SUPERVISORS",
    ];
    let bash = Spawn::new("/bin/bash").arguments(["-euo", "pipefail", "-c", script]).allow_any_thread();
    test_variables.into_iter().fold(bash, Spawn::withhold_environment)
}

/// Runs a script and returns its combined output. The error contains the output too.
async fn run(script: Spawn, timeout: Duration) -> Result<String, String> {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("output");
    let mut shell = script.output(Output::Append(log.clone())).start().unwrap();
    let exit = tokio::time::timeout(timeout, shell.wait()).await;
    let output = std::fs::read_to_string(log).unwrap();
    match exit {
        Ok(Ok(ChildExit::Exited(0))) => Ok(output),
        other => Err(format!("{other:?}\n{output}")),
    }
}
