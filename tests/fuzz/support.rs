//! Writes the first inputs of a corpus.

use std::path::PathBuf;

/// Stores one input in the corpus that `run` has named. Does nothing when a crash is replayed.
pub(crate) fn write_seed(name: &str, mode: u8, input: &[u8]) {
    if let Some(corpus) = std::env::var_os("PILOTHOUSE_FUZZ_CORPUS") {
        base_fs::write_public(&PathBuf::from(corpus).join(name), &[&[mode], input].concat()).unwrap();
    }
}
