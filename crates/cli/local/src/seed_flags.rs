//! The flags of `up` that restore a backup or import a cluster.

use std::path::PathBuf;

use backup_restore::{Source, parse_time, target};
use backup_store::{StoreConfig, StoreUrl};
use base_telemetry::Unquoted;
use clap::Args;
use time::OffsetDateTime;

use crate::{OrNone, Requested, Seed};

/// kubeadm's default issuer, then ours. Tokens of the imported cluster name the first.
const IMPORT_ISSUERS: [&str; 2] =
    ["https://kubernetes.default.svc.cluster.local", "https://kubernetes.default.svc"];

/// The flags that select a [`Seed`].
#[derive(Debug, Args)]
#[command(next_help_heading = "Restore and import (only for a new control plane)")]
pub struct RestoreArguments {
    /// Restore the keys and data from this backup store: a directory, or an s3, gs or az URL
    #[arg(long, value_name = "URL", requires = "restore_identity", value_parser = Unquoted(str::parse::<StoreUrl>))]
    restore_from: Option<StoreUrl>,
    /// File with the age identity that decrypts the backup
    #[arg(long, value_name = "FILE", requires = "restore_from", value_parser = Unquoted(pki_age::identity_path))]
    restore_identity: Option<PathBuf>,
    /// Restore the state at this time, such as 2026-12-24T18:30:00Z [default: the latest state]
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "restore_from")]
    restore_time: Option<OffsetDateTime>,
    /// Restore the state at this etcd revision, which is a resourceVersion
    #[arg(long, value_name = "NUMBER", requires = "restore_from", conflicts_with = "restore_time")]
    restore_revision: Option<i64>,
    /// Cluster name or timeline ID from `pilothouse backup list`. Required if the store holds several
    /// clusters
    #[arg(long, value_name = "NAME", requires = "restore_from")]
    restore_cluster: Option<String>,
    /// ID of the newest timeline. Required to restore an earlier timeline, which drops all later changes
    #[arg(long, value_name = "ID", requires = "restore_from")]
    restore_ignore_timeline: Option<String>,
    /// Directory with one file per credential of the store, named like the provider's environment
    /// variable [default: read the environment variables]
    #[arg(long, value_name = "DIR", requires = "restore_from")]
    restore_credentials: Option<PathBuf>,
    /// PEM file with CA certificates of the store, in addition to the public CAs
    #[arg(long, value_name = "FILE", requires = "restore_from")]
    restore_ca_file: Option<PathBuf>,
    /// Use the CA in this directory: ca.crt and ca.key. Also uses front-proxy-ca.crt,
    /// front-proxy-ca.key and sa.key if they exist, as in kubeadm's /etc/kubernetes/pki
    #[arg(long, value_name = "DIR", conflicts_with = "restore_from")]
    import_pki: Option<PathBuf>,
    /// Start from this etcd snapshot of the imported cluster. The cluster keeps its CoreDNS, its
    /// kube-proxy and its service account tokens. Needs sa.key. `pilothouse import-values` prints the
    /// flags that keep the cluster's settings
    #[arg(long, value_name = "FILE", requires = "import_pki")]
    import_snapshot: Option<PathBuf>,
    /// Let the import change this setting of the old cluster, such as network.podSubnets (repeatable)
    #[arg(long, value_name = "NAME", requires = "import_snapshot", value_delimiter = ',')]
    import_accept_change: Vec<String>,
}

impl RestoreArguments {
    /// Returns the source of the new control plane, and adapts the stored settings to it.
    pub fn seed(self, requested: &mut Requested) -> Option<Seed> {
        if self.import_snapshot.is_some() && requested.api.service_account_issuers.is_empty() {
            requested.api.service_account_issuers =
                IMPORT_ISSUERS.map(|it| OrNone(Some(it.to_owned()))).into();
            base_telemetry::print_stderr(&issuer_notice());
        }
        let Some((url, identity_file)) = self.restore_from.zip(self.restore_identity) else {
            return self.import_pki.map(|pki| Seed::Import {
                pki,
                snapshot: self.import_snapshot,
                accepted_changes: self.import_accept_change,
            });
        };
        Some(Seed::Backup(Box::new(Source {
            store: StoreConfig { url, credentials: self.restore_credentials, ca_file: self.restore_ca_file },
            identity_file,
            cluster: self.restore_cluster,
            target: target(self.restore_time, self.restore_revision),
            ignored_timeline: self.restore_ignore_timeline,
        })))
    }
}

/// Backups do not hold flags, and the operator never typed this one.
fn issuer_notice() -> String {
    format!(
        "Note: if you restore a backup of this control plane later, pass --service-account-issuer={}. Otherwise \
         existing tokens get 401.",
        IMPORT_ISSUERS.join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_names_the_issuers_in_order() {
        let flag = "=https://kubernetes.default.svc.cluster.local,https://kubernetes.default.svc.";
        assert!(issuer_notice().contains(flag));
    }
}
