//! Checks container arguments against the Pilothouse binaries.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

/// The long flags of one subcommand.
#[derive(Debug)]
pub struct Flags {
    binary: String,
    names: BTreeSet<String>,
}

impl Flags {
    /// Reads the flags from the `--help` output of the binary in `PILOTHOUSE_BINARIES`.
    pub fn of(binary: &str, subcommand: &str) -> Result<Self> {
        let path = binary_path(binary)?;
        let output = Command::new(&path).args([subcommand, "--help"]).output();
        let output = output.with_context(|| format!("cannot start {}", path.display()))?;
        if !output.status.success() {
            bail!("{binary} {subcommand} --help failed: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(Self { binary: binary.to_owned(), names: parse(std::str::from_utf8(&output.stdout)?) })
    }

    /// Returns the arguments before `--` that are not flags of the binary.
    #[must_use]
    pub fn unknown<'a>(&self, arguments: &[&'a str]) -> Vec<&'a str> {
        let own = arguments.iter().copied().take_while(|argument| *argument != "--");
        own.skip(1)
            .filter(|argument| {
                let name = argument.split_once('=').map_or(*argument, |(name, _)| name);
                !name.strip_prefix("--").is_some_and(|name| self.names.contains(name))
            })
            .collect()
    }

    /// The binary's name.
    #[must_use]
    pub fn binary(&self) -> &str {
        &self.binary
    }
}

/// Checks that a binary accepts a container's arguments.
///
/// The binary runs outside a Pod. After parsing its arguments, it must exit with `EX_CONFIG`
/// because it finds no management API server.
pub fn check_arguments(binary: &str, arguments: &[&str]) -> Result<()> {
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    let runtime = directory.path().to_string_lossy();
    // Expand variables as the kubelet would, and avoid fixed ports and paths on this machine.
    let argument = |argument: &&str| match argument.split_once('=') {
        Some((flag @ "--health-address", _)) => format!("{flag}=127.0.0.1:0"),
        _ => argument
            .replace("$(POD_IP)", "192.0.2.1")
            .replace("$(POD_IPS)", "192.0.2.1,2001:db8::1")
            .replace("$(POD_UID)", "uid")
            .replace("/run/pilothouse", &runtime),
    };
    let mut command = Command::new(binary_path(binary)?);
    command.args(arguments.iter().map(argument)).env_remove("KUBERNETES_SERVICE_HOST");
    let output = command.output().with_context(|| format!("cannot start {binary}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.code() == Some(78)
            && stderr.contains("cannot find the management cluster's API server outside a Pod"),
        "{binary} did not accept its arguments ({}): {stderr}",
        output.status
    );
    Ok(())
}

fn binary_path(binary: &str) -> Result<PathBuf> {
    let directory = std::env::var_os("PILOTHOUSE_BINARIES");
    let directory =
        directory.context("PILOTHOUSE_BINARIES is not set; run `cargo xtask test --suite chart`")?;
    Ok(PathBuf::from(directory).join(binary))
}

/// Finds flags at the start of a line (`      --some-flag <VALUE>`) or after a short flag.
fn parse(help: &str) -> BTreeSet<String> {
    let flag = |line: &str| {
        let line = line.trim_start();
        let line = line
            .strip_prefix('-')
            .filter(|rest| rest.as_bytes().get(1) == Some(&b','))
            .map_or(line, |rest| rest[2..].trim_start());
        let name = line.strip_prefix("--")?;
        let end = name.find(|character: char| !character.is_ascii_alphanumeric() && character != '-');
        Some(name[..end.unwrap_or(name.len())].to_owned()).filter(|name| !name.is_empty())
    };
    help.lines().filter_map(flag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_read_from_help() {
        let help = "Usage: x run [OPTIONS] --needed <A>\n\n      --needed <A>\n          With --other text\n  -h, --help\n      --switch [<BOOL>]\n";
        let flags = Flags { binary: "x".to_owned(), names: parse(help) };
        assert_eq!(flags.names, ["help", "needed", "switch"].map(str::to_owned).into());
        assert_eq!(flags.unknown(&["run", "--needed=1", "--lost=2", "--", "--child"]), ["--lost=2"]);
    }
}
