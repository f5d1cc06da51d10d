//! Fetches release files over HTTP, shows a progress bar on a terminal and verifies checksums.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use pki_certificates::sha256_hex;

use crate::download::release::{Artifact, Mirror, find_checksum};

/// Covers DNS, TCP and TLS. It is short so that `cargo xtask up` soon falls back to a source build.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time without receiving a byte. A slow transfer has no overall timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest checksum file. etcd's `SHA256SUMS` has about 1 KiB.
const MAX_CHECKSUM_BYTES: usize = 1024 * 1024;
/// Largest file that is downloaded. Files stay in memory until they are verified. The largest,
/// kube-apiserver, has about 100 MiB.
const MAX_FILE_BYTES: usize = 512 * 1024 * 1024;
const PROGRESS_TEMPLATE: &str = "{msg:32} {wide_bar} {bytes:>10} / {total_bytes:10} {bytes_per_sec:>12}";

/// The host name did not resolve, or the connection failed or timed out. This has its own exit code.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot reach {url}; check the network and HTTPS_PROXY, set --mirror, or pass local \
     binaries with `pilothouse up --components DIR`"
)]
pub struct Unreachable {
    url: String,
    source: reqwest::Error,
}

/// An HTTP client that uses the system's trust store, follows redirects and honors `HTTPS_PROXY`.
pub(crate) struct Client(reqwest::Client);

impl Client {
    pub(crate) fn new(mirror: Option<&Mirror>) -> Result<Self> {
        let plain_http = mirror.is_some_and(Mirror::is_plain_http);
        let client = match builder(mirror).build() {
            // A plain HTTP mirror also works on a machine without a trust store.
            Err(_) if plain_http => builder(mirror).tls_certs_only([]).build(),
            result => result,
        };
        client
            .map(Self)
            .context("cannot set up HTTPS; install the system's CA certificates (package ca-certificates)")
    }

    /// Fetches the published SHA-256 checksum of a file, as lowercase hexadecimal digits.
    pub(crate) async fn fetch_checksum(&self, artifact: &Artifact) -> Result<String> {
        let url = &artifact.checksum_url;
        let body = self.get(url, MAX_CHECKSUM_BYTES, &ProgressBar::hidden()).await?;
        find_checksum(&String::from_utf8_lossy(&body), &artifact.name)
            .with_context(|| format!("{url} has no SHA-256 checksum for {}; check --mirror", artifact.name))
    }

    /// Fetches a file and returns its content if the checksum matches.
    pub(crate) async fn fetch_verified(&self, artifact: &Artifact, expected: &str) -> Result<Vec<u8>> {
        let style = ProgressStyle::with_template(PROGRESS_TEMPLATE);
        let progress = ProgressBar::no_length()
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            .with_message(artifact.name.clone());
        let body = self.get(&artifact.url, MAX_FILE_BYTES, &progress).await?;
        progress.finish_and_clear();

        let actual = sha256_hex(&body);
        if actual != expected {
            let url = &artifact.url;
            bail!(
                "checksum mismatch for {url}: expected SHA-256 {expected}, got {actual}; the file was \
                 discarded, so run the command again or use another --mirror"
            );
        }
        Ok(body)
    }

    /// Returns the body at `url`. Fails with [`Unreachable`] if the host does not respond.
    async fn get(&self, url: &str, max_bytes: usize, progress: &ProgressBar) -> Result<Vec<u8>> {
        let mut response = self.0.get(url).send().await.map_err(|error| request_error(url, error))?;
        let status = response.status();
        ensure!(
            status.is_success(),
            "cannot download {url}: HTTP status {status}; check --kubernetes and --mirror"
        );

        if let Some(length) = response.content_length() {
            progress.set_length(length);
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| incomplete_download(url, error))? {
            if body.len() + chunk.len() > max_bytes {
                bail!("{url} is larger than {max_bytes} bytes; check --mirror");
            }
            body.extend_from_slice(&chunk);
            progress.inc(chunk.len() as u64);
        }
        Ok(body)
    }
}

fn builder(mirror: Option<&Mirror>) -> reqwest::ClientBuilder {
    let builder = reqwest::Client::builder()
        .user_agent(concat!("pilothouse/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        // A redirect must not downgrade HTTPS to HTTP.
        .https_only(!mirror.is_some_and(Mirror::is_plain_http));
    // A proxy cannot reach a mirror on this machine's loopback address.
    if mirror.is_some_and(Mirror::is_loopback) { builder.no_proxy() } else { builder }
}

/// Converts the error of a request that got no response.
fn request_error(url: &str, error: reqwest::Error) -> anyhow::Error {
    if error.is_connect() || error.is_timeout() {
        Unreachable { url: url.to_owned(), source: error.without_url() }.into()
    } else {
        incomplete_download(url, error)
    }
}

fn incomplete_download(url: &str, error: reqwest::Error) -> anyhow::Error {
    anyhow!(error.without_url())
        .context(format!("the download of {url} did not complete; run the command again"))
}
