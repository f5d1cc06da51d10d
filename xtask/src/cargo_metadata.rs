//! The workspace as `cargo metadata` reports it: packages, dependencies and the target directory.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::program;

#[derive(Deserialize)]
pub(crate) struct Workspace {
    pub(crate) packages: Vec<Package>,
    pub(crate) target_directory: PathBuf,
    #[serde(rename = "workspace_root")]
    pub(crate) root: PathBuf,
}

#[derive(Default, Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) description: Option<String>,
    pub(crate) manifest_path: PathBuf,
    pub(crate) dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// `None` for a normal dependency, otherwise "dev" or "build".
    pub(crate) kind: Option<String>,
}

impl Workspace {
    pub(crate) fn read() -> Result<Self> {
        let arguments = ["metadata", "--no-deps", "--format-version=1", "--quiet"];
        let text = program::output(program::cargo().args(arguments))?;
        serde_json::from_str(&text).context("cannot parse the output of `cargo metadata`")
    }

    /// The packages under bin/.
    pub(crate) fn products(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter().filter(|package| package.folder(self).starts_with("bin/"))
    }
}

impl Package {
    /// The package's folder, relative to the workspace root.
    pub(crate) fn folder(&self, workspace: &Workspace) -> String {
        let folder = self.manifest_path.parent().unwrap_or(&self.manifest_path);
        folder.strip_prefix(&workspace.root).unwrap_or(folder).to_string_lossy().into_owned()
    }
}
