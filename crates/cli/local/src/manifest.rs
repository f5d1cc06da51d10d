//! `pilothouse.json`: by which a state directory is recognised, and what was chosen when it was made.
//! Owns its format; refuses what another format version wrote.

use serde::{Deserialize, Serialize};

use crate::cluster_name::ClusterName;
use crate::ports::PortBlock;
use crate::settings::Settings;

/// The content of `pilothouse.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// [`FORMAT_VERSION`] of the `pilothouse` that made it.
    pub format_version: u32,
    /// The control plane's name.
    pub name: ClusterName,
    /// First port of its block.
    pub port_block: PortBlock,
    /// What it consists of.
    pub settings: Settings,
}

/// The layout of state directories that this code knows.
pub const FORMAT_VERSION: u32 = 1;
