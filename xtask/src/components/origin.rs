//! Where `cargo xtask up` and the tests without root get Kubernetes and etcd: from the official hosts, from a
//! mirror, or from source.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};

use super::Release;
use crate::program;

/// The exit code of `pilothouse download` when a host cannot be reached (`EX_UNAVAILABLE`).
const UNREACHABLE: i32 = 69;
const FROM_SOURCE: &str = "PILOTHOUSE_FROM_SOURCE";
const MIRROR: &str = "PILOTHOUSE_MIRROR";

#[derive(Clone, clap::Args)]
pub(crate) struct Origin {
    /// Build Kubernetes and etcd from source without trying to download them. Needs Go.
    #[arg(long, env = FROM_SOURCE, value_parser = clap::builder::BoolishValueParser::new())]
    pub(crate) from_source: bool,
    /// Download Kubernetes and etcd from this mirror instead of the official hosts.
    #[arg(long, env = MIRROR, hide_env_values = true, value_name = "URL")]
    mirror: Option<String>,
}

impl Origin {
    /// Downloads the release binaries with the command `pilothouse`, and returns their directory. Returns `None`
    /// if they must be built from source. Any other failure, such as a wrong checksum, is an error.
    pub(crate) fn download(&self, pilothouse: &Path, release: &Release) -> Result<Option<PathBuf>> {
        if self.from_source {
            return Ok(None);
        }

        let mut command = program::in_current_directory(pilothouse);
        command.args(["download", "--kubernetes", &release.kubernetes_version]);
        self.pass_mirror_to(&mut command);
        let output = command.stderr(Stdio::inherit()).output().context("cannot run `pilothouse download`")?;
        match output.status.code() {
            Some(0) => Ok(Some(String::from_utf8(output.stdout)?.trim_end().into())),
            Some(UNREACHABLE) if self.mirror.is_none() => {
                eprintln!("Building {release} from source instead.");
                Ok(None)
            }
            _ => bail!("the download failed: run the command again, or build with --from-source"),
        }
    }

    /// Makes a `cargo xtask up` that `command` starts use the same binaries, without another attempt at a download.
    pub(crate) fn pass_on(&self, command: &mut Command, is_downloaded: bool) {
        command.env(FROM_SOURCE, (!is_downloaded).to_string());
        self.pass_mirror_to(command);
    }

    fn pass_mirror_to(&self, command: &mut Command) {
        command.envs(self.mirror.as_ref().map(|mirror| (MIRROR, mirror)));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::components::DEFAULT_KUBERNETES;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a fixture in a temporary directory")]
    fn only_unreachable_official_hosts_fall_back_to_the_source_build() {
        let directory = tempfile::tempdir().unwrap();
        let download = |mirror: Option<&str>, script: &str| {
            let fake = directory.path().join("fake-pilothouse");
            std::fs::write(&fake, format!("#!/bin/sh\n{script}\n")).unwrap();
            std::fs::set_permissions(&fake, std::fs::Permissions::from_mode(0o755)).unwrap();
            let origin = Origin { from_source: false, mirror: mirror.map(str::to_owned) };
            origin.download(&fake, &Release::pinned(DEFAULT_KUBERNETES).unwrap())
        };

        assert_eq!(download(None, "echo /cache/dir").unwrap(), Some("/cache/dir".into()));
        assert_eq!(download(None, "exit 69").unwrap(), None);
        download(None, "exit 1").unwrap_err();
        download(Some("http://127.0.0.1:1"), "exit 69").unwrap_err();
    }
}
