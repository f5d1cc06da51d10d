//! A real S3 server with one bucket.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{Child, Output, Signal, Spawn};
use tempfile::TempDir;

use crate::{eventually, free_port};

pub(crate) const BUCKET: &str = "backups";

/// MinIO from `PILOTHOUSE_MINIO`. It is killed when dropped.
#[derive(Debug)]
pub struct Minio {
    process: Option<Child>,
    directory: TempDir,
    address: SocketAddr,
}

impl Minio {
    /// The keys and values of a credentials Secret.
    pub const CREDENTIALS: [(&str, &str); 2] =
        [("AWS_ACCESS_KEY_ID", "pilothouse"), ("AWS_SECRET_ACCESS_KEY", "only-for-tests")];

    /// The server takes `BUCKET.DOMAIN` in the `Host` header for a bucket.
    pub const DOMAIN: &str = "minio.test";

    /// Starts a server on loopback.
    pub async fn start() -> Self {
        let mut minio = Self::planned("127.0.0.1");
        minio.restart().await;
        minio
    }

    /// Starts a server on loopback that serves HTTPS with these PEM files.
    pub async fn start_with_tls(certificate: &Path, key: &Path) -> Self {
        let mut minio = Self::planned("127.0.0.1");
        let directory = minio.directory.path().join(".minio/certs");
        std::fs::create_dir_all(&directory).expect("a directory");
        std::fs::copy(certificate, directory.join("public.crt")).expect("the certificate");
        std::fs::copy(key, directory.join("private.key")).expect("the key");
        minio.restart().await;
        minio
    }

    /// Starts a server on `address` in the network namespace at the path `network`.
    pub async fn start_in(network: &Path, address: impl std::fmt::Display) -> Self {
        let mut minio = Self::planned(&address.to_string());
        minio.restart_in(network).await;
        minio
    }

    fn planned(address: &str) -> Self {
        let directory = TempDir::with_prefix("pilothouse-minio-").expect("a temporary directory");
        // MinIO takes a directory on its drive for a bucket.
        std::fs::create_dir_all(directory.path().join("data").join(BUCKET)).expect("a bucket");
        let address = SocketAddr::new(address.parse().expect("an IP address"), free_port());
        Self { process: None, directory, address }
    }

    /// The address of the S3 API.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The store URL of a prefix in the bucket.
    #[must_use]
    pub fn url(&self, prefix: &str) -> String {
        format!("s3://{BUCKET}/{prefix}?endpoint=http://{}", self.address)
    }

    /// The directory in which the server keeps a prefix. Each object is a directory in it.
    #[must_use]
    pub fn files(&self, prefix: &str) -> PathBuf {
        self.directory.path().join("data").join(BUCKET).join(prefix)
    }

    /// Kills the server. Its data stays.
    pub async fn stop(&mut self) {
        let mut process = self.process.take().expect("MinIO runs");
        process.signal(Signal::SIGKILL).expect("sending SIGKILL");
        process.wait().await.expect("waiting for MinIO");
    }

    /// Starts the stopped server again.
    pub async fn restart(&mut self) {
        self.run(Spawn::new(program())).await;
    }

    /// Starts the stopped server again, at the same address in another network namespace.
    pub async fn restart_in(&mut self, network: &Path) {
        let enter = Spawn::new("nsenter").arguments([format!("--net={}", network.display())]);
        self.run(enter.arguments([program()])).await;
    }

    async fn run(&mut self, spawn: Spawn) {
        let (root, [(_, user), (_, password)]) = (self.directory.path(), Self::CREDENTIALS);
        let log = root.join("log");
        base_fs::remove_file(&log).expect("removing the old log");

        let spawn = spawn
            .arguments(["server", "--address", &self.address.to_string()])
            .arguments([root.join("data")])
            .environment("HOME", root)
            .environment("MINIO_ROOT_USER", user)
            .environment("MINIO_ROOT_PASSWORD", password)
            .environment("MINIO_DOMAIN", Self::DOMAIN)
            .environment("MINIO_BROWSER", "off")
            .environment("MINIO_UPDATE", "off")
            // Otherwise MinIO rejects a drive that is also the root file system.
            .environment("MINIO_CI_CD", "on")
            .output(Output::Append(log.clone()))
            .death_signal(Some(Signal::SIGKILL))
            .allow_any_thread();
        self.process = Some(spawn.start().expect("MinIO starts"));

        // The log can be read from any network namespace.
        eventually("MinIO is ready", Duration::from_secs(120), async || {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            if text.contains("API: http") { Ok(()) } else { Err(text) }
        })
        .await;
    }
}

fn program() -> PathBuf {
    crate::environment::path("PILOTHOUSE_MINIO")
}
