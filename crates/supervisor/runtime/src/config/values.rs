//! The sections of the chart's values that processes read. An empty string is `None`. No I/O.
#![expect(missing_docs, reason = "values.yaml and process.yaml describe each key")]

use std::collections::BTreeMap;
use std::path::PathBuf;

use base_names::ResourceName;
use ipnet::IpNet;
use pki_certificates::{Profile, TokenAlgorithm};
use serde::Deserialize;
use serde_json::Value;
use time::OffsetDateTime;

use crate::config::error::ConfigError;
use crate::config::moment::parse_time;
use crate::config::scalars::{Bytes, CertificateName, Period, Retention, Text};

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Network {
    #[serde(deserialize_with = "crate::config::scalars::cidrs")]
    pub service_subnets: Vec<IpNet>,
    #[serde(deserialize_with = "crate::config::scalars::cidrs")]
    pub pod_subnets: Vec<IpNet>,
    pub dns_domain: String,
}

/// A role of a scoped kubeconfig, in one namespace or in the whole hosted cluster.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Grant {
    pub cluster_role: String,
    pub namespace: Option<String>,
}

/// Overrides of a component's lifecycle timings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Supervision {
    pub liveness_timeout: Option<Period>,
    pub startup_timeout: Option<Period>,
    pub max_crashes: Option<usize>,
    pub crash_window: Option<Period>,
    /// Time from SIGTERM to SIGKILL. The chart derives this and the next two from the grace period.
    pub shutdown_timeout: Option<Period>,
    /// Longest time to delay shutdown, for example while it would break etcd's quorum.
    pub max_shutdown_delay: Option<Period>,
    /// Time that a leading controller delays its shutdown, so that the standby replicas exit first.
    pub leader_shutdown_delay: Option<Period>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Etcd {
    pub replicas: u32,
    pub external: ExternalEtcd,
    pub quota: Bytes,
    pub defragmentation: Defragmentation,
    pub update_settle_time: Period,
    pub lost_volume_timeout: Period,
    pub extra_args: Vec<String>,
    pub supervision: Supervision,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ExternalEtcd {
    pub endpoints: Vec<String>,
    pub prefix: Option<String>,
    pub secret_name: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Defragmentation {
    pub enabled: bool,
    pub min_free_percent: u8,
    pub min_free_bytes: Bytes,
    pub settle_time: Period,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ApiServer {
    pub replicas: u32,
    pub service: Service,
    pub external_addresses: Vec<String>,
    pub direct_egress: Vec<String>,
    #[serde(rename = "certSANs")]
    pub cert_sans: Vec<CertificateName>,
    pub service_account_issuers: Vec<String>,
    pub anonymous_issuer_discovery: bool,
    pub list_concurrency_shares: u8,
    pub encryption: Encryption,
    pub jwt_authenticators: Vec<Value>,
    pub jwt_authenticators_file: Option<PathBuf>,
    pub audit: Audit,
    pub shutdown: Shutdown,
    pub min_restart_delay: Option<Period>,
    pub goaway_chance: f64,
    pub extra_args: Vec<String>,
    pub supervision: Supervision,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Service {
    pub port: u16,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Encryption {
    pub resources: Vec<Text<ResourceName>>,
    pub kms: Kms,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Kms {
    pub mode: KmsMode,
    pub name: String,
    pub socket: PathBuf,
    pub timeout: Period,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Audit {
    pub enabled: bool,
    pub rules: Vec<Value>,
    pub omit_stages: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Shutdown {
    pub delay: Option<Period>,
    pub watch_grace_period: Period,
    pub send_retry_after: bool,
}

/// A component without settings of its own.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Replicated {
    pub replicas: u32,
    pub extra_args: Vec<String>,
    pub supervision: Supervision,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct CloudControllerManager {
    pub enabled: bool,
    pub replicas: u32,
    pub command: Option<PathBuf>,
    pub service_accounts: Vec<String>,
    pub extra_args: Vec<String>,
    pub supervision: Supervision,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct CertificateAuthority {
    #[serde(deserialize_with = "crate::config::scalars::by_name")]
    pub lifetimes: BTreeMap<Profile, Period>,
    pub service_account_algorithm: Option<TokenAlgorithm>,
    pub rotation: Rotation,
    pub evict_unreachable_pods: bool,
    pub token_review: Switch,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Rotation {
    pub service_account_key: u64,
    pub service_account_key_notice: Option<Period>,
    pub service_account_key_overlap: Period,
    pub encryption_key: u64,
    pub encryption_key_retention: Option<Retention>,
    pub certificate_authorities: u64,
    pub certificate_authority_overlap: Period,
    pub admin_kubeconfig: u64,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Switch {
    pub enabled: bool,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Hibernation {
    pub after: Option<Period>,
    pub freeze_for: Option<Period>,
}

/// The crate `backup` parses the URL and `pki-age` the recipients. No supervisor links those crates.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Backup {
    pub url: Option<String>,
    pub recipients: Vec<String>,
    pub credentials_secret: Option<String>,
    pub credentials_directory: Option<PathBuf>,
    pub ca_bundle: Option<String>,
    pub ca_file: Option<PathBuf>,
    pub retention: Retention,
    pub base_interval: Period,
    pub verify_interval: Period,
    #[serde(deserialize_with = "crate::config::scalars::short_period")]
    pub max_upload_delay: Period,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Restore {
    pub url: Option<String>,
    pub identity_secret: Option<String>,
    pub identity_file: Option<PathBuf>,
    pub time: Option<String>,
    // The etcd revision to restore, or 0 for no such target.
    pub revision: i64,
    pub cluster: Option<String>,
    pub credentials_secret: Option<String>,
    pub credentials_directory: Option<PathBuf>,
    pub ca_bundle: Option<String>,
    pub ca_file: Option<PathBuf>,
    pub required: bool,
    pub expect: ExpectedSnapshot,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ExpectedSnapshot {
    pub etcd_prefix: Option<String>,
    pub service_subnet: Option<IpNet>,
    pub kms_name: Option<String>,
    pub kms_resources: Option<Vec<String>>,
    pub values: Option<Value>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Import {
    pub secret_name: Option<String>,
    pub directory: Option<PathBuf>,
    pub await_snapshot: bool,
    pub snapshot_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum KmsMode {
    Disabled,
    DecryptOnly,
    Encrypt,
}

impl ExternalEtcd {
    pub fn is_enabled(&self) -> bool {
        !self.endpoints.is_empty()
    }

    pub fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or(base_names::DEFAULT_ETCD_PREFIX)
    }

    /// Returns whether the prefix suggests other users of the etcd. Then the API servers do not compact it.
    pub fn is_shared(&self) -> bool {
        self.prefix() != base_names::DEFAULT_ETCD_PREFIX
    }
}

impl Encryption {
    /// Returns the KMS plugin, unless it is disabled.
    pub fn plugin(&self) -> Option<&Kms> {
        (self.kms.mode != KmsMode::Disabled).then_some(&self.kms)
    }
}

impl Restore {
    /// Parses `time`.
    pub fn parsed_time(&self) -> Result<Option<OffsetDateTime>, ConfigError> {
        self.time
            .as_deref()
            .map(parse_time)
            .transpose()
            .map_err(|error| ConfigError::new("restore.time", error))
    }

    /// Returns a text that identifies the requested restore, or `None` without `restore.url`.
    ///
    /// The key Secrets record this text, so that a changed value is rejected instead of ignored. It omits
    /// the query of the URL, which only says how to reach the store.
    pub fn request(&self) -> Option<String> {
        let url = self.url.as_deref()?;
        let without_query = url.split_once('?').map_or(url, |(location, _query)| location);

        let mut words = vec![without_query.to_owned()];
        if let Some(cluster) = &self.cluster {
            words.push(format!("({cluster})"));
        }
        if let Some(time) = &self.time {
            words.push(format!("at {time}"));
        }
        if self.revision != 0 {
            words.push(format!("at revision {}", self.revision));
        }
        Some(words.join(" "))
    }
}
