//! Marker files with which tests trigger events, so that no test depends on timing.

use std::path::Path;
use std::time::Duration;

use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};

/// Waits until `path` exists.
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

    async fn check(&mut self) -> CheckResult<()> {
        if self.0.exists() { CheckResult::Met(()) } else { CheckResult::NotYet("no such file".into()) }
    }
}
