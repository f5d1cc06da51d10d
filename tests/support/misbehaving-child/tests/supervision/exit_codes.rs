//! The supervisor's exit code after the child's crashes.

use base_process::ChildExit;

use crate::harness::Run;

async fn crash_until_given_up(change: impl Fn(&mut Run)) -> (ChildExit, crate::harness::Supervised) {
    let mut run = Run::new();
    run.child.exit_after = Some(1);
    change(&mut run);
    let mut supervised = run.start();
    (supervised.wait().await, supervised)
}

#[tokio::test]
async fn a_crash_loop_exits_with_the_childs_code_after_five_crashes() {
    let (exit, supervised) = crash_until_given_up(|run| run.child.exit_code = 42).await;
    assert_eq!(exit, ChildExit::Exited(42), "{}", supervised.diagnostics());
    assert_eq!(supervised.count("exits", "Exited(42) stopping=false"), 5, "{}", supervised.diagnostics());
    let message = supervised.read("termination");
    assert!(message.starts_with("exit code 42 after 4 restarts: 5 crashes within 60s"), "{message}");
}

#[tokio::test]
async fn an_unexpected_exit_with_code_zero_gives_one() {
    let (exit, supervised) = crash_until_given_up(|run| run.child.exit_code = 0).await;
    assert_eq!(exit, ChildExit::Exited(1), "{}", supervised.diagnostics());
}

#[tokio::test]
async fn codes_up_to_255_are_passed_on() {
    for code in [2, 127, 255] {
        let (exit, supervised) = crash_until_given_up(|run| run.child.exit_code = code).await;
        assert_eq!(exit, ChildExit::Exited(code), "{}", supervised.diagnostics());
    }
}

#[tokio::test]
async fn a_signal_gives_128_plus_its_number() {
    // Signal 11 is left out, because Rust handles a SIGSEGV that was only sent.
    for signal in [6, 9, 15] {
        let (exit, supervised) = crash_until_given_up(|run| run.child.die_by = Some(signal)).await;
        assert_eq!(exit, ChildExit::Exited(128 + signal), "{}", supervised.diagnostics());
        assert_eq!(supervised.count("exits", &format!("Signaled({signal}) stopping=false")), 5);
    }
}

#[tokio::test]
async fn a_missing_binary_exits_immediately_and_is_named() {
    let mut run = Run::new();
    run.program = run.path("no-such-binary");
    let mut supervised = run.start();
    assert_eq!(supervised.wait().await, ChildExit::Exited(127), "{}", supervised.diagnostics());
    let message = supervised.read("termination");
    let expected = format!(
        "exit code 127 after 0 restarts: cannot execute {}: No such file or directory (os error 2)\n",
        supervised.path("no-such-binary").display()
    );
    assert_eq!(message, expected);
}
