//! Locates the binaries, images and chart of a build of Pilothouse.

use std::path::PathBuf;

use crate::environment::{binary, path};
use crate::hosted::chart;

/// A build of Pilothouse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Build {
    /// The build of this checkout.
    This,
    /// An absolute directory with `bin/`, `images/` and `chart/`.
    Other(PathBuf),
}

impl Build {
    /// Returns the path of a Pilothouse binary.
    #[must_use]
    pub fn binary(&self, name: &str) -> PathBuf {
        match self {
            Self::This => binary(name),
            Self::Other(directory) => directory.join("bin").join(name),
        }
    }

    /// Returns the directory of the chart `hosted-control-plane`.
    #[must_use]
    pub fn chart(&self) -> PathBuf {
        match self {
            Self::This => chart(),
            Self::Other(directory) => directory.join("chart"),
        }
    }

    /// Returns the image archives. Load only one build into a node, because builds can share a tag.
    #[must_use]
    pub fn images(&self) -> Vec<PathBuf> {
        let directory = match self {
            Self::This => path("PILOTHOUSE_IMAGES"),
            Self::Other(directory) => directory.join("images"),
        };
        let archives = management_cluster::archives_in(&directory).unwrap();
        assert!(!archives.is_empty(), "{} holds no archives; run `cargo xtask images`", directory.display());
        archives
    }
}
