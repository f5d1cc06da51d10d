//! The supported Kubernetes versions and the etcd version of each. Patch versions are pinned only
//! in the go.mod files.

use std::fmt;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};

use super::go_module::GoModule;
use crate::checkout;
use crate::requirements::compare_versions;

/// The version that the chart, the command line and the tests use unless another is chosen.
pub(crate) const DEFAULT_KUBERNETES: &str = "1.37";

/// Minor version, etcd folder and node folder, oldest first. The etcd version is the one that
/// kubeadm installs for that minor version.
const MINORS: [(&str, &str, &str); 4] = [
    ("1.35", "etcd-3.6", "kubernetes-node-1.35"),
    ("1.36", "etcd-3.6", "kubernetes-node-1.36"),
    ("1.37", "etcd-3.7", "kubernetes-node-1.37"),
    ("1.38", "etcd-3.7", "kubernetes-node-1.38"),
];

/// One Kubernetes version with its etcd, as pinned in tests/support/upstream/.
pub(crate) struct Release {
    pub(crate) kubernetes: GoModule,
    pub(crate) kubernetes_version: String,
    pub(crate) etcd: GoModule,
    pub(crate) etcd_version: String,
    /// The folder below tests/support/upstream/ that pins its kubelet and kube-proxy.
    pub(crate) node_folder: &'static str,
}

impl Release {
    /// Finds the release that "1.37", "1.37.2" or "v1.37.2" means.
    pub(crate) fn pinned(asked: &str) -> Result<Self> {
        let version = asked.trim_start_matches('v');
        let Some((minor, etcd_folder, node_folder)) = folders(version) else {
            let known: Vec<_> = MINORS.iter().map(|(minor, ..)| *minor).collect();
            bail!("Kubernetes {asked} is not supported: use one of {}", known.join(", "));
        };
        let kubernetes = GoModule::read(&pins().join(format!("kubernetes-{minor}")))?;
        let etcd = GoModule::read(&pins().join(etcd_folder))?;
        let kubernetes_version = kubernetes.version_of("k8s.io/kubernetes")?;
        let etcd_version = etcd.version_of("go.etcd.io/etcd/server/v3")?;
        if version != minor && version != kubernetes_version {
            bail!(
                "Kubernetes {version} is not pinned: use {kubernetes_version}, \
                 or change tests/support/upstream/kubernetes-{minor}/go.mod"
            );
        }
        Ok(Self { kubernetes, kubernetes_version, etcd, etcd_version, node_folder })
    }

    /// All releases before the default, oldest first.
    pub(crate) fn older() -> Result<Vec<Self>> {
        let minors = MINORS.iter().map(|(minor, ..)| *minor);
        minors.take_while(|minor| *minor != DEFAULT_KUBERNETES).map(Self::pinned).collect()
    }

    /// The release after the default.
    pub(crate) fn next() -> Result<Self> {
        let (minor, ..) =
            MINORS.get(Self::older()?.len() + 1).context("no release after the default is pinned")?;
        Self::pinned(minor)
    }

    /// This Kubernetes version with the etcd version of another release.
    pub(crate) fn with_etcd_of(self, other: Self) -> Self {
        Self { etcd: other.etcd, etcd_version: other.etcd_version, ..self }
    }

    /// The minimum Go version that builds both projects.
    pub(crate) fn minimum_go(&self) -> String {
        let (kubernetes, etcd) = (&self.kubernetes.go, &self.etcd.go);
        if compare_versions(kubernetes, etcd).is_lt() { etcd.clone() } else { kubernetes.clone() }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Kubernetes {} with etcd {}", self.kubernetes_version, self.etcd_version)
    }
}

/// The folder that holds one go.mod for each upstream project.
pub(crate) fn pins() -> PathBuf {
    checkout::root().join("tests/support/upstream")
}

fn folders(version: &str) -> Option<(&'static str, &'static str, &'static str)> {
    MINORS.into_iter().find(|(minor, ..)| {
        version.strip_prefix(minor).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_minor_version_is_pinned_to_a_matching_patch() {
        for (minor, etcd_folder, _) in MINORS {
            let release = Release::pinned(minor).unwrap();
            assert!(release.kubernetes_version.starts_with(&format!("{minor}.")), "{release}");
            let etcd_minor = etcd_folder.trim_start_matches("etcd-");
            assert!(release.etcd_version.starts_with(&format!("{etcd_minor}.")), "{release}");
            assert!(release.minimum_go().starts_with("1."), "{release}");
        }
    }

    #[test]
    fn the_older_releases_precede_the_default_in_order() {
        let default = Release::pinned(DEFAULT_KUBERNETES).unwrap();
        let older = Release::older().unwrap();
        assert_eq!(MINORS[older.len()].0, DEFAULT_KUBERNETES);
        let versions = older.iter().chain([&default]).map(|release| &release.kubernetes_version);
        assert!(versions.is_sorted_by(|one, next| compare_versions(one, next).is_lt()));
    }

    #[test]
    fn the_upstream_types_come_from_the_default_minor_version() {
        let module = GoModule::read(&pins().join("configuration-types")).unwrap();
        let version = module.version_of("k8s.io/api").unwrap().replacen("0.", "1.", 1);
        let remedy = "update tests/support/upstream/configuration-types, and run it";
        assert!(version.starts_with(&format!("{DEFAULT_KUBERNETES}.")), "{version}: {remedy}");
    }

    #[test]
    fn the_pinned_patch_version_is_accepted() {
        let pinned = Release::pinned("1.37").unwrap().kubernetes_version;
        assert_eq!(Release::pinned(&format!("v{pinned}")).unwrap().kubernetes_version, pinned);
    }

    #[test]
    fn an_unknown_version_is_rejected_with_the_known_ones() {
        let error = |asked| Release::pinned(asked).err().unwrap().to_string();
        assert!(error("1.30").ends_with("use one of 1.35, 1.36, 1.37, 1.38"));
        assert!(error("1.370").contains("is not supported"));
        let pinned = Release::pinned("1.37").unwrap().kubernetes_version;
        assert!(error("1.37.999").contains(&format!("use {pinned}")));
    }
}
