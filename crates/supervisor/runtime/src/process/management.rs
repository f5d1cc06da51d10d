//! The instance's connection to the management cluster.

use std::sync::{Arc, OnceLock};

use net::management_api::{ManagementAccess, ManagementApi};

use crate::config::process::Location;
use crate::process::error::RuntimeError;
use crate::records::{Record, Store};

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

    /// Returns the store that a key such as `state.versionRecord` names. Fails if that is a ConfigMap,
    /// and the instance has no access to a management cluster.
    pub fn store<R: Record>(&self, location: Option<&Location>) -> Result<Option<Store<R>>, RuntimeError> {
        Ok(match location {
            Some(Location::Object(name)) => Some(Store::config_map(self.api()?, name)),
            Some(Location::Path(file)) => Some(Store::file(file)),
            None => None,
        })
    }
}
