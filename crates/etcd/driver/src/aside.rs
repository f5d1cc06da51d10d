//! Data that was set aside on the volume: how long it is kept, and what of it makes room for another copy.
//! Refuses to delete what a recovery gave up for as long as there is room: there may be no other copy of it.

use std::path::{Path, PathBuf};

use crate::volume::{
    DATABASE, GIVEN_UP, LEAST_FREE_BYTES, LOG_SEGMENT_BYTES, RECOVERED, VolumeError, VolumeFiles, io_error,
    remove_directory,
};

const ASIDE: &str = "member-data.aside-";

impl VolumeFiles {
    /// Renames the data directory and deletes what was set aside before. What a recovery gave up, and what was there before that, goes
    /// only if another copy of the data would not fit beside it.
    pub(crate) fn set_aside(&self, reason: &str, now: i64) -> Result<PathBuf, VolumeError> {
        let aside = self.root.join(format!("{ASIDE}{reason}-{now}"));
        std::fs::rename(self.data(), &aside).map_err(io_error("set aside", &self.data()))?;
        if !was_given_up(&aside) {
            for entry in self.aside()?.iter().filter(|entry| **entry != aside && !was_given_up(entry)) {
                remove(entry)?;
            }
        }
        self.make_room(aside.join(DATABASE).metadata().map_or(0, |metadata| metadata.len()))?;
        Ok(aside)
    }

    /// Deletes what was set aside until a copy of so many bytes fits beside the rest: first what a quorum has, then what recoveries
    /// gave up. If that was set aside last, it stays.
    pub(crate) fn make_room(&self, copy: u64) -> Result<(), VolumeError> {
        let needed = copy.saturating_add(LEAST_FREE_BYTES + LOG_SEGMENT_BYTES);
        let mut aside = self.aside()?;
        if aside.last().is_some_and(|last| was_given_up(last)) {
            aside.pop();
        }
        aside.sort_by_key(|entry| was_given_up(entry));
        for entry in aside {
            if self.free_bytes().is_none_or(|free| free >= needed) {
                break;
            }
            remove(&entry)?;
        }
        Ok(())
    }

    /// Deletes what a quorum has, and this member by now as well.
    pub(crate) fn clear_aside(&self) -> Result<(), VolumeError> {
        self.aside()?.iter().filter(|entry| !was_given_up(entry)).try_for_each(|entry| remove(entry))
    }

    /// All of it, the oldest first.
    fn aside(&self) -> Result<Vec<PathBuf>, VolumeError> {
        let mut aside = Self::entries(&self.root)?;
        aside.retain(|entry| is_aside(entry, ""));
        aside.sort_by_key(|entry| set_aside_at(entry));
        Ok(aside)
    }
}

fn is_aside(entry: &Path, reason: &str) -> bool {
    let name = entry.file_name().unwrap_or_default().to_string_lossy();
    name.strip_prefix(ASIDE).is_some_and(|its| its.starts_with(reason))
}

fn was_given_up(entry: &Path) -> bool {
    is_aside(entry, RECOVERED) || is_aside(entry, GIVEN_UP)
}

fn set_aside_at(entry: &Path) -> Option<i64> {
    entry.file_name()?.to_str()?.rsplit('-').next()?.parse().ok()
}

fn remove(entry: &Path) -> Result<(), VolumeError> {
    tracing::warn!(directory = %entry.display(), "deleting what was set aside before");
    remove_directory(entry)
}

#[cfg(test)]
mod tests {
    use etcd_planner::Data;

    use super::*;

    /// More than any disk has.
    const ENDLESS: u64 = u64::MAX;

    /// A volume on which data was set aside for these reasons, one second after the other.
    fn volume(reasons: &[&str]) -> (tempfile::TempDir, VolumeFiles) {
        let directory = tempfile::tempdir().unwrap();
        let files = VolumeFiles::new(directory.path().join("volume"));
        files.lock().unwrap();
        for (now, reason) in (0..).zip(reasons) {
            files.prepare().unwrap();
            files.set_aside(reason, now).unwrap();
            assert_eq!(files.read().unwrap().data, Data::NoDirectory);
        }
        (directory, files)
    }

    fn kept(files: &VolumeFiles) -> Vec<String> {
        let name = |entry: &PathBuf| entry.file_name().unwrap().to_string_lossy().replace(ASIDE, "");
        files.aside().unwrap().iter().map(name).collect()
    }

    #[test]
    fn of_what_is_set_aside_the_last_one_is_kept_and_what_a_recovery_gave_up() {
        let (_directory, files) = volume(&["removed", "removed"]);
        assert_eq!(kept(&files), ["removed-1"]);
        let (_directory, files) = volume(&[RECOVERED, GIVEN_UP, "removed", "rejected"]);
        assert_eq!(kept(&files), ["recovered-0", "given-up-1", "rejected-3"]);
    }

    #[test]
    fn what_was_set_aside_before_a_recovery_may_be_the_last_copy_and_stays() {
        for reason in [RECOVERED, GIVEN_UP] {
            let (_directory, files) = volume(&["removed", "rejected", reason]);
            assert_eq!(kept(&files), ["rejected-1".to_owned(), format!("{reason}-2")]);
        }
    }

    #[test]
    fn a_member_that_votes_again_keeps_only_what_a_recovery_gave_up() {
        let (_directory, files) = volume(&[GIVEN_UP, "rejected"]);
        files.clear_aside().unwrap();
        assert_eq!(kept(&files), ["given-up-0"]);
    }

    #[test]
    fn another_copy_gets_its_room_but_for_that_of_what_was_just_given_up() {
        let (_directory, files) = volume(&[RECOVERED, "removed"]);
        files.make_room(0).unwrap();
        assert_eq!(kept(&files), ["recovered-0", "removed-1"], "there is room");
        files.make_room(ENDLESS).unwrap();
        assert!(kept(&files).is_empty());
        let (_directory, files) = volume(&[RECOVERED, GIVEN_UP]);
        files.make_room(ENDLESS).unwrap();
        assert_eq!(kept(&files), ["given-up-1"]);
    }
}
