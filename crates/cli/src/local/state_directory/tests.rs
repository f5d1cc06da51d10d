//! Tests invalid state directories, interrupted purges, and that unrelated files stay untouched.

use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;

use super::*;
use crate::local::ports::PortBlock;

fn name(text: &str) -> ClusterName {
    text.parse().unwrap()
}

fn manifest(of: &str) -> Manifest {
    Manifest { name: name(of), port_block: PortBlock::candidates(of).next().unwrap(), ..Manifest::example() }
}

fn made(parent: &TempDir, of: &str) -> StatePaths {
    let paths = StatePaths::new(parent.path().join(of));
    let mut directory = StateDirectory::open_or_create(paths.clone(), &name(of)).unwrap();
    assert_eq!(directory.manifest(), None);
    directory.record(manifest(of)).unwrap();
    paths
}

#[test]
fn a_recorded_manifest_is_read_back() {
    let parent = TempDir::new().unwrap();
    let paths = made(&parent, "first");
    assert_eq!(read_manifest(&paths, &name("first")).unwrap(), manifest("first"));
    assert_eq!(
        StateDirectory::open(paths.clone(), &name("first")).unwrap().manifest(),
        Some(&manifest("first"))
    );
    assert_eq!(paths.root().metadata().unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(paths.manifest().metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_locked_directory_names_the_holder() {
    let parent = TempDir::new().unwrap();
    let paths = made(&parent, "first");
    let _held = StateDirectory::open(paths.clone(), &name("first")).unwrap();
    let paths = paths.with_flags(" --name first".to_owned());
    let error = StateDirectory::open_or_create(paths, &name("first")).unwrap_err().to_string();
    assert!(error.contains(&format!("process id {}", std::process::id())), "{error}");
    assert!(error.ends_with("stop it with `pilothouse down --name first`"), "{error}");
}

#[test]
fn the_directory_of_another_name_is_rejected() {
    let parent = TempDir::new().unwrap();
    let paths = made(&parent, "first");
    let error = StateDirectory::open_or_create(paths, &name("second")).unwrap_err();
    assert!(error.to_string().contains("use --name first"), "{error}");
}

#[test]
fn a_saved_retention_in_minutes_keeps_its_length() {
    let parent = TempDir::new().unwrap();
    let paths = made(&parent, "first");
    let mut fields: serde_json::Value = serde_json::from_slice(&fs::read(paths.manifest()).unwrap()).unwrap();
    fields["settings"]["values"]["backup"]["retention"] = "600m".into();
    base_fs::write_private(&paths.manifest(), fields.to_string().as_bytes()).unwrap();

    let manifest = read_manifest(&paths, &name("first")).unwrap();
    assert_eq!(manifest.settings.config().backup.retention.0.as_secs(), 36_000);
}

#[test]
fn other_formats_and_damaged_manifests_are_rejected() {
    let parent = TempDir::new().unwrap();
    let paths = made(&parent, "first");
    base_fs::write_private(&paths.manifest(), br#"{"formatVersion": 1, "name": "first", "new": true}"#)
        .unwrap();
    let error = read_manifest(&paths, &name("first")).unwrap_err();
    assert!(error.to_string().contains("has format version 1,"), "{error}");

    for broken in [&b"{\"formatVersion\": 2, \"na"[..], b"", br#"{"formatVersion": 2, "name": "first"}"#] {
        base_fs::write_private(&paths.manifest(), broken).unwrap();
        let error = StateDirectory::open_or_create(paths.clone(), &name("first")).unwrap_err();
        assert!(error.to_string().contains("is damaged"), "{error}");
    }
}

#[test]
fn a_foreign_directory_is_not_modified() {
    let parent = TempDir::new().unwrap();
    let root = parent.path().join("photos");
    fs::create_dir(&root).unwrap();
    fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(root.join("album")).unwrap();
    let paths = StatePaths::new(root.clone());

    for error in [
        StateDirectory::open_or_create(paths.clone(), &name("first")).unwrap_err(),
        StateDirectory::open(paths.clone(), &name("first")).unwrap_err(),
    ] {
        assert!(error.to_string().contains("not a state directory"), "{error}");
    }

    assert_eq!(root.metadata().unwrap().permissions().mode() & 0o777, 0o755);
    assert!(root.join("album").exists());
}

#[test]
fn the_directory_of_a_killed_first_start_is_reused() {
    let parent = TempDir::new().unwrap();
    let paths = StatePaths::new(parent.path().join("first"));
    drop(StateDirectory::open_or_create(paths.clone(), &name("first")).unwrap());
    assert!(paths.lock().exists());
    for directory in paths.initial_directories() {
        base_fs::create_private_directory(&directory).unwrap();
    }
    assert!(StateDirectory::open_or_create(paths, &name("first")).is_ok());
}

#[test]
fn a_missing_control_plane_is_reported() {
    let parent = TempDir::new().unwrap();
    let paths = StatePaths::new(parent.path().join("none"));
    let error = read_manifest(&paths, &name("none")).unwrap_err();
    assert!(error.to_string().contains("there is no control plane none"), "{error}");
    assert!(!paths.root().exists());
}

#[test]
fn a_path_that_cannot_be_a_directory_is_unusable() {
    let parent = TempDir::new().unwrap();
    let file = parent.path().join("file");
    base_fs::write_private(&file, b"").unwrap();
    let error =
        StateDirectory::open_or_create(StatePaths::new(file.join("below")), &name("first")).unwrap_err();
    assert!(error.to_string().starts_with("cannot use the state directory"), "{error}");
    assert!(error.to_string().contains("--state-dir"), "{error}");
}

#[test]
fn removal_leaves_nothing() {
    let parent = TempDir::new().unwrap();
    let paths = made(&parent, "first");
    base_fs::create_private_directory(&paths.data("etcd-0")).unwrap();
    base_fs::write_private(&paths.kubeconfig(), b"x").unwrap();
    StateDirectory::open(paths.clone(), &name("first")).unwrap().remove().unwrap();
    assert!(!paths.root().exists());
}

/// Creates a control plane whose purge was interrupted after removing `gone` entries.
fn half_removed(parent: &TempDir, gone: usize) -> StatePaths {
    let paths = made(parent, "first");
    base_fs::create_private_directory(&paths.data("etcd-0")).unwrap();
    for file in [paths.kubeconfig(), paths.cluster_record(), paths.authority().join("cluster.key")] {
        base_fs::create_private_directory(file.parent().unwrap()).unwrap();
        base_fs::write_private(&file, b"x").unwrap();
    }
    StateDirectory::open(paths.clone(), &name("first")).unwrap().begin_removal().unwrap();
    for entry in [paths.authority(), paths.kubeconfig(), paths.cluster_record()].iter().take(gone) {
        if entry.is_dir() { fs::remove_dir_all(entry) } else { fs::remove_file(entry) }.unwrap();
    }
    paths
}

#[test]
fn an_interrupted_purge_is_finished() {
    for gone in 0..=3 {
        let parent = TempDir::new().unwrap();
        let paths = half_removed(&parent, gone);
        let error = read_manifest(&paths, &name("first")).unwrap_err();
        assert!(error.to_string().starts_with("there is no control plane"), "{error}");

        // `up` can create any control plane in the directory.
        let mut reopened = StateDirectory::open_or_create(paths.clone(), &name("second")).unwrap();
        assert_eq!(reopened.manifest(), None);
        let left: Vec<_> = fs::read_dir(paths.root()).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert_eq!(left, [paths.lock()]);
        reopened.record(manifest("second")).unwrap();
        drop(reopened);
        assert_eq!(read_manifest(&paths, &name("second")).unwrap(), manifest("second"));
    }

    // `down --purge` finishes the removal too.
    let parent = TempDir::new().unwrap();
    let paths = half_removed(&parent, 1);
    StateDirectory::open_or_create(paths.clone(), &name("first")).unwrap().remove().unwrap();
    assert!(!paths.root().exists());
}

#[test]
fn a_manifest_restored_after_an_interrupted_purge_is_kept() {
    let parent = TempDir::new().unwrap();
    let paths = half_removed(&parent, 3);
    fs::copy(paths.purged(), paths.manifest()).unwrap();
    let directory = StateDirectory::open_or_create(paths.clone(), &name("first")).unwrap();
    assert_eq!(directory.manifest(), Some(&manifest("first")));
    assert!(paths.data("etcd-0").exists());
    directory.remove().unwrap();
    assert!(!paths.root().exists());
}

#[test]
fn a_directory_that_cannot_be_removed_is_emptied() {
    let parent = TempDir::new().unwrap();
    made(&parent, "first");
    // The symlink stands in for a mount point. Permissions would not stop root.
    let link = parent.path().join("link");
    std::os::unix::fs::symlink(parent.path().join("first"), &link).unwrap();
    StateDirectory::open(StatePaths::new(link.clone()), &name("first")).unwrap().remove().unwrap();
    assert_eq!(fs::read_dir(&link).unwrap().count(), 0);
}

#[test]
fn siblings_are_the_other_control_planes() {
    let parent = TempDir::new().unwrap();
    let first = made(&parent, "first");
    made(&parent, "second");
    fs::create_dir(parent.path().join("unrelated")).unwrap();
    let names: Vec<String> = sibling_manifests(&first).into_iter().map(|found| found.name.into()).collect();
    assert_eq!(names, ["second"]);
}

#[test]
fn format_2_is_stable_and_newer_manifests_are_left_untouched() {
    let sample = r#"{"formatVersion": 2, "name": "first", "portBlock": 28400, "restoredFrom": "revision 7",
        "settings": {"values": {"etcd": {"replicas": 1}}, "components": "/components"}}"#;
    let parent = TempDir::new().unwrap();
    let paths = made(&parent, "first");
    base_fs::write_private(&paths.manifest(), sample.as_bytes()).unwrap();

    let read = read_manifest(&paths, &name("first")).unwrap();
    assert_eq!(serde_json::json!(read), sample.parse::<serde_json::Value>().unwrap());

    for newer in [sample.replace(": 2,", ": 3,"), sample.replace("replicas", "addedLater")] {
        base_fs::write_private(&paths.manifest(), newer.as_bytes()).unwrap();
        let error = StateDirectory::open_or_create(paths.clone(), &name("first")).unwrap_err();
        assert!(error.to_string().contains("use the pilothouse that"), "{error}");
        assert_eq!(fs::read_to_string(paths.manifest()).unwrap(), newer);
    }
}
