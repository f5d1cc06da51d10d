//! The steps of docs/migrate.md#move-to-another-management-cluster, for tests and benchmarks.

use base_process::{ChildExit, Spawn, capture};
use k8s_openapi::api::core::v1::ConfigMap;
use pki_age::Identity;

use crate::hosted::{Release, Tenant, WORKER_TIMEOUT};
use crate::{Minio, binary, eventually};

/// What the source and the target of a move share.
pub struct Move {
    url: String,
    identity: String,
    directory: tempfile::TempDir,
}

impl Move {
    /// Plans a move through the store at `url`, which has the credentials of [`Minio`].
    #[must_use]
    pub fn through(url: String) -> Self {
        Self { url, identity: Identity::generate_text(), directory: tempfile::tempdir().unwrap() }
    }

    /// Creates the Secrets that the values refer to.
    pub async fn create_secrets(&self, tenant: &Tenant) {
        let [user, password] = Minio::CREDENTIALS.map(|(key, value)| format!("--from-literal={key}={value}"));
        tenant.kubectl(&["create", "secret", "generic", "store", &user, &password]).await.unwrap();
        let identity = format!("--from-literal=identity={}", self.identity);
        tenant.kubectl(&["create", "secret", "generic", "identity", &identity]).await.unwrap();
    }

    /// The Helm arguments for the backup of both releases.
    #[must_use]
    pub fn backup_values(&self) -> Vec<String> {
        let identity: Identity = self.identity.parse().unwrap();
        vec![
            format!("--set=backup.url={}", self.url),
            format!("--set=backup.recipients={{{}}}", identity.recipient()),
            "--set=backup.credentialsSecret=store".to_owned(),
        ]
    }

    /// Waits until a new release has recorded its version, which `fence` requires.
    pub async fn until_movable(tenant: &Tenant, release: &Release<'_>) {
        let (maps, name) = (tenant.objects::<ConfigMap>(), release.objects().version_record());
        eventually("the version is recorded", WORKER_TIMEOUT, async || maps.get(&name).await).await;
    }

    /// Runs `pilothouse COMMAND` for a release as its tenant, and returns the standard output.
    pub async fn command(tenant: &Tenant, release: &Release<'_>, command: &str) -> String {
        let ran = Box::pin(capture(&Self::spawn(tenant, release, command), WORKER_TIMEOUT)).await.unwrap();
        let (output, errors) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
        assert_eq!(ran.exit, ChildExit::Exited(0), "pilothouse {command}: {output}{errors}");
        output.into_owned()
    }

    /// Returns the process of [`Self::command`] without starting it.
    #[must_use]
    pub fn spawn(tenant: &Tenant, release: &Release<'_>, command: &str) -> Spawn {
        Spawn::new(binary("pilothouse"))
            .arguments(command.split(' '))
            .arguments([
                "--release",
                release.name(),
                "-n",
                release.namespace(),
                "--request-timeout=30s",
                "--kubeconfig",
            ])
            .arguments([tenant.kubeconfig()])
            .allow_any_thread()
    }

    /// Writes the operator's identity to a file, and returns its path.
    #[must_use]
    pub fn identity_file(&self) -> std::path::PathBuf {
        let file = self.directory.path().join("identity");
        base_fs::write_private(&file, self.identity.as_bytes()).unwrap();
        file
    }

    /// The additional Helm arguments of the target, for the output of `pilothouse fence`.
    #[must_use]
    pub fn restore_values(&self, fenced: &str) -> Vec<String> {
        let file = self.directory.path().join("last-revision.yaml");
        base_fs::write_private(&file, fenced.as_bytes()).unwrap();
        vec![
            format!("--values={}", file.display()),
            format!("--set=restore.url={}", self.url),
            "--set=restore.identitySecret=identity,restore.credentialsSecret=store".to_owned(),
        ]
    }
}
