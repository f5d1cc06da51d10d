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

/// What `rotate` replaces.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Rotation {
    /// Keys that are rotated in stages.
    Staged(RotationTarget),
    /// The admin kubeconfig. It is replaced in one step, which revokes all earlier ones.
    AdminKubeconfig,
}

impl Rotation {
    /// The key of the sequence number in the Helm value `certificateAuthority.rotation`.
    fn helm_key(self) -> &'static str {
        match self {
            Self::Staged(RotationTarget::ServiceAccount) => "serviceAccountKey",
            Self::Staged(RotationTarget::Encryption) => "encryptionKey",
            Self::Staged(RotationTarget::CertificateAuthorities) => "certificateAuthorities",
            Self::AdminKubeconfig => "adminKubeconfig",
        }
    }
}

impl Target {
    /// Starts a rotation, and returns a message. For a release, returns the Helm value instead, and
    /// explains it on stderr.
    pub(crate) async fn rotate(&self, rotation: Rotation) -> Result<String> {
        match (self, rotation) {
            (Self::Hosted(access), _) => self.advise_helm_value(access, rotation).await,
            (Self::Local(paths, name), Rotation::Staged(keys)) => {
                let key = keys.singular();
                let number = rotate(paths, name, keys).await?;
                Ok(format!(
                    "Started the rotation to {key} {number}. Follow it with `{}`.",
                    self.command("status")
                ))
            }
            (Self::Local(paths, name), Rotation::AdminKubeconfig) => Ok(format!(
                "Revoked all earlier admin kubeconfigs, and wrote a new one (sequence number {}) to {}.",
                revoke_admin_kubeconfigs(paths, name).await?,
                paths.kubeconfig().display()
            )),
        }
    }

    /// Returns the YAML that sets the next sequence number, and prints on stderr how to apply it.
    async fn advise_helm_value(&self, access: &Access, rotation: Rotation) -> Result<String> {
        let mut hosted = HostedControlPlane::open(access).await?;
        let status = hosted.status().await?;

        // The certificate authorities are asked, because after a rollback or a restore the number in
        // the values is not the one in use.
        let mut reported = Vec::new();
        for authority in status.of(Component::CertificateAuthority) {
            reported.extend(number_in_use(authority, rotation)?);
        }
        let current = reported.into_iter().max().with_context(|| {
            let status = self.command("status");
            format!("no certificate authority reports the current sequence number; `{status}` shows why")
        })?;
        let next = next_number(current)?;
        let key = rotation.helm_key();

        // The advice names the values file, because the next upgrade from that file would undo a
        // value from the command line.
        print_stderr(&format!(
            "Nothing has changed yet, because Helm owns this setting. Set the value below in your\n\
             values file. Apply that file with `helm upgrade` or your GitOps tool.\n\
             Afterward, run `{}`.",
            self.command("wait")
        ));
        Ok(format!("certificateAuthority:\n  rotation:\n    {key}: {next}"))
    }
}

/// Returns the current sequence number, if `authority` reports it. Fails while an earlier rotation
/// of the same keys is in progress.
fn number_in_use(authority: &InstanceStatus, rotation: Rotation) -> Result<Option<u64>> {
    let Rotation::Staged(keys) = rotation else {
        return Ok(authority.key_generations.get(PublishedGenerations::ADMIN_KUBECONFIG).copied());
    };
    let Some(reported) = authority.rotations.iter().find(|it| it.key_set == keys.key_set()) else {
        return Ok(None);
    };

    check_not_in_progress(reported)?;
    Ok(Some(reported.key))
}
