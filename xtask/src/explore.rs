//! `cargo xtask explore`: builds what the explorer needs, then runs tests/harness/src/bin/explore.rs.

use std::ffi::OsString;

use anyhow::Result;

use crate::cargo_metadata::Workspace;
use crate::components::{DEFAULT_KUBERNETES, Release};
use crate::scratch::{self, Scratch};
use crate::test::{self, Fixture};
use crate::{products, program, requirements};

const BINARY: &str = "explore";

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Arguments {
    /// Arguments for the explorer.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
    words: Vec<OsString>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let fixtures = fixtures(&arguments.words);
    requirements::ensure(&test::requirements_of(&fixtures))?;
    let workspace = Workspace::read()?;
    program::run(products::debug_build(&workspace).args(["--bin", BINARY]))?;
    let mut command = program::in_current_directory(products::debug_directory(&workspace).join(BINARY));
    let release = Release::pinned(DEFAULT_KUBERNETES)?;
    for fixture in fixtures {
        fixture.provide(&mut command, &workspace, &release)?;
    }
    let scratch = Scratch::claim()?;
    program::run(command.env(scratch::VARIABLE, scratch.path()).args(&arguments.words))
}

fn fixtures(words: &[OsString]) -> Vec<Fixture> {
    let has = |flag: &str| words.iter().any(|word| word == flag);
    if has("--help") || has("-h") {
        return Vec::new();
    }
    let mut fixtures = vec![Fixture::StaticBinaries, Fixture::FaultTools];
    if has("--hosted") {
        fixtures.extend([Fixture::Nodes, Fixture::Minio]);
    } else {
        fixtures.push(Fixture::FakeClock);
    }
    if has("--previous") {
        fixtures.push(Fixture::PreviousBuild);
    }
    fixtures
}
