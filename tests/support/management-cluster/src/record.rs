//! The on-disk record of a running cluster, with enough data to open it, revive a node or remove
//! it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::error::{ClusterError, Result};
use crate::layout::{Family, Layout, NodeNumber};
use crate::options::{Binaries, Options};
use crate::specification::{read_json, write_json};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) name: String,
    pub(crate) nodes: u8,
    pub(crate) family: Family,
    pub(crate) port: u16,
    pub(crate) volumes_per_node: u32,
    pub(crate) volume_disk: Option<u64>,
    pub(crate) binaries: Binaries,
}

impl Record {
    pub(crate) fn new(options: &Options, port: u16) -> Self {
        Self {
            name: options.name.clone(),
            nodes: options.nodes,
            family: options.family,
            port,
            volumes_per_node: options.volumes_per_node,
            volume_disk: options.volume_disk,
            binaries: options.binaries.clone(),
        }
    }

    /// The record of the cluster in a directory.
    pub(crate) fn read(layout: &Layout) -> Result<Self> {
        if !layout.record().is_file() {
            return Err(ClusterError::Absent { directory: layout.root.clone() });
        }
        read_json(&layout.record())
    }

    pub(crate) fn write(&self, layout: &Layout) -> Result<()> {
        write_json(&layout.record(), self)
    }

    pub(crate) fn numbers(&self) -> Vec<NodeNumber> {
        (1..=self.nodes).map(NodeNumber).collect()
    }

    /// The binary that runs as a machine's init.
    pub(crate) fn init(&self) -> PathBuf {
        self.binaries.pilothouse.join("management-cluster")
    }
}
