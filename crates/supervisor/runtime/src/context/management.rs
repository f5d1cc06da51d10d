//! The instance's connection to the management cluster.

use std::sync::{Arc, OnceLock};

use net::management_api::{ManagementAccess, ManagementApi};

use crate::config::Config;
use crate::context::error::RuntimeError;

/// A shared client of the management cluster, created on first use. A local control plane has no
/// management cluster and never creates it.
#[derive(Debug, Clone)]
pub struct Management {
    access: ManagementAccess,
    api: Arc<OnceLock<ManagementApi>>,
}

impl Management {
    pub(crate) fn new(access: ManagementAccess) -> Self {
        Self { access, api: Arc::default() }
    }

    /// Returns the client without contacting the cluster. The error names the missing setting.
    pub fn api(&self) -> Result<ManagementApi, RuntimeError> {
        if let Some(api) = self.api.get() {
            return Ok(api.clone());
        }
        let api = self.access.connect()?;
        Ok(self.api.get_or_init(|| api).clone())
    }
}

/// Returns the settings for a client of the management cluster.
pub fn management_access(Config { management, .. }: &Config) -> ManagementAccess {
    ManagementAccess { url: management.url.clone(), credentials: management.credentials_directory.clone() }
}
