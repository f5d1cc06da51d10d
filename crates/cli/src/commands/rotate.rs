//! `pilothouse rotate`. A rotation starts when the sequence number of its keys is raised.
//!
//! The numbers of a release are Helm values, so for a release the command only prints the new value.

use anyhow::{Context as _, Result};
use base_names::Component;
use base_telemetry::print_stderr;
use pki_certificates::{PublishedGenerations, RotationTarget};
use verdict::InstanceStatus;

use crate::commands::target::Target;
use crate::local::{check_not_in_progress, next_number, revoke_admin_kubeconfigs, rotate};
use crate::status::{Access, HostedControlPlane};

impl Target {
    /// Starts a rotation of `keys`, and returns a message. `None` revokes the admin kubeconfigs.
    /// For a release, returns the Helm value instead, and explains it on stderr.
    pub(crate) async fn rotate(&self, keys: Option<RotationTarget>) -> Result<String> {
        match (self, keys) {
            (Self::Hosted(access), _) => self.helm_value(access, keys).await,
            (Self::Local(paths, name), Some(keys)) => {
                let key = keys.singular();
                let number = rotate(paths, name, keys).await?;
                Ok(format!(
                    "Started the rotation to {key} {number}. Follow it with `{}`.",
                    self.command("status")
                ))
            }
            (Self::Local(paths, name), None) => Ok(format!(
                "Revoked all earlier admin kubeconfigs, and wrote a new one (sequence number {}) to {}.",
                revoke_admin_kubeconfigs(paths, name).await?,
                paths.kubeconfig().display()
            )),
        }
    }

    /// Returns the YAML that sets the next sequence number of `keys` (`None`: of the admin
    /// kubeconfig).
    async fn helm_value(&self, access: &Access, keys: Option<RotationTarget>) -> Result<String> {
        let mut hosted = HostedControlPlane::open(access).await?;
        let status = hosted.status().await?;

        // The certificate authorities are asked, because after a rollback or a restore the number in
        // the values is not the one in use.
        let mut reported = Vec::new();
        for authority in status.of(Component::CertificateAuthority) {
            reported.extend(number_in_use(authority, keys)?);
        }
        let current = reported.into_iter().max().with_context(|| {
            let status = self.command("status");
            format!("no certificate authority reports the current sequence number; `{status}` shows why")
        })?;
        let next = next_number(current)?;

        let key = match keys {
            Some(RotationTarget::ServiceAccount) => "serviceAccountKey",
            Some(RotationTarget::Encryption) => "encryptionKey",
            Some(RotationTarget::CertificateAuthorities) => "certificateAuthorities",
            None => "adminKubeconfig",
        };

        // The advice is not `helm upgrade --set`, which the next upgrade from the values file would
        // undo.
        print_stderr(&format!(
            "Nothing has changed yet, because Helm owns this setting. Set the value below in your\n\
             values file. Apply that file with `helm upgrade` or your GitOps tool.\n\
             Afterward, run `{}`.",
            self.command("wait")
        ));
        Ok(format!("certificateAuthority:\n  rotation:\n    {key}: {next}"))
    }
}

/// Returns the sequence number of `keys`, or for `None` that of the admin kubeconfig, if `authority`
/// reports it. Fails while `keys` are being rotated.
fn number_in_use(authority: &InstanceStatus, keys: Option<RotationTarget>) -> Result<Option<u64>> {
    let Some(keys) = keys else {
        return Ok(authority.key_generations.get(PublishedGenerations::ADMIN_KUBECONFIG).copied());
    };
    let Some(rotation) = authority.rotations.iter().find(|it| it.key_set == keys.key_set()) else {
        return Ok(None);
    };

    check_not_in_progress(rotation)?;
    Ok(Some(rotation.key))
}
