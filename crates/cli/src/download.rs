//! Downloads the official Kubernetes and etcd release binaries into a per-user cache.
//!
//! Each file is verified against its published SHA-256 checksum before it is written to disk. A
//! release appears in the cache with one rename, so the cache never holds a partial release.

mod cache;
mod client;
mod release;

pub use cache::Download;
pub(crate) use cache::cache_directory;
pub use client::Unreachable;
pub use release::{InvalidMirror, Mirror, Release, UnsupportedVersion};
