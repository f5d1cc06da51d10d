//! Fails a suite whose filters select no test. libtest reports success in that case.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::program;

/// The options of libtest whose value is the next argument.
const WITH_VALUE: [&str; 5] = ["--skip", "--test-threads", "--format", "--color", "--logfile"];

/// Returns the names of the tests that a `cargo test ... --` command would run.
pub(super) fn list(test: &Command) -> Result<Vec<String>> {
    let mut command = program::program(test.get_program());
    command.envs(test.get_envs().filter_map(|(name, value)| Some((name, value?))));
    // The user may have passed `--list` already, and libtest rejects a repeated option.
    let arguments = test.get_args().filter(|argument| *argument != "--list");
    let listed = program::output(command.args(arguments).arg("--list"))?;
    Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Fails unless there are tests, and each filter in libtest's `arguments` matches one of them.
pub(super) fn check(names: &[String], arguments: &[impl AsRef<str>]) -> Result<()> {
    let mut arguments = arguments.iter().map(AsRef::as_ref);
    while let Some(argument) = arguments.next() {
        if WITH_VALUE.contains(&argument) {
            arguments.next();
        } else if !argument.starts_with('-') {
            ensure!(names.iter().any(|name| name.contains(argument)), "no test matches `{argument}`");
        }
    }
    ensure!(!names.is_empty(), "no test is selected");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_already_lists_tests_is_accepted() {
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--list", "every_filter_must_match"]);
        assert_eq!(list(&test).unwrap(), ["test::selection::tests::every_filter_must_match"]);
    }

    #[test]
    fn every_filter_must_match() {
        let names = ["history::restores".to_owned()];
        check(&names, &["history::", "--skip", "slow", "--nocapture"]).unwrap();
        assert_eq!(
            check(&names, &["history::", "renamed::"]).unwrap_err().to_string(),
            "no test matches `renamed::`"
        );
        check(&[], &["--ignored"]).unwrap_err();
    }
}
