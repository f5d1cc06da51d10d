//! `cargo xtask up` and `cargo xtask env`: from a fresh clone to a running control plane.

use std::ffi::OsString;

use anyhow::{Result, bail, ensure};

use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Origin, Release};
use crate::steps::{self, Steps};
use crate::{products, program};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Kubernetes version: 1.35 to 1.38. An existing control plane is upgraded to it.
    #[arg(long, default_value = DEFAULT_KUBERNETES, value_name = "VERSION")]
    kubernetes: String,
    #[command(flatten)]
    origin: Origin,
    /// Flags for `pilothouse up`, such as --detach. Put them after the options below. They are
    /// listed in docs/reference/flags.md.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    flags: Vec<OsString>,
}

#[derive(clap::Args)]
pub(crate) struct EnvArguments {
    /// Flags for `pilothouse env`, such as --name.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    flags: Vec<OsString>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let release = Release::pinned(&arguments.kubernetes)?;
    arguments.check_order()?;

    let needs_components =
        !["--components", "--help", "-h"].into_iter().any(|flag| arguments.passes_on(flag));
    let downloads = needs_components && !arguments.origin.from_source;
    let mut steps = Steps::new(if downloads { 3 } else { 2 });

    let workspace = Workspace::read()?;
    let build_pilothouse = || program::run(&mut products::debug_build(&workspace));
    let build_components = || components::ensure_minimal(&release);
    let pilothouse = products::debug_command(&workspace);
    let mut up = program::in_current_directory(&pilothouse);
    up.arg("up");

    if needs_components && arguments.origin.from_source {
        steps.start(steps::BUILD_ALL);
        let ((), directory) = steps::in_parallel(build_pilothouse, build_components)?;
        up.arg("--components").arg(directory);
    } else {
        steps.start(steps::BUILD_PILOTHOUSE);
        build_pilothouse()?;
    }

    if downloads {
        steps.start(steps::GET_COMPONENTS);
        up.arg("--components")
            .arg(arguments.origin.download(&pilothouse, &release)?.map_or_else(build_components, Ok)?);
    }

    steps.start(steps::START);
    Err(program::exec(up.args(&arguments.flags)))
}

pub(crate) fn env(arguments: &EnvArguments) -> Result<()> {
    let pilothouse = products::debug_command(&Workspace::read()?);
    ensure!(pilothouse.exists(), "{} is not built yet: run `cargo xtask up` first", pilothouse.display());
    Err(program::exec(program::in_current_directory(pilothouse).arg("env").args(&arguments.flags)))
}

impl Arguments {
    /// Whether `flag` is among the flags for `pilothouse up`.
    fn passes_on(&self, flag: &str) -> bool {
        self.flags.iter().any(|word| word.to_string_lossy().split('=').next() == Some(flag))
    }

    /// Everything after the first unknown flag goes to `pilothouse up`, where xtask's own options
    /// would have no effect on the build.
    fn check_order(&self) -> Result<()> {
        match ["--kubernetes", "--from-source", "--mirror"].into_iter().find(|flag| self.passes_on(flag)) {
            Some(flag) => bail!("put {flag} directly after `cargo xtask up`, before flags such as --detach"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        up: Arguments,
    }

    fn parse(line: &[&str]) -> Arguments {
        Line::try_parse_from([&["up"], line].concat()).unwrap().up
    }

    #[test]
    fn flags_are_passed_on_unchanged() {
        for line in [&["--name", "a", "--etcd", "1"][..], &["--detach"], &["--detach", "--help"], &[]] {
            assert_eq!(parse(line).flags, line);
        }
    }

    #[test]
    fn own_options_come_first() {
        let first = parse(&["--kubernetes", "1.36", "--from-source", "--detach"]);
        first.check_order().unwrap();
        assert_eq!((first.kubernetes.as_str(), first.origin.from_source), ("1.36", true));
        assert_eq!(first.flags, ["--detach"]);
        let error = parse(&["--detach", "--kubernetes=1.36"]).check_order().unwrap_err();
        assert_eq!(
            error.to_string(),
            "put --kubernetes directly after `cargo xtask up`, before flags such as --detach"
        );
    }

    #[test]
    fn a_components_directory_is_recognized_in_both_forms() {
        assert!(!parse(&["--name", "a"]).passes_on("--components"));
        assert!(parse(&["--components", "somewhere"]).passes_on("--components"));
        assert!(parse(&["--components=somewhere"]).passes_on("--components"));
    }
}
