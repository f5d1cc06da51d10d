//! Creates the management cluster for one test, with the Pilothouse images loaded.

use std::path::{Path, PathBuf};

use management_cluster::{
    Binaries, ComponentVersions, ManagementCluster, NodeMonitor, Options, user_directory,
};

use crate::{Build, components, older_components};

/// The size of a node's sparse volume disk, in bytes. It holds four of the tests' 1 GiB volumes.
const DISK: u64 = 4 << 30;

/// A management cluster that is removed when it is dropped.
pub struct TestNodes {
    /// The cluster.
    pub cluster: ManagementCluster,
    /// Its temporary state directory, if any. Dropped after the cluster.
    _directory: Option<tempfile::TempDir>,
}

impl TestNodes {
    /// Starts three nodes. A `monitor` detects dead nodes sooner than the default of 50 s.
    pub async fn up(name: &str, monitor: Option<NodeMonitor>) -> Self {
        Self::with(name, monitor, Vec::new()).await
    }

    /// Starts nodes that have to pull the Pilothouse images from a registry.
    pub async fn without_images(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { images: Vec::new(), ..options(&directory.path().join("state"), name) };
        Self { cluster: created(options).await, _directory: Some(directory) }
    }

    /// Starts fewer nodes, which leaves CPU time for workers.
    pub async fn with_nodes(name: &str, nodes: u8) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { nodes, ..options(&directory.path().join("state"), name) };
        Self { cluster: created(options).await, _directory: Some(directory) }
    }

    /// Starts a cluster that records the requests that it denies to service accounts.
    pub async fn with_denial_audit(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { audit_denials: true, ..options(&directory.path().join("state"), name) };
        Self { cluster: created(options).await, _directory: Some(directory) }
    }

    /// Starts nodes that enforce network policies.
    pub async fn with_policies_enforced(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            binaries: Binaries { policy_tools: Some(variable("PILOTHOUSE_POLICY_TOOLS")), ..binaries() },
            ..options(&directory.path().join("state"), name)
        };
        Self { cluster: created(options).await, _directory: Some(directory) }
    }

    /// Starts two nodes with a fake cloud that assigns `LoadBalancer` addresses. Also returns the
    /// component versions, which include the tag of the cloud controller manager's image.
    pub async fn with_cloud(name: &str) -> (Self, ComponentVersions) {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { nodes: 2, cloud: true, ..options(&directory.path().join("state"), name) };
        let nodes = Self { cluster: created(options).await, _directory: Some(directory) };
        (nodes, ComponentVersions::of(&components()).await.unwrap())
    }

    /// Starts a management cluster of an older version, with images for hosting the newest version.
    pub async fn with_version(name: &str, (components, node_tools): (PathBuf, PathBuf)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            binaries: Binaries { components, node_tools, ..binaries() },
            extra_components: vec![crate::components()],
            ..options(&directory.path().join("state"), name)
        };
        Self { cluster: created(options).await, _directory: Some(directory) }
    }

    /// Starts a management cluster of the oldest version that the chart accepts.
    pub async fn oldest(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut options = options(&directory.path().join("state"), name);
        options.binaries.unsupervised = Some(variable("PILOTHOUSE_OLDEST_KUBERNETES"));
        Self { cluster: created(options).await, _directory: Some(directory) }
    }

    /// Like [`Self::up`], with the images of older minor versions. Returns all versions, oldest
    /// first.
    pub async fn for_upgrade(name: &str) -> (Self, Vec<ComponentVersions>) {
        (Self::with(name, None, older_components()).await, versions().await)
    }

    /// Starts nodes with a volume disk each, which faults can fill or throttle. `adjust` can change the
    /// other options.
    pub async fn with_disks(name: &str, adjust: impl FnOnce(&mut Options)) -> Self {
        Self::with_options(name, |options| {
            options.volume_disk = Some(DISK);
            adjust(options);
        })
        .await
    }

    /// Starts nodes after `adjust` has changed the default options.
    pub async fn with_options(name: &str, adjust: impl FnOnce(&mut Options)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut options = options(&directory.path().join("state"), name);
        adjust(&mut options);
        Self { cluster: created(options).await, _directory: Some(directory) }
    }

    async fn with(name: &str, monitor: Option<NodeMonitor>, extra: Vec<PathBuf>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let cluster = cluster(&directory.path().join("state"), name, monitor, extra).await;
        Self { cluster, _directory: Some(directory) }
    }

    /// Starts nodes in a fixed state directory, after removing the leftovers of a killed run.
    pub async fn in_state_directory(name: &str) -> Self {
        Self::in_named_directory(name, Vec::new()).await
    }

    /// Like [`Self::in_state_directory`], with the images of [`Self::for_upgrade`].
    pub async fn for_upgrade_in_state_directory(name: &str) -> (Self, Vec<ComponentVersions>) {
        (Self::in_named_directory(name, older_components()).await, versions().await)
    }

    async fn in_named_directory(name: &str, extra: Vec<PathBuf>) -> Self {
        Self { cluster: cluster(&state_directory(name), name, None, extra).await, _directory: None }
    }
}

fn state_directory(name: &str) -> PathBuf {
    user_directory("XDG_STATE_HOME", ".local/state").join("pilothouse-management-cluster").join(name)
}

/// Returns the component and node tool directories of each older minor version, oldest first.
#[must_use]
pub fn older_clusters() -> Vec<(PathBuf, PathBuf)> {
    let node_tools: Vec<_> = std::env::split_paths(&variable("PILOTHOUSE_OLDER_NODE_TOOLS")).collect();
    let components = older_components();
    assert_eq!(components.len(), node_tools.len(), "every older version needs its node tools");
    components.into_iter().zip(node_tools).collect()
}

/// Returns at least two versions, oldest first.
async fn versions() -> Vec<ComponentVersions> {
    let mut versions = Vec::new();
    for directory in older_components().into_iter().chain([components()]) {
        versions.push(ComponentVersions::of(&directory).await.unwrap());
    }
    versions
}

async fn cluster(
    directory: &Path,
    name: &str,
    monitor: Option<NodeMonitor>,
    extra_components: Vec<PathBuf>,
) -> ManagementCluster {
    created(Options { node_monitor: monitor, extra_components, ..options(directory, name) }).await
}

async fn created(options: Options) -> ManagementCluster {
    ManagementCluster::up(options).await.expect("three nodes are Ready")
}

fn options(directory: &Path, name: &str) -> Options {
    Options {
        name: name.to_owned(),
        images: Build::This.images(),
        print_progress: true,
        // The density benchmark installs up to 32 control planes on three nodes.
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
