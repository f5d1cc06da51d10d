//! Parses the versions that upstream binaries print, and checks that they are supported.

use std::fmt;

/// Tested Kubernetes minor versions. Newer ones are allowed on request.
const TESTED_KUBERNETES: std::ops::RangeInclusive<u32> = 35..=38;
/// Supported etcd minor versions.
const SUPPORTED_ETCD: std::ops::RangeInclusive<u32> = 6..=7;

/// An unreadable or unsupported version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum VersionError {
    /// No version in the text.
    #[error("no version in {output:?}")]
    Unreadable {
        /// The first 200 characters of the text.
        output: String,
    },
    /// A version that is not supported.
    #[error("{product} {found} is not supported; use {supported}")]
    Unsupported {
        /// Kubernetes or etcd.
        product: &'static str,
        found: String,
        supported: &'static str,
    },
    /// A setting that is not exactly three numbers and an optional [`Stage`].
    #[error("expected a version with three numbers, such as 1.36.3")]
    Malformed,
    /// A binary that is not exactly one minor version newer than the emulated version.
    #[error(
        "Kubernetes {binary} cannot emulate {emulated}, only the previous minor version; to roll back or \
         to finish an upgrade, set emulatedVersion to an empty string"
    )]
    CannotEmulate {
        /// The binary's version.
        binary: Release,
        /// The value of `emulatedVersion`.
        emulated: Release,
    },
}

/// A Kubernetes version that is tested or newer than those. Older versions sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KubernetesVersion {
    binary: Release,
    emulated: Option<Release>,
}

impl KubernetesVersion {
    /// The version that runs unless the user chooses another.
    pub const DEFAULT: Self = Self::new(37, 2, Stage::Final);

    /// Returns version 1.`minor`.`patch` for a constant. Unlike [`Self::parse`], it checks nothing.
    pub const fn new(minor: u32, patch: u32, stage: Stage) -> Self {
        Self { binary: Release { major: 1, minor, patch, stage }, emulated: None }
    }

    /// Reads `kube-apiserver --version` ("Kubernetes v1.37.2") or a `gitVersion` ("v1.37.2+vendor").
    pub fn parse(output: &str) -> Result<Self, VersionError> {
        let binary = Release::parse(output)?;
        if binary.major != 1 || binary.minor < *TESTED_KUBERNETES.start() {
            return Err(VersionError::Unsupported {
                product: "Kubernetes",
                found: binary.to_string(),
                supported: "1.35 to 1.38",
            });
        }
        Ok(Self { binary, emulated: None })
    }

    /// Applies `emulatedVersion` to the version of a binary (`docs/design/settings.md#emulation`).
    ///
    /// Only the previous minor version is accepted. The binary's own minor version would finish an
    /// upgrade that the operator expects to be reversible.
    pub fn emulating(self, emulated: Option<Self>) -> Result<Self, VersionError> {
        let binary = Self { emulated: None, ..self };
        let Some(emulated) = emulated.map(Self::effective) else { return Ok(binary) };
        match self.minor().checked_sub(emulated.minor) {
            Some(1) => Ok(Self { emulated: Some(emulated), ..self }),
            _ => Err(VersionError::CannotEmulate { binary: binary.effective(), emulated }),
        }
    }

    /// Returns the older version that the binary emulates, if any.
    pub const fn emulated(self) -> Option<Release> {
        self.emulated
    }

    /// Returns the version whose APIs and storage formats apply. The skew rules compare these.
    pub fn effective(self) -> Release {
        self.emulated.unwrap_or(self.binary)
    }

    /// Returns whether Pilothouse has been tested with this minor version.
    pub fn is_tested(self) -> bool {
        TESTED_KUBERNETES.contains(&self.minor())
    }

    /// Returns 37 for 1.37.2.
    pub const fn minor(self) -> u32 {
        self.binary.minor
    }
}

impl std::str::FromStr for KubernetesVersion {
    type Err = VersionError;

