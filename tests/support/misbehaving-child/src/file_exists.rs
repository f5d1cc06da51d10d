//! Files by which a test says that the time has come: no test depends on how long anything takes.

use std::path::Path;
use std::time::Duration;

use base_wait::{Condition, Pace, Progress, Sighting, wait_for};

/// Waits until the file is there.
pub async fn until_exists(path: &Path, progress: &dyn Progress) {
    let pace =
        Pace { first: Duration::from_millis(5), longest: Duration::from_millis(20), ..Pace::default() };
    wait_for(&mut FileExists(path), pace, progress).await;
}

struct FileExists<'a>(&'a Path);

impl Condition for FileExists<'_> {
    type Output = ();

    fn awaits(&self) -> String {
        format!("the file {}", self.0.display())
    }

    async fn look(&mut self) -> Sighting<()> {
        if self.0.exists() { Sighting::Holds(()) } else { Sighting::NotYet("no such file".into()) }
    }
}
