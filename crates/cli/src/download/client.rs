//! Fetches release files over HTTP, shows a progress bar on a terminal and verifies checksums.

use std::fmt::Write as _;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use sha2::{Digest as _, Sha256};

use crate::download::error::DownloadError;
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

/// An HTTP client that uses the system's trust store, follows redirects and honors `HTTPS_PROXY`.
pub(crate) struct Client(reqwest::Client);

impl Client {
    pub(crate) fn new(mirror: Option<&Mirror>) -> Result<Self, DownloadError> {
        let plain_http = mirror.is_some_and(Mirror::is_plain_http);
        let builder = || {
            let builder = reqwest::Client::builder()
                .user_agent(concat!("pilothouse/", env!("CARGO_PKG_VERSION")))
                .connect_timeout(CONNECT_TIMEOUT)
                .read_timeout(READ_TIMEOUT)
                // A redirect must not downgrade HTTPS to HTTP.
                .https_only(!plain_http);
            if mirror.is_some_and(Mirror::is_loopback) { builder.no_proxy() } else { builder }
        };
        let client = match builder().build() {
            // A plain HTTP mirror also works on a machine without a trust store.
            Err(_) if plain_http => builder().tls_certs_only([]).build(),
            result => result,
        };
        client.map(Self).map_err(DownloadError::Client)
    }

    /// Fetches the published SHA-256 checksum of a file, as lowercase hexadecimal digits.
    pub(crate) async fn checksum(&self, artifact: &Artifact) -> Result<String, DownloadError> {
        let url = &artifact.checksum_url;
        let body = self.get(url, MAX_CHECKSUM_BYTES, &ProgressBar::hidden()).await?;
        find_checksum(&String::from_utf8_lossy(&body), &artifact.name)
            .ok_or_else(|| DownloadError::NoChecksum { url: url.clone(), name: artifact.name.clone() })
    }

    /// Fetches a file and returns its content if the checksum matches.
    pub(crate) async fn verified(
        &self,
        artifact: &Artifact,
        expected: &str,
    ) -> Result<Vec<u8>, DownloadError> {
        let style = ProgressStyle::with_template(PROGRESS_TEMPLATE);
        let progress = ProgressBar::no_length()
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            .with_message(artifact.name.clone());
        let body = self.get(&artifact.url, MAX_FILE_BYTES, &progress).await?;
        progress.finish_and_clear();
        let actual = Sha256::digest(&body).iter().fold(String::new(), |mut hex, byte| {
            let _infallible = write!(hex, "{byte:02x}");
            hex
        });
        if actual != expected {
            let (url, expected) = (artifact.url.clone(), expected.to_owned());
            return Err(DownloadError::ChecksumMismatch { url, expected, actual });
        }
        Ok(body)
    }

    async fn get(
        &self,
        url: &str,
        max_bytes: usize,
        progress: &ProgressBar,
    ) -> Result<Vec<u8>, DownloadError> {
        let interrupted = |error: reqwest::Error| DownloadError::Interrupted {
            url: url.to_owned(),
            source: error.without_url(),
        };
        let mut response = self.0.get(url).send().await.map_err(|error| {
            if error.is_connect() || error.is_timeout() {
                DownloadError::Unreachable { url: url.to_owned(), source: error.without_url() }
            } else {
                interrupted(error)
            }
        })?;
        if !response.status().is_success() {
            return Err(DownloadError::Status { url: url.to_owned(), status: response.status() });
        }
        if let Some(length) = response.content_length() {
            progress.set_length(length);
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(interrupted)? {
            if body.len() + chunk.len() > max_bytes {
                return Err(DownloadError::TooLarge { url: url.to_owned(), max_bytes });
            }
            body.extend_from_slice(&chunk);
            progress.inc(chunk.len() as u64);
        }
        Ok(body)
    }
}