    /// Parses a setting. Unlike [`Self::parse`], this accepts no prefix and no vendor's suffix.
    fn from_str(text: &str) -> Result<Self, VersionError> {
        let is_exact = Release::parse(text).is_ok_and(|it| it.to_string() == text);
        if is_exact { Self::parse(text) } else { Err(VersionError::Malformed) }
    }
}

impl fmt::Display for KubernetesVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.binary)
    }
}

/// A supported etcd version. Older versions sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EtcdVersion {
    minor: u32,
    patch: u32,
}

impl EtcdVersion {
    /// Reads `etcd --version` ("etcd Version: 3.7.3" and more lines) or a bare "3.7.3".
    pub fn parse(output: &str) -> Result<Self, VersionError> {
        let first_line = output.lines().next().unwrap_or_default();
        let Release { major, minor, patch, .. } = Release::parse(first_line)?;
        if major != 3 || !SUPPORTED_ETCD.contains(&minor) {
            let found = format!("{major}.{minor}.{patch}");
            return Err(VersionError::Unsupported { product: "etcd", found, supported: "3.6 or 3.7" });
        }
        Ok(Self { minor, patch })
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "3.{}.{}", self.minor, self.patch)
    }
}

/// Any version, supported or not, such as one from a peer or a record. Older versions sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Release {
    major: u32,
    minor: u32,
    patch: u32,
    stage: Stage,
}

impl Release {
    /// Parses a bare "1.37.2", a `gitVersion` or the output of `--version`. A [`Stage`] is kept, because it
    /// is part of upstream's image tags. A vendor's suffix is dropped.
    pub fn parse(text: &str) -> Result<Self, VersionError> {
        text.split_whitespace()
            .find_map(Self::of_word)
            .ok_or_else(|| VersionError::Unreadable { output: text.chars().take(200).collect() })
    }

    fn of_word(word: &str) -> Option<Self> {
        let without_build = word.trim_prefix('v').split('+').next()?;
        let (core, suffix) = without_build.split_once('-').unwrap_or((without_build, ""));
        let numbers: Vec<u32> = core.split('.').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let [major, minor, patch] = numbers[..] else { return None };
        Some(Self { major, minor, patch, stage: Stage::of_suffix(suffix) })
    }

    /// Returns the effective version from the fields of an API server's /version. They have no
    /// emulated patch version, so that is 0.
    pub fn served(git_version: &str, emulation_minor: Option<&str>) -> Result<Self, VersionError> {
        let binary = Self::parse(git_version)?;
        match emulation_minor.and_then(|text| text.parse::<u32>().ok()) {
            Some(minor) if minor < binary.minor => {
                Ok(Self { minor, patch: 0, stage: Stage::Final, ..binary })
            }
            // Only an older minor version means that the server emulates.
            _ => Ok(binary),
        }
    }

    /// Returns 37 for 1.37.2.
    pub const fn minor(self) -> u32 {
        self.minor
    }

    /// Returns "1.37" for 1.37.2.
    pub fn series(self) -> String {
        format!("{}.{}", self.major, self.minor)
    }

    /// The first release of the next minor version.
    #[must_use]
    pub const fn next_minor(self) -> Self {
        Self { major: self.major, minor: self.minor + 1, patch: 0, stage: Stage::Final }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}.{}", self.major, self.minor, self.patch)?;
        match self.stage {
            Stage::Alpha(number) => write!(formatter, "-alpha.{number}"),
            Stage::Beta(number) => write!(formatter, "-beta.{number}"),
            Stage::Candidate(number) => write!(formatter, "-rc.{number}"),
            Stage::Final => Ok(()),
        }
    }
}

impl From<EtcdVersion> for Release {
    fn from(EtcdVersion { minor, patch }: EtcdVersion) -> Self {
        Self { major: 3, minor, patch, stage: Stage::Final }
    }
}

/// A step in upstream's release cycle. Earlier steps sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// The suffix `-alpha.N`.
    Alpha(u16),
    /// The suffix `-beta.N`.
    Beta(u16),
    /// The suffix `-rc.N`.
    Candidate(u16),
    /// No suffix, or that of a vendor.
    Final,
}

