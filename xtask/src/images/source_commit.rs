//! The commit that an image is built from. Images carry the commit's time instead of the build
//! time, so that builds are reproducible.

use std::env;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};

use crate::program;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceCommit {
    /// Seconds since 1970: `SOURCE_DATE_EPOCH`, or else the commit's time.
    pub(crate) epoch: u64,
    /// The commit hash, with "-modified" if the checkout has changes. Empty without git.
    pub(crate) revision: String,
}

impl SourceCommit {
    pub(crate) fn of_checkout() -> Result<Self> {
        let epoch = match env::var("SOURCE_DATE_EPOCH").ok().filter(|value| !value.is_empty()) {
            Some(value) => value
                .trim()
                .parse()
                .with_context(|| format!("SOURCE_DATE_EPOCH is not a number: {value:?}"))?,
            None => git(&["log", "-1", "--format=%ct"])
                .and_then(|time| Ok(time.parse()?))
                .context("cannot read the commit's time: set SOURCE_DATE_EPOCH (seconds since 1970)")?,
        };
        Ok(Self { epoch, revision: revision().unwrap_or_default() })
    }

    /// The time in RFC 3339 format, for the image label.
    pub(crate) fn created(&self) -> String {
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(self.epoch)).to_string()
    }
}

fn revision() -> Result<String> {
    let commit = git(&["rev-parse", "HEAD"])?;
    let modified = !git(&["status", "--porcelain"])?.is_empty();
    Ok(if modified { format!("{commit}-modified") } else { commit })
}

fn git(arguments: &[&str]) -> Result<String> {
    Ok(program::output(program::program("git").args(arguments))?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_formatted_for_the_label() {
        let commit = SourceCommit { epoch: 951_827_696, revision: String::new() };
        assert_eq!(commit.created(), "2000-02-29T12:34:56Z");
    }

    #[test]
    fn this_checkout_has_a_time() {
        assert!(SourceCommit::of_checkout().unwrap().epoch > 1_700_000_000);
    }
}
