//! The option `--compare-with`, which adds another build of Pilothouse to a benchmark.

use std::path::Path;

use anyhow::{Result, ensure};
use test_harness::Build;

use crate::page::ratio;
use crate::sample::Sample;

/// The builds to measure.
#[derive(Debug, clap::Args)]
pub(crate) struct Builds {
    /// Also measure the build in this directory, which has bin/, images/ and chart/
    #[arg(long, value_name = "DIR", value_parser = parse)]
    compare_with: Option<Build>,
}

impl Builds {
    /// Returns this build, followed by the other one if there is one.
    pub(crate) fn all(&self) -> Vec<Build> {
        std::iter::once(Build::This).chain(self.compare_with.clone()).collect()
    }
}

/// Returns the name of a build in the results.
pub(crate) fn name(build: &Build) -> &'static str {
    match build {
        Build::This => "Pilothouse",
        Build::Other(_) => "Other build",
    }
}

/// Prints the seconds of both builds, and the ratio of their medians.
pub(crate) fn print_comparison(what: &str, this: &Sample, other: &Sample) {
    println!(
        "{what}: {} s, other build {} s, ratio {}",
        this.summary(1),
        other.summary(1),
        ratio(this, other)
    );
}

fn parse(directory: &str) -> Result<Build> {
    let directory = Path::new(directory).canonicalize()?;
    for part in ["bin/pilothouse", "images", "chart/Chart.yaml"] {
        ensure!(directory.join(part).exists(), "{} lacks {part}", directory.display());
    }
    Ok(Build::Other(directory))
}
