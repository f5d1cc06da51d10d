//! Writes to a full disk. Part of the e2e suite, because it needs root or user namespaces.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::fs;
use std::path::Path;

use base_fs::{FileError, replace_directory, write_private};

/// Runs itself again in a mount namespace with a 64 KiB tmpfs.
#[test]
fn a_full_disk_is_reported_and_the_old_content_survives() {
    const DISK: &str = "PILOTHOUSE_TEST_FULL_DISK";
    if let Some(disk) = std::env::var_os(DISK) {
        return fill(Path::new(&disk));
    }
    let disk = tempfile::tempdir().unwrap();
    let inside = std::process::Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "sh", "-ec"])
        .arg(format!("mount -t tmpfs -o size=64k none \"${DISK}\"; exec \"$0\" --exact \"$1\""))
        .arg(std::env::current_exe().unwrap())
        .arg("a_full_disk_is_reported_and_the_old_content_survives")
        .env(DISK, disk.path())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&inside.stdout);
    let stderr = String::from_utf8_lossy(&inside.stderr);
    assert!(inside.status.success() && stdout.contains("1 passed"), "{stdout}{stderr}");
}

fn fill(disk: &Path) {
    let path = disk.join("token");
    write_private(&path, b"old").unwrap();
    replace_directory(&disk.join("leaf"), &[("tls.crt".into(), b"old".to_vec())]).unwrap();
    let large = vec![0; 1024 * 1024];
    let written = write_private(&path, &large).unwrap_err();
    let replaced = replace_directory(&disk.join("leaf"), &[("tls.crt".into(), large)]).unwrap_err();
    for error in [written, replaced] {
        assert!(matches!(error, FileError::DiskFull { .. }), "{error:?}");
    }
    assert_eq!(fs::read(&path).unwrap(), b"old");
    assert_eq!(fs::read(disk.join("leaf/tls.crt")).unwrap(), b"old");
    let mut names: Vec<_> = fs::read_dir(disk).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["leaf", "token"], "no partial file may remain");
}
