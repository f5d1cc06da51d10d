//! What killed runs of tests and of xtask left, found by the number of the process that made it, which its name carries.
//! Refuses to remove it, since a cgroup goes otherwise than a directory, and to depend on anything: xtask is built first of all.

use std::path::{Path, PathBuf};

/// Everything in `directory` that is named `prefix` and the number of a process that does not live, perhaps with a dash and more
/// behind it. Where the number is somebody else's by now, it is left until he ends, too.
#[must_use]
pub fn left_in(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let is_left = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        let maker = name.and_then(|name| name.strip_prefix(prefix)?.split('-').next()?.parse::<u32>().ok());
        maker.is_some_and(|process| !Path::new("/proc").join(process.to_string()).exists())
    };
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(is_left).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_dead_made_is_found_and_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let own = format!("storage-{}", std::process::id());
        // No process has a number above 2^22.
        let dead = ["storage-4194305", "storage-4194305-1000"];
        for name in [own.as_str(), dead[0], dead[1], "storage-", "storage-of-somebody", "other-4194305"] {
            std::fs::create_dir(directory.path().join(name)).unwrap();
        }
        let mut found = left_in(directory.path(), "storage-");
        found.sort();
        assert_eq!(found, dead.map(|name| directory.path().join(name)));
        assert!(left_in(&directory.path().join("absent"), "storage-").is_empty());
    }
}
