//! The three nodes on which everything here is shown, with our images loaded.
//! Refuses to outlive its test: what it made goes when it is dropped.

use std::path::{Path, PathBuf};

use management_cluster::{
    Binaries, ComponentVersions, ManagementCluster, NodeMonitor, Options, user_directory,
};
use test_harness::{components, components_before};

/// Of a node's volumes, in bytes: room for four of the size that releases ask for here. What nobody writes it does not take.
const DISK: u64 = 4 << 30;

/// Three nodes, made for one test.
pub struct Stage {
    /// The cluster.
    pub cluster: ManagementCluster,
    /// Its directory, if it is of this run alone; dropped after it.
    _directory: Option<tempfile::TempDir>,
}

impl Stage {
    /// Brings the nodes up; with a `monitor`, dead ones are noticed sooner than upstream's 50 s.
    pub async fn up(name: &str, monitor: Option<NodeMonitor>) -> Self {
        Self::with(name, monitor, Vec::new()).await
    }

    /// Nodes of a cluster that remembers what it refuses to service accounts.
    pub async fn that_remembers_refusals(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { remembers_refusals: true, ..options(&directory.path().join("state"), name) };
        Self { cluster: made(options).await, _directory: Some(directory) }
    }

    /// Nodes that enforce network policies.
    pub async fn with_policies_enforced(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            binaries: Binaries { policy_tools: Some(variable("PILOTHOUSE_POLICY_TOOLS")), ..binaries() },
            ..options(&directory.path().join("state"), name)
        };
        Self { cluster: made(options).await, _directory: Some(directory) }
    }

    /// Two nodes of a cluster with a cloud, which gives Services of type `LoadBalancer` their address; the versions, as which its
    /// image can be had.
    pub async fn with_cloud(name: &str) -> (Self, ComponentVersions) {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { nodes: 2, cloud: true, ..options(&directory.path().join("state"), name) };
        let stage = Self { cluster: made(options).await, _directory: Some(directory) };
        (stage, ComponentVersions::of(&components()).await.unwrap())
    }

    /// Three nodes under a control plane, all of an older version, with the images of the newest for what is hosted there.
    pub async fn of_version(name: &str, (components, node_tools): (PathBuf, PathBuf)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            binaries: Binaries { components, node_tools, ..binaries() },
            further_components: vec![test_harness::components()],
            ..options(&directory.path().join("state"), name)
        };
        Self { cluster: made(options).await, _directory: Some(directory) }
    }

    /// As by [`Self::up`], with the images of control planes of the minor versions before as well; all versions, oldest first.
    pub async fn to_upgrade(name: &str) -> (Self, Vec<ComponentVersions>) {
        (Self::with(name, None, components_before()).await, versions().await)
    }

    /// As by [`Self::to_upgrade`], on nodes that each have a disk for their volumes, which can be filled and slowed down.
    pub async fn to_upgrade_with_disks(name: &str) -> (Self, Vec<ComponentVersions>) {
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            volume_disk: Some(DISK),
            further_components: components_before(),
            ..options(&directory.path().join("state"), name)
        };
        (Self { cluster: made(options).await, _directory: Some(directory) }, versions().await)
    }

    async fn with(name: &str, monitor: Option<NodeMonitor>, further: Vec<PathBuf>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let cluster = cluster(&directory.path().join("state"), name, monitor, further).await;
        Self { cluster, _directory: Some(directory) }
    }

    /// The same in the user's directory of that name: what a killed run left there is removed first.
    pub async fn up_where_others_were(name: &str) -> Self {
        Self::where_others_were(name, Vec::new()).await
    }

    /// Nodes in the user's directory of that name, with the images of all versions as by [`Self::to_upgrade`].
    pub async fn to_upgrade_where_others_were(name: &str) -> (Self, Vec<ComponentVersions>) {
        (Self::where_others_were(name, components_before()).await, versions().await)
    }

    async fn where_others_were(name: &str, further: Vec<PathBuf>) -> Self {
        let state = user_directory("XDG_STATE_HOME", ".local/state").join("pilothouse-management-cluster");
        Self { cluster: cluster(&state.join(name), name, None, further).await, _directory: None }
    }
}

/// Of every minor version before the newest, oldest first: the control plane's components and what its nodes run.
#[must_use]
pub fn older_clusters() -> Vec<(PathBuf, PathBuf)> {
    let node_tools: Vec<_> = std::env::split_paths(&variable("PILOTHOUSE_OLDER_NODE_TOOLS")).collect();
    let components = components_before();
    assert_eq!(components.len(), node_tools.len(), "one of each for each version");
    components.into_iter().zip(node_tools).collect()
}

/// From the oldest to the newest, two at least.
async fn versions() -> Vec<ComponentVersions> {
    let mut versions = Vec::new();
    for directory in components_before().into_iter().chain([components()]) {
        versions.push(ComponentVersions::of(&directory).await.unwrap());
    }
    versions
}

async fn cluster(
    directory: &Path,
    name: &str,
    monitor: Option<NodeMonitor>,
    further_components: Vec<PathBuf>,
) -> ManagementCluster {
    made(Options { node_monitor: monitor, further_components, ..options(directory, name) }).await
}

async fn made(options: Options) -> ManagementCluster {
    ManagementCluster::up(options).await.expect("three nodes are Ready")
}

fn options(directory: &Path, name: &str) -> Options {
    Options {
        name: name.to_owned(),
        images: archives(),
        tells: true,
        ..Options::new(directory.to_owned(), variable("PILOTHOUSE_IMAGE_CACHE"), binaries())
    }
}

fn binaries() -> Binaries {
    Binaries {
        ours: variable("PILOTHOUSE_BINARIES"),
        components: variable("PILOTHOUSE_COMPONENTS"),
        node_tools: variable("PILOTHOUSE_NODE_TOOLS"),
        policy_tools: None,
    }
}

/// helm, the version that most people have.
#[must_use]
pub fn helm_binary() -> PathBuf {
    variable("PILOTHOUSE_HELM")
}

/// helm 3, which others still have.
#[must_use]
pub fn helm_3_binary() -> PathBuf {
    variable("PILOTHOUSE_HELM_3")
}

/// Our images, as `cargo xtask images` writes them.
fn archives() -> Vec<PathBuf> {
    let directory = variable("PILOTHOUSE_IMAGES");
    let entries = std::fs::read_dir(&directory).expect("the images are there");
    let archives: Vec<PathBuf> = entries
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "tar"))
        .collect();
    assert!(!archives.is_empty(), "{} holds no archives; run `cargo xtask images`", directory.display());
    archives
}

fn variable(name: &str) -> PathBuf {
    let value = std::env::var_os(name);
    PathBuf::from(value.unwrap_or_else(|| panic!("{name} is not set; run `cargo xtask test --step hosted`")))
}