impl Stage {
    fn of_suffix(suffix: &str) -> Self {
        let mut parts = suffix.split(['.', '-']);
        match (parts.next(), parts.next().and_then(|number| number.parse().ok())) {
            (Some("alpha"), Some(number)) => Self::Alpha(number),
            (Some("beta"), Some(number)) => Self::Beta(number),
            (Some("rc"), Some(number)) => Self::Candidate(number),
            _ => Self::Final,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_output_of_the_binaries() {
        for (output, shown) in [
            ("Kubernetes v1.37.2\n", "1.37.2"),
            ("Kubernetes v1.36.0-rc.1", "1.36.0-rc.1"),
            ("v1.36.0-alpha.2.17+0123abc", "1.36.0-alpha.2"),
            ("v1.36.3-gke.100", "1.36.3"),
            ("v1.35.4+k3s1", "1.35.4"),
        ] {
            assert_eq!(KubernetesVersion::parse(output).unwrap().to_string(), shown);
        }
        let etcd = "etcd Version: 3.7.3\nGit SHA: Not provided\nGo Version: go1.26.8\n";
        assert_eq!(EtcdVersion::parse(etcd).unwrap().to_string(), "3.7.3");
    }

    #[test]
    fn unsupported_versions_and_other_texts_are_errors() {
        assert_eq!(
            KubernetesVersion::parse("Kubernetes v1.34.9").unwrap_err().to_string(),
            "Kubernetes 1.34.9 is not supported; use 1.35 to 1.38"
        );
        assert!(!KubernetesVersion::parse("Kubernetes v1.39.0-alpha.1").unwrap().is_tested());
        assert!(KubernetesVersion::parse("Kubernetes v2.38.0").is_err());
        std::assert_matches!(
            KubernetesVersion::parse("command not found"),
            Err(VersionError::Unreadable { .. })
        );
        assert!(EtcdVersion::parse("etcd Version: 3.5.21\n").is_err());
        std::assert_matches!(EtcdVersion::parse(""), Err(VersionError::Unreadable { .. }));
    }

    #[test]
    fn a_release_need_not_be_supported() {
        let other = Release::parse("v1.52.0-beta.1").unwrap();
        assert_eq!((other.to_string().as_str(), other.series().as_str()), ("1.52.0-beta.1", "1.52"));
        assert_eq!(other.next_minor().to_string(), "1.53.0");
        let own = KubernetesVersion::parse("v1.37.2").unwrap();
        assert!(own.effective() < other);
        assert_eq!(Release::from(EtcdVersion::parse("3.6.9").unwrap()).to_string(), "3.6.9");
        assert!(Release::parse("unknown").is_err());
    }

    #[test]
    fn a_binary_emulates_only_the_previous_minor_version() {
        let effective = |emulated: &str| {
            let version = KubernetesVersion::parse("1.37.2")?.emulating(Some(emulated.parse()?))?;
            Ok::<_, VersionError>(version.effective().to_string())
        };
        assert_eq!(effective("1.36.3").unwrap(), "1.36.3");
        for rejected in ["1.38.0", "1.37.0", "1.35.4", "1.36", "v1.36.3", "1.36.3-gke.1"] {
            assert!(effective(rejected).is_err(), "{rejected}");
        }
    }

    #[test]
    fn an_api_server_counts_as_the_version_that_it_emulates() {
        let served = |minor| Release::served("v1.37.2", minor).unwrap().to_string();
        assert_eq!([None, Some("37"), Some("36")].map(served), ["1.37.2", "1.37.2", "1.36.0"]);
        assert_eq!(Release::served("v1.38.0-rc.0", Some("37")).unwrap().to_string(), "1.37.0");
    }

    #[test]
    fn versions_are_ordered_by_age() {
        let version = |text| KubernetesVersion::parse(text).unwrap();
        assert!(version("v1.35.9") < version("v1.36.0"));
        assert!(version("v1.37.2") < version("v1.37.10"));
        let stages = ["1.37.9", "1.38.0-alpha.3", "1.38.0-beta.0", "1.38.0-rc.2", "1.38.0-rc.10", "1.38.0"];
        assert!(stages.map(version).is_sorted_by(|older, newer| older < newer));
    }
}
