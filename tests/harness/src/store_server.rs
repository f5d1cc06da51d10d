//! The object store that `PILOTHOUSE_TEST_STORE` selects, on loopback and with one bucket.

use std::path::Path;
use std::time::Duration;

use aws_lc_rs::hmac;
use base_process::{Child, Output, Signal, Spawn};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use reqwest::{Client, StatusCode};
use tempfile::TempDir;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use crate::minio::BUCKET;
use crate::{Minio, environment, eventually, free_port};

/// Each has an HTTP port and a gRPC port. The HTTP ports come first.
const SEAWEEDFS_SERVICES: [&str; 4] = ["s3", "filer", "master", "volume"];
const AZURE_ACCOUNT: &str = "pilothouse";
/// `only-for-tests` in Base64.
const AZURE_KEY: &str = "b25seS1mb3ItdGVzdHM=";

/// MinIO, SeaweedFS or Azurite. It is killed when dropped.
#[derive(Debug)]
pub struct StoreServer(Server);

#[derive(Debug)]
enum Server {
    Minio(Minio),
    SeaweedFs { process: Process, ports: [u16; 8] },
    Azurite { process: Process, port: u16 },
}

impl StoreServer {
    /// A secret that is well-formed for every server, and that none accepts.
    pub const WRONG_SECRET: &str = "d3Jvbmc=";

    /// Starts the selected server. The default is MinIO.
    pub async fn start() -> Self {
        net::tls::install_provider();
        let mut server = Self(match std::env::var("PILOTHOUSE_TEST_STORE").as_deref() {
            Err(_) | Ok("minio") => return Self(Server::Minio(Minio::start().await)),
            Ok("seaweedfs") => {
                Server::SeaweedFs { process: Process::new(), ports: std::array::from_fn(|_| free_port()) }
            }
            Ok("azurite") => Server::Azurite { process: Process::new(), port: free_port() },
            Ok(other) => panic!("unknown store {other}"),
        });
        server.restart().await;
        server
    }

    /// The names and values of the user and of its secret.
    pub(crate) fn credentials(url: &str) -> [(&'static str, &'static str); 2] {
        if url.starts_with("az:") {
            [("AZURE_STORAGE_ACCOUNT_NAME", AZURE_ACCOUNT), ("AZURE_STORAGE_ACCOUNT_KEY", AZURE_KEY)]
        } else {
            Minio::CREDENTIALS
        }
    }

    /// The name and value of the secret credential.
    #[must_use]
    pub fn secret(&self) -> (&'static str, &'static str) {
        Self::credentials(&self.url(""))[1]
    }

    /// The store URL of a prefix in the bucket.
    #[must_use]
    pub fn url(&self, prefix: &str) -> String {
        match &self.0 {
            Server::Minio(minio) => minio.url(prefix),
            Server::SeaweedFs { ports: [s3, ..], .. } => {
                format!("s3://{BUCKET}/{prefix}?endpoint=http://127.0.0.1:{s3}")
            }
            Server::Azurite { port, .. } => {
                format!("az://{BUCKET}/{prefix}?endpoint=http://127.0.0.1:{port}/{AZURE_ACCOUNT}")
            }
        }
    }

    /// Stops the server. Its data stays.
    pub async fn stop(&mut self) {
        match &mut self.0 {
            Server::Minio(minio) => minio.stop().await,
            Server::SeaweedFs { process, .. } => process.stop(Signal::SIGKILL).await,
            // Azurite saves its index only every 5 s and when it shuts down.
            Server::Azurite { process, .. } => process.stop(Signal::SIGTERM).await,
        }
    }

    /// Starts the stopped server again.
    pub async fn restart(&mut self) {
        let client = Client::builder().no_proxy().timeout(Duration::from_secs(30)).build().expect("a client");
        match &mut self.0 {
            Server::Minio(minio) => minio.restart().await,
            Server::SeaweedFs { process, ports } => {
                let spawn = seaweedfs(process.directory.path(), *ports);
                process.start(spawn, async || create_bucket(&client, *ports).await).await;
            }
            Server::Azurite { process, port } => {
                let spawn = azurite(process.directory.path(), *port);
                process.start(spawn, async || create_container(&client, *port).await).await;
            }
        }
    }
}

