//! The releases that can be downloaded, and the URLs of their files.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use supervisor_flags::{KubernetesVersion, Stage};

/// The pinned Kubernetes and etcd versions, oldest first. Each minor version of Kubernetes uses the
/// same minor version of etcd as kubeadm. A test compares this table with the `go.mod` files in
/// `tests/support/upstream`, so users download the versions that the test suites run.
const PINNED: [Release; 4] = [
    Release { kubernetes: KubernetesVersion::new(35, 4, Stage::Final), etcd: "3.6.18" },
    Release { kubernetes: KubernetesVersion::new(36, 3, Stage::Final), etcd: "3.6.18" },
    DEFAULT,
    Release { kubernetes: KubernetesVersion::new(38, 0, Stage::Candidate(0)), etcd: "3.7.5" },
];
const DEFAULT: Release = Release { kubernetes: KubernetesVersion::DEFAULT, etcd: "3.7.5" };

pub(crate) const KUBERNETES_BINARIES: [&str; 4] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"];
pub(crate) const ETCD_BINARIES: [&str; 3] = ["etcd", "etcdutl", "etcdctl"];

/// A Kubernetes version and the etcd version that runs with it.
///
/// Parses from `1.37`, which selects the pinned patch version, or from `1.37.2`, `v1.37.2` or
/// `1.38.0-rc.0`. A minor version that is newer than the pinned ones needs its patch version, and runs
/// with the newest pinned etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    kubernetes: KubernetesVersion,
    etcd: &'static str,
}

/// The text is not a supported Kubernetes version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "unsupported Kubernetes version; use {}, optionally with a patch version, or a newer release with \
     its patch version",
    PINNED.map(|release| release.series()).join(", ")
)]
pub struct UnsupportedVersion;

/// A file to download and the file that publishes its checksum.
pub(crate) struct Artifact {
    pub(crate) name: String,
    pub(crate) url: String,
    pub(crate) checksum_url: String,
}

impl Release {
    /// The Kubernetes version, such as `1.37.2`.
    pub fn kubernetes(&self) -> String {
        self.kubernetes.to_string()
    }

    /// The minor version of Kubernetes, such as `1.37`.
    fn series(&self) -> String {
        self.kubernetes.effective().series()
    }

    /// The etcd version, such as `3.7.5`.
    pub fn etcd(&self) -> &'static str {
        self.etcd
    }

    /// Returns this Kubernetes version with the etcd version of `other`.
    #[must_use]
    pub fn with_etcd_of(self, other: Self) -> Self {
        Self { etcd: other.etcd, ..self }
    }

    pub(crate) fn directory_name(&self) -> String {
        format!("kubernetes-{}-etcd-{}-linux-{}", self.kubernetes(), self.etcd, architecture())
    }

    pub(crate) fn kubernetes_binary(&self, name: &str, mirror: Option<&Mirror>) -> Artifact {
        let version = self.kubernetes();
        let architecture = architecture();
        let url = locate(&format!("dl.k8s.io/release/v{version}/bin/linux/{architecture}/{name}"), mirror);
        Artifact { name: name.to_owned(), checksum_url: format!("{url}.sha256"), url }
    }

    pub(crate) fn etcd_archive(&self, mirror: Option<&Mirror>) -> Artifact {
        let base = locate(&format!("github.com/etcd-io/etcd/releases/download/v{}", self.etcd), mirror);
        let name = format!("etcd-v{}-linux-{}.tar.gz", self.etcd, architecture());
        Artifact { url: format!("{base}/{name}"), checksum_url: format!("{base}/SHA256SUMS"), name }
    }
}

impl Default for Release {
    fn default() -> Self {
        DEFAULT
    }
}

impl FromStr for Release {
    type Err = UnsupportedVersion;

    fn from_str(text: &str) -> Result<Self, UnsupportedVersion> {
        let text = text.trim_prefix('v');
        if let Some(pinned) = PINNED.into_iter().find(|it| it.series() == text) {
            return Ok(pinned);
        }

        let kubernetes: KubernetesVersion = text.parse().map_err(|_| UnsupportedVersion)?;
        // etcd's version comes from the newest pinned release of the same or an older minor version.
        let closest = PINNED.into_iter().rfind(|it| it.kubernetes.minor() <= kubernetes.minor());
        closest.map(|pinned| Self { kubernetes, ..pinned }).ok_or(UnsupportedVersion)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Kubernetes {} and etcd {}", self.kubernetes(), self.etcd)
    }
}

/// The base URL of a mirror, which serves `https://HOST/PATH` at `MIRROR/HOST/PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror(reqwest::Url);

/// The text is not a valid mirror URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected an http or https URL without credentials, query or fragment")]
pub struct InvalidMirror;

impl Mirror {
    pub(crate) fn is_plain_http(&self) -> bool {
        self.0.scheme() == "http"
    }

    pub(crate) fn is_loopback(&self) -> bool {
        let host = self.0.host_str().unwrap_or_default().trim_matches(['[', ']']);
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }
}

impl FromStr for Mirror {
    type Err = InvalidMirror;

