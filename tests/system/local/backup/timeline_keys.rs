//! A removed recipient and a clone cannot read later backups. Earlier states stay restorable.

use std::collections::BTreeSet;
use std::path::Path;

use backup::store::Target;
use pki_age::{Identity, KeyBundle};
use test_harness::{Backups, LocalPlane, SMALLEST};

use crate::local::backup::outages::put;
use crate::local::backup::state::read;
use crate::local::backup::{TIMEOUT, start};

/// The paths of all files below `directory`.
fn files(directory: &Path) -> BTreeSet<std::path::PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { [path].into() }).collect()
}

/// Every age identity in `text`.
fn identities_in(text: &[u8]) -> Vec<Identity> {
    let text = String::from_utf8_lossy(text);
    text.split(['"', '\n']).filter(|word| word.starts_with("AGE-SECRET")).flat_map(str::parse).collect()
}

/// Asserts that `keys` open no object in the store apart from the `earlier` ones.
fn assert_unreadable(backups: &Backups, earlier: &BTreeSet<std::path::PathBuf>, keys: &[Identity]) {
    let later = files(Path::new(&backups.url));
    let encrypted: Vec<_> =
        later.difference(earlier).filter(|path| path.to_string_lossy().contains(".age.")).collect();
    assert!(!encrypted.is_empty() && !keys.is_empty());

    for path in encrypted {
        let content = std::fs::read(path).unwrap();
        assert!(keys.iter().all(|key| key.decrypting(&content[..]).is_err()), "{}", path.display());
    }
}

async fn has_key(plane: &LocalPlane, key: usize) -> bool {
    !read(&plane.etcd().await, &format!("/outage/{key}"), 0).await.is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_recipient_reads_nothing_that_is_stored_afterward() {
    let backups = Backups::in_directory();
    let removed: Identity = Identity::generate_text().parse().unwrap();
    let both = format!("--set=backup.recipients={{{},{}}}", backups.recipient(), removed.recipient());
    let mut plane = start(&backups, &[&SMALLEST[..], &[&both]].concat()).await;
    let early = put(&mut plane.etcd().await, 0, 10).await;
    put(&mut plane.etcd().await, 1, 10).await;
    plane.stop().await;

    // The recipient keeps every identity in every bundle that it can open.
    let earlier = files(Path::new(&backups.url));
    let mut keys = vec![removed.clone()];
    for bundle in earlier.iter().flat_map(|path| KeyBundle::open(&std::fs::read(path).unwrap(), &removed)) {
        keys.push(bundle.data_identity.parse().unwrap());
        keys.extend(identities_in(&removed.decrypt(&bundle.keys).unwrap()));
    }

    backups.back_up(&mut plane, &SMALLEST);
    plane.start();
    plane.until_ready(TIMEOUT).await;
    backups.until_stored(put(&mut plane.etcd().await, 2, 10).await).await;
    backups.restore_in_place(&plane, &["--revision", &early.to_string(), "--yes"]).await.unwrap();
    assert_eq!((has_key(&plane, 0).await, has_key(&plane, 1).await), (true, false));

    plane.stop().await;
    assert_unreadable(&backups, &earlier, &keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_has_no_key_for_the_later_backups_of_its_source() {
    let backups = Backups::in_directory();
    let mut source = start(&backups, &SMALLEST).await;
    backups.until_stored(put(&mut source.etcd().await, 0, 10).await).await;

    let mut clone = backups.restore(&SMALLEST);
    clone.until_ready(TIMEOUT).await;
    clone.stop().await;
    let state = files(&clone.state_directory());
    let keys: Vec<_> = state.iter().flat_map(std::fs::read).flat_map(|text| identities_in(&text)).collect();

    let earlier = files(Path::new(&backups.url));
    backups.until_stored(put(&mut source.etcd().await, 1, 10).await).await;
    source.stop().await;
    assert_unreadable(&backups, &earlier, &keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_from_before_a_move_is_listed_and_restored_in_place_by_its_timeline() {
    let backups = Backups::in_directory();
    let mut source = start(&backups, &SMALLEST).await;
    let early = put(&mut source.etcd().await, 0, 10).await;
    put(&mut source.etcd().await, 1, 10).await;
    source.stop().await;
    let timeline = backups.catalog().await.plan(None, Target::Revision(early)).unwrap().timeline.id;

    let flags = backups.restore_flags();
    let plane = start(&backups, &[&SMALLEST[..], &flags.each_ref().map(String::as_str)].concat()).await;
    let listed = plane.command(&["backup", "list"]).await.1;
    assert!(listed.contains(&timeline) && !listed.contains("Ignored"), "{listed}");

    let target = ["--revision", &early.to_string(), "--yes"];
    let rejection = backups.restore_in_place(&plane, &target).await.unwrap_err();
    assert!(rejection.contains(&timeline) && rejection.contains("--timeline"), "{rejection}");

    backups.restore_in_place(&plane, &[&target[..], &["--timeline", &timeline]].concat()).await.unwrap();
    assert_eq!((has_key(&plane, 0).await, has_key(&plane, 1).await), (true, false));
}