impl Drop for StoreServer {
    fn drop(&mut self) {
        // No flag moves these sockets.
        if let Server::SeaweedFs { ports, .. } = &self.0 {
            for (service, port) in SEAWEEDFS_SERVICES.iter().zip(&ports[SEAWEEDFS_SERVICES.len()..]) {
                let _absent = std::fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock"));
            }
        }
    }
}

#[derive(Debug)]
struct Process {
    child: Option<Child>,
    directory: TempDir,
}

impl Process {
    fn new() -> Self {
        Self { child: None, directory: TempDir::with_prefix("pilothouse-store-").expect("a directory") }
    }

    async fn start(&mut self, spawn: Spawn, prepare: impl AsyncFn() -> reqwest::Result<()>) {
        let log = self.directory.path().join("log");
        let spawn = spawn.output(Output::Append(log.clone())).death_signal(Some(Signal::SIGKILL));
        self.child = Some(spawn.allow_any_thread().start().expect("the store starts"));
        eventually("the store is ready", Duration::from_secs(120), async || {
            prepare().await.map_err(|error| (error, std::fs::read_to_string(&log)))
        })
        .await;
    }

    async fn stop(&mut self, signal: Signal) {
        let mut child = self.child.take().expect("the store runs");
        child.signal(signal).expect("sending a signal");
        child.wait().await.expect("waiting for the store");
    }
}

fn seaweedfs(directory: &Path, ports: [u16; 8]) -> Spawn {
    let (root, [user, secret]) = (directory.display(), Minio::CREDENTIALS);
    let flags = ["port", "port.grpc"]
        .into_iter()
        .flat_map(|flag| SEAWEEDFS_SERVICES.map(|it| format!("-{it}.{flag}")));
    Spawn::new(environment::path("PILOTHOUSE_SEAWEEDFS"))
        .arguments(["-logtostderr", "server", "-s3", "-ip=127.0.0.1", &format!("-dir={root}")])
        .arguments(["-master.telemetry=false", "-master.peers=none", "-s3.port.iceberg=0", "-volume.max=32"])
        .arguments(flags.zip(ports).map(|(flag, port)| format!("{flag}={port}")))
        .arguments(["s3", "filer"].map(|it| format!("-{it}.localSocket={root}/{it}.sock")))
        .environment(user.0, user.1)
        .environment(secret.0, secret.1)
}

/// A bucket is a folder of the filer. Writing a file creates it, and shows that a volume is ready.
async fn create_bucket(client: &Client, [s3, filer, ..]: [u16; 8]) -> reqwest::Result<()> {
    client.get(format!("http://127.0.0.1:{s3}/status")).send().await?.error_for_status()?;
    let write = client.put(format!("http://127.0.0.1:{filer}/buckets/{BUCKET}/ready")).body("ready");
    write.send().await?.error_for_status().map(drop)
}

fn azurite(directory: &Path, port: u16) -> Spawn {
    Spawn::new(environment::path("PILOTHOUSE_AZURITE"))
        .arguments(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()])
        .arguments([Path::new("--location"), directory])
        .arguments(["--disableTelemetry", "--silent"])
        .environment("AZURITE_ACCOUNTS", format!("{AZURE_ACCOUNT}:{AZURE_KEY}"))
}

/// Sends Azure's "Create Container" with Shared Key authorization. `object_store` has no such call.
async fn create_container(client: &Client, port: u16) -> reqwest::Result<()> {
    let date = OffsetDateTime::now_utc().format(&Rfc2822).expect("a date").replace("+0000", "GMT");
    let (path, absent_headers) = (format!("/{AZURE_ACCOUNT}/{BUCKET}"), "\n".repeat(11));
    let signed = format!("PUT\n{absent_headers}x-ms-date:{date}\n/{AZURE_ACCOUNT}{path}\nrestype:container");
    let key = hmac::Key::new(hmac::HMAC_SHA256, &BASE64_STANDARD.decode(AZURE_KEY).expect("Base64"));
    let signature = BASE64_STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
    let response = client
        .put(format!("http://127.0.0.1:{port}{path}?restype=container"))
        .header("x-ms-date", date)
        .header("authorization", format!("SharedKey {AZURE_ACCOUNT}:{signature}"))
        .send()
        .await?;
    if response.status() == StatusCode::CONFLICT { Ok(()) } else { response.error_for_status().map(drop) }
}