    fn from_str(text: &str) -> Result<Self, InvalidMirror> {
        let url = reqwest::Url::parse(text).map_err(|_| InvalidMirror)?;
        // The URL appears in process lists and error messages, so it must not hold a secret.
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        let has_suffix = url.query().is_some() || url.fragment().is_some();
        let is_http = matches!(url.scheme(), "http" | "https");
        if is_http && !has_credentials && !has_suffix { Ok(Self(url)) } else { Err(InvalidMirror) }
    }
}

/// Returns the URL of a file on the mirror, or else on its official host.
fn locate(host_and_path: &str, mirror: Option<&Mirror>) -> String {
    match mirror {
        Some(mirror) => format!("{}/{host_and_path}", mirror.0.as_str().trim_end_matches('/')),
        None => format!("https://{host_and_path}"),
    }
}

/// The Go name of this machine's CPU architecture.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64le",
        other => other,
    }
}

/// Finds the checksum of `name` in a file that holds either one bare checksum or `sha256sum` output.
pub(crate) fn find_checksum(text: &str, name: &str) -> Option<String> {
    let checksum = text.lines().find_map(|line| checksum_in_line(line, name))?;
    let is_sha256 = checksum.len() == 64 && checksum.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_sha256 { Some(checksum.to_ascii_lowercase()) } else { None }
}

/// Returns the first word of a line, unless the line names a file other than `name`.
fn checksum_in_line<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let mut words = line.split_whitespace();
    let checksum = words.next()?;
    // `sha256sum` writes `*` before a name in binary mode, and a name can start with `./`.
    match words.next() {
        Some(file) if file.trim_start_matches(['*', '.', '/']) != name => None,
        _ => Some(checksum),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn pinned_versions_match_the_source_builds() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let upstream = root.join("tests/support/upstream");
        let pin = |folder: &str, module: &str| {
            let text = fs::read_to_string(upstream.join(folder).join("go.mod")).unwrap();
            let version = text.split_once(&format!("{module} v")).unwrap().1;
            version.split_whitespace().next().unwrap().to_owned()
        };
        let xtask = fs::read_to_string(root.join("xtask/src/components/release.rs")).unwrap();

        for release in PINNED {
            let minor = release.series();
            let etcd_folder = format!("etcd-{}", release.etcd.rsplit_once('.').unwrap().0);
            assert_eq!(release.kubernetes(), pin(&format!("kubernetes-{minor}"), "k8s.io/kubernetes"));
            assert_eq!(release.etcd, pin(&etcd_folder, "go.etcd.io/etcd/server/v3"));
            let pair = format!("\"{minor}\", \"{etcd_folder}\"");
            assert!(xtask.contains(&pair), "xtask does not pair {pair}");
        }

        let folders = fs::read_dir(upstream).unwrap().map(|entry| entry.unwrap().file_name());
        let minors = folders.filter(|name| name.to_string_lossy().starts_with("kubernetes-1."));
        assert_eq!(minors.count(), PINNED.len());
    }

    #[test]
    fn a_minor_version_selects_the_pinned_patch_version() {
        assert_eq!("1.35".parse(), Ok(PINNED[0]));
        for (version, pinned) in [("1.35.99", 0), ("1.36.0-rc.1", 1), ("1.99.1", PINNED.len() - 1)] {
            let release: Release = format!("v{version}").parse().unwrap();
            assert_eq!((release.kubernetes().as_str(), release.etcd), (version, PINNED[pinned].etcd));
        }
        for invalid in ["", "1", "1.30", "1.370", "2.37", "1.37.", "1.37.2.1", "1.37.0-gke.1", "latest"] {
            assert_eq!(invalid.parse::<Release>(), Err(UnsupportedVersion), "{invalid}");
        }
    }

    #[test]
    fn urls_point_to_the_official_hosts_or_the_mirror() {
        let (release, arch) = (
            Release { kubernetes: KubernetesVersion::new(37, 2, Stage::Final), etcd: "3.7.5" },
            architecture(),
        );
        assert_eq!(
            release.kubernetes_binary("kubectl", None).checksum_url,
            format!("https://dl.k8s.io/release/v1.37.2/bin/linux/{arch}/kubectl.sha256")
        );
        let path =
            format!("github.com/etcd-io/etcd/releases/download/v3.7.5/etcd-v3.7.5-linux-{arch}.tar.gz");
        assert_eq!(release.etcd_archive(None).url, format!("https://{path}"));
        let mirror = "https://example.org/files/".parse().unwrap();
        assert_eq!(release.etcd_archive(Some(&mirror)).url, format!("https://example.org/files/{path}"));
    }

    #[test]
    fn invalid_mirrors_are_rejected() {
        for invalid in ["example.org", "ftp://example.org", "https://a:b@example.org", "https://a.org/?b"] {
            assert_eq!(invalid.parse::<Mirror>(), Err(InvalidMirror), "{invalid}");
        }
    }

    #[test]
    fn both_checksum_formats_are_read() {
        let (first, second) = ("a".repeat(64), "b".repeat(64));
        assert_eq!(find_checksum(&first.to_uppercase(), "any"), Some(first.clone()));
        let list = format!("{first}  one.tar.gz\n{second} *two.tar.gz\n");
        assert_eq!(find_checksum(&list, "two.tar.gz"), Some(second));
        assert_eq!(find_checksum(&list, "three.tar.gz"), None);
        assert_eq!(find_checksum("<html>", "any"), None);
    }
}
