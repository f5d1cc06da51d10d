//! Downloads and decrypts a backup onto the volume of an etcd member.
//!
//! [`Restore::plan`] selects the objects and opens the key bundles. [`Restore::download`] stages the
//! data, from which the etcd supervisor builds the cluster. The CA keys stay encrypted.

mod download;
mod init_container;

use std::fmt;
use std::path::PathBuf;

use backup_store::{BundleName, Plan, PlanError, Point, Store, StoreConfig, StoreError, Target};
use base_fs::FileError;
use pki_age::{AgeError, Identity, KeyBundle};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub use crate::init_container::RestoreCommand;

/// An identity file with many post-quantum keys and their comments is still far smaller.
const MAX_IDENTITY_BYTES: u64 = 256 * 1024;

/// What to restore.
#[derive(Debug, Clone)]
pub struct Source {
    /// The store with the backups.
    pub store: StoreConfig,
    /// The file with the operator's age identities.
    pub identity_file: PathBuf,
    /// A cluster name or timeline ID. Required if the store holds several clusters.
    pub cluster: Option<String>,
    /// The state to restore.
    pub target: Target,
}

/// A backup cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The store is unavailable, or an object is missing or damaged.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store does not hold the target.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The identity cannot be read, or the volume cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file holds no identity.
    #[error("cannot use {}", path.display())]
    Identity {
        /// The identity file.
        path: PathBuf,
        /// The cause.
        source: AgeError,
    },
    /// The timeline lacks its keys.
    #[error("timeline {0} lacks an intact key bundle for this restore; select another one")]
    NoBundle(String),
    /// No identity in the file is a recipient of a key bundle that the restore needs.
    #[error(
        "the backup is not encrypted to this age identity; use an identity whose public key was a backup \
         recipient, and if the recipients have changed, put the old and the new identity in one file (key \
         bundle {object})"
    )]
    WrongIdentity {
        /// The path of the bundle in the store.
        object: String,
    },
    /// The bundle is damaged.
    #[error("cannot open the key bundle {object}")]
    Bundle {
        /// The path of the bundle in the store.
        object: String,
        /// The cause.
        source: AgeError,
    },
}

/// A planned restore. `Display` describes the state that it restores.
pub struct Restore {
    store: Store,
    plan: Plan,
    point: Point,
    highest_revision: i64,
    data_identity: Identity,
    /// The operator's identity.
    pub identity: Identity,
    /// The encrypted keys of the timeline's newest bundle.
    pub newest_keys: Vec<u8>,
    /// The encrypted keys of the bundle at the restored state.
    pub target_keys: Vec<u8>,
}

impl Restore {
    /// The restored state.
    #[must_use]
    pub fn point(&self) -> Point {
        self.point
    }

    /// The ID of the timeline that holds the restored state.
    #[must_use]
    pub fn timeline(&self) -> &str {
        &self.plan.timeline.id
    }

    /// Finds the target in the store and opens its key bundles. Writes nothing.
    pub async fn plan(source: &Source) -> Result<Self, RestoreError> {
        let path = &source.identity_file;
        let text = base_fs::read_mounted_secret(path, MAX_IDENTITY_BYTES)?;
        let identity: Identity = String::from_utf8_lossy(&text)
            .parse()
            .map_err(|source| RestoreError::Identity { path: path.clone(), source })?;
        Self::plan_in(Store::open(&source.store)?, identity, source).await
    }

    /// Like [`Self::plan`], with the store and the identity of `source` already opened.
    pub async fn plan_in(store: Store, identity: Identity, source: &Source) -> Result<Self, RestoreError> {
        let catalog = store.catalog().await?;
        let plan = catalog.plan(source.cluster.as_deref(), source.target)?;
        let timeline = &plan.timeline;
        let open = async |name: Option<&BundleName>| {
            let name = name.ok_or_else(|| RestoreError::NoBundle(timeline.id.clone()))?;
            let failed = |source| {
                let object = format!("{}/{}", timeline.id, name.path());
                match source {
                    AgeError::WrongIdentity => RestoreError::WrongIdentity { object },
                    source => RestoreError::Bundle { object, source },
                }
            };
            let bundle = KeyBundle::open(&store.read_bundle(&timeline.id, name).await?, &identity);
            let bundle = bundle.map_err(failed)?;
            Ok::<_, RestoreError>((bundle.data_identity.parse::<Identity>().map_err(failed)?, bundle.keys))
        };
        let (data_identity, newest_keys) = open(timeline.newest_bundle()).await?;
        let point = store.resolve(&plan, &data_identity).await?;
        plan.check_resolved(point)?;
        let (_, target_keys) = open(timeline.bundle_at(point.revision)).await?;
        let highest_revision = catalog.highest_revision();
        Ok(Self { store, plan, point, highest_revision, data_identity, identity, newest_keys, target_keys })
    }
}

impl fmt::Display for Restore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} of timeline {}", self.point, self.plan.timeline.id)
    }
}

/// Returns the target for the flags that select a time or a revision.
#[must_use]
pub fn target(time: Option<OffsetDateTime>, revision: Option<i64>) -> Target {
    time.map(Target::Time).or(revision.map(Target::Revision)).unwrap_or(Target::Latest)
}

/// Parses an RFC 3339 time for a flag.
pub fn parse_time(text: &str) -> Result<OffsetDateTime, &'static str> {
    OffsetDateTime::parse(text, &Rfc3339)
        .map_err(|_| "expected a time with a zone, such as 2026-12-24T18:30:00Z")
}
