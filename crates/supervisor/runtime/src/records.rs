//! Small records that the instances of a control plane share and that outlive their Pods.

pub(crate) mod fence;
mod gate;
pub(crate) mod settings;
mod store;
mod version;

pub use settings::{
    ApiServerSettings, KmsSettings, NodeAddresses, NodeInventory, NodeSettings, NotSettings,
    RecordedProtection, RecordedSettings, RejectedChange, SettingsRecord, check_authorizers,
    check_service_subnets, cloud_cluster_name, is_configured,
};
pub use store::{Record, Store, StoreError, Update};
pub use version::{NotAVersion, VersionRecord};
