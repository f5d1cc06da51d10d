//! The errors of a download.

use std::io;
use std::path::PathBuf;

use base_fs::FileError;
use reqwest::StatusCode;

/// A download failed. The cache holds no part of the release.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// The environment does not name a cache directory.
    #[error("cannot locate the download cache; set PILOTHOUSE_CACHE, XDG_CACHE_HOME or HOME")]
    NoCacheDirectory,
    /// The HTTPS client cannot be created.
    #[error("cannot set up HTTPS; install the system's CA certificates (package ca-certificates)")]
    Client(#[source] reqwest::Error),
    /// The host name did not resolve, or the connection failed or timed out.
    #[error(
        "cannot reach {url}; check the network and HTTPS_PROXY, set --mirror, or pass local binaries with \
         `pilothouse up --components DIR`"
    )]
    Unreachable {
        /// The requested URL.
        url: String,
        /// The cause.
        source: reqwest::Error,
    },
    /// The server responded with an error status.
    #[error("cannot download {url}: HTTP status {status}; check --kubernetes and --mirror")]
    Status {
        /// The requested URL.
        url: String,
        /// The status of the response.
        status: StatusCode,
    },
    /// The transfer broke off or stalled.
    #[error("the download of {url} did not complete; run the command again")]
    Interrupted {
        /// The requested URL.
        url: String,
        /// The cause.
        source: reqwest::Error,
    },
    /// The response is larger than any release file.
    #[error("{url} is larger than {max_bytes} bytes; check --mirror")]
    TooLarge {
        /// The requested URL.
        url: String,
        /// The largest accepted size.
        max_bytes: usize,
    },
    /// The checksum file has no entry for the file.
    #[error("{url} has no SHA-256 checksum for {name}; check --mirror")]
    NoChecksum {
        /// The URL of the checksum file.
        url: String,
        /// The file to verify.
        name: String,
    },
    /// The file is truncated or was modified.
    #[error(
        "checksum mismatch for {url}: expected SHA-256 {expected}, got {actual}; the file was discarded, so \
         run the command again or use another --mirror"
    )]
    ChecksumMismatch {
        /// The requested URL.
        url: String,
        /// The published checksum.
        expected: String,
        /// The checksum of the received bytes.
        actual: String,
    },
    /// The etcd archive is invalid or lacks a binary.
    #[error("cannot unpack {url}; check --mirror")]
    Archive {
        /// The URL of the archive.
        url: String,
        /// The cause.
        source: io::Error,
    },
    /// A file in the cache cannot be written.
    #[error("cannot write to the download cache; free disk space or set PILOTHOUSE_CACHE")]
    Write(#[from] FileError),
    /// A path in the cache cannot be renamed, removed or made executable.
    #[error("cannot update {} in the download cache; remove it or set PILOTHOUSE_CACHE", path.display())]
    Cache {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}
