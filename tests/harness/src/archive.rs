//! Reads the archive that `pilothouse diagnose` writes.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;

/// Returns the text of each file, by its path below the archive's top directory.
#[must_use]
pub fn unpack(archive: &Path) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(archive).unwrap()));
    let files = archive.entries().unwrap().map(|entry| {
        let entry = entry.unwrap();
        let name: PathBuf = entry.path().unwrap().components().skip(1).collect();
        (name.display().to_string(), std::io::read_to_string(entry).unwrap())
    });
    files.collect()
}
