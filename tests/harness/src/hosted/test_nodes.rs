//! Provides the management cluster of a test, with the Pilothouse images loaded.

use std::path::{Path, PathBuf};

use management_cluster::{Binaries, ComponentVersions, ManagementCluster, Options};

use crate::hosted::sharing::Lease;
use crate::{Build, components, older_components};

/// The management cluster of a test. Dropping it removes the cluster, unless the cluster is shared.
pub struct TestNodes {
    /// The cluster.
    pub cluster: ManagementCluster,
    /// Set if the cluster is shared.
    lease: Option<Lease>,
    /// Its temporary state directory, if any. Dropped after the cluster.
    _directory: Option<tempfile::TempDir>,
}

impl TestNodes {
    /// Starts a cluster for one test. It has three nodes, unless `adjust` changes the options.
    pub async fn own(name: &str, adjust: impl FnOnce(&mut Options)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut options = options(&directory.path().join("state"), name);
        adjust(&mut options);
        let cluster = ManagementCluster::up(options).await.expect("the nodes are Ready");
        Self { cluster, lease: None, _directory: Some(directory) }
    }

    /// Returns the shared cluster, for a test that changes only its namespaces and its workers. The test
    /// must end with [`Self::finish`].
    ///
    /// A test gets its own cluster if it runs alone, or has no row in `xtask/src/test/schedule.rs`.
    pub async fn shared(nodes: u8) -> Self {
        let Some(directory) = std::env::var_os("PILOTHOUSE_SHARED_CLUSTER") else {
            let name = format!("test-{}", std::process::id() % 1_000);
            return Box::pin(Self::own(&name, |it| it.nodes = nodes)).await;
        };
        let options = Options { nodes, ..options(Path::new(&directory), "shared") };
        let (cluster, lease) = Box::pin(Lease::acquire(options)).await;
        Self { cluster, lease: Some(lease), _directory: None }
    }

    /// Removes an own cluster. In the shared cluster, removes the test's namespaces and workers, and
    /// panics if the test has left anything else.
    pub async fn finish(self) {
        match self.lease {
            Some(lease) => Box::pin(lease.release(&self.cluster)).await,
            None => self.cluster.down().await.unwrap(),
        }
    }
}

/// Returns the component and node tool directories of each older minor version, oldest first.
#[must_use]
pub fn older_clusters() -> Vec<(PathBuf, PathBuf)> {
    let node_tools: Vec<_> = std::env::split_paths(&variable("PILOTHOUSE_OLDER_NODE_TOOLS")).collect();
    let components = older_components();
    assert_eq!(components.len(), node_tools.len(), "every older version needs its node tools");
    components.into_iter().zip(node_tools).collect()
}

/// Returns the older versions and the default version, oldest first.
pub async fn upgrade_versions() -> Vec<ComponentVersions> {
    let mut versions = Vec::new();
    for directory in older_components().into_iter().chain([components()]) {
        versions.push(ComponentVersions::of(&directory).await.unwrap());
    }
    versions
}

fn options(directory: &Path, name: &str) -> Options {
    Options {
        name: name.to_owned(),
        images: Build::This.images(),
        print_progress: true,
        volumes_per_node: 16,
        ..Options::new(directory.to_owned(), variable("PILOTHOUSE_IMAGE_CACHE"), binaries())
    }
}

fn binaries() -> Binaries {
    Binaries {
        pilothouse: variable("PILOTHOUSE_BINARIES"),
        components: variable("PILOTHOUSE_COMPONENTS"),
        node_tools: variable("PILOTHOUSE_NODE_TOOLS"),
        policy_tools: None,
        unsupervised: None,
    }
}

/// Returns the path of the current Helm version.
#[must_use]
pub fn helm_binary() -> PathBuf {
    variable("PILOTHOUSE_HELM")
}

/// Returns the path of Helm 3.
#[must_use]
pub fn helm_3_binary() -> PathBuf {
    variable("PILOTHOUSE_HELM_3")
}

pub(crate) fn variable(name: &str) -> PathBuf {
    let value = std::env::var_os(name);
    PathBuf::from(value.unwrap_or_else(|| panic!("{name} is not set; run `cargo xtask test --suite hosted`")))
}
