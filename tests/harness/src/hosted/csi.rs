//! Runs upstream's CSI hostpath driver on node 1, with its provisioner, resizer and registrar.
//!
//! The driver gives each volume a directory, and enforces no size. [`Csi::set_disk_size`] is a fake for that.

use std::path::{Path, PathBuf};

use base_process::{Child, Output, Signal, Spawn};
use management_cluster::ManagementCluster;
use serde_json::{Value, json};

use crate::hosted::test_nodes::variable;
use crate::{SETTLE_TIMEOUT, eventually};

/// A storage class that allows an expansion.
pub const EXPANDABLE: &str = "expandable";
/// A storage class of the same driver that does not.
pub const FIXED: &str = "fixed";
const DRIVER: &str = "hostpath.csi.k8s.io";
/// The directory in the node that has all volumes.
const DISK: &str = "/var/lib/csi-hostpath";

/// Dropping this kills the processes. The kubelet then cannot unmount their volumes.
pub struct Csi<'a> {
    cluster: &'a ManagementCluster,
    _processes: Vec<Child>,
    _directory: tempfile::TempDir,
}

impl<'a> Csi<'a> {
    /// Starts the driver, and waits until the kubelet knows it. The processes are cluster administrators.
    pub async fn start(cluster: &'a ManagementCluster) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("objects.json");
        base_fs::write_private(&file, objects().to_string().as_bytes()).unwrap();
        cluster.kubectl(["apply", "--filename", file.to_str().unwrap()]).await.unwrap();
        let mount = format!("mkdir -p {DISK} && mount -t tmpfs -o size=8g none {DISK}");
        cluster.node_exec(1, "sh", ["-c", &mount]).await.unwrap();

        let socket = directory.path().join("csi.sock").display().to_string();
        let address = format!("--csi-address={socket}");
        let kubeconfig = format!("--kubeconfig={}", cluster.kubeconfig().display());
        let driver =
            [&format!("--endpoint=unix://{socket}"), "--nodeid=node-1", &format!("--statedir={DISK}")];
        let registration = format!("--kubelet-registration-path={socket}");
        let registrar =
            [&address, &registration, "--plugin-registration-path=/var/lib/kubelet/plugins_registry"];

        // The node's mount namespace has the kubelet's directories, and this network has the API.
        let mounts = cluster.node_network(1).unwrap().with_file_name("mnt");
        let programs: [(&str, &[&str]); 4] = [
            ("hostpathplugin", &driver),
            ("csi-node-driver-registrar", &registrar),
            ("csi-provisioner", &[&address, &kubeconfig]),
            ("csi-resizer", &[&address, &kubeconfig]),
        ];
        let processes = programs.map(|(name, arguments)| start(&mounts, name, arguments, directory.path()));

        eventually("the kubelet has registered the driver", SETTLE_TIMEOUT, async || {
            let ran = cluster
                .kubectl(["get", "csinode/node-1", "--output=jsonpath={.spec.drivers}"])
                .await
                .unwrap();
            if ran.output.contains(DRIVER) {
                Ok(())
            } else {
                Err(std::fs::read_to_string(log(directory.path())))
            }
        })
        .await;
        Self { cluster, _processes: processes.into(), _directory: directory }
    }

    /// Sets the size of the file system that all volumes share, such as `2g`.
    pub async fn set_disk_size(&self, size: &str) {
        self.cluster.node_exec(1, "mount", ["-o", &format!("remount,size={size}"), DISK]).await.unwrap();
    }

    /// Uses up the free space of that file system.
    pub async fn fill_disk(&self) {
        self.cluster.node_exec(1, "sh", ["-c", &format!("! cat /dev/zero >> {DISK}/ballast")]).await.unwrap();
    }
}

fn log(directory: &Path) -> PathBuf {
    directory.join("csi.log")
}

fn start(mounts: &Path, program: &str, arguments: &[&str], directory: &Path) -> Child {
    let spawn = Spawn::new("/usr/bin/nsenter")
        .arguments([format!("--mount={}", mounts.display())])
        .arguments([variable("PILOTHOUSE_CSI").join(program)])
        .arguments(arguments)
        .output(Output::Append(log(directory)));
    spawn.death_signal(Some(Signal::SIGKILL)).allow_any_thread().start().unwrap()
}

fn objects() -> Value {
    let mut items = vec![json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": DRIVER},
        "spec": {"attachRequired": false, "podInfoOnMount": true, "fsGroupPolicy": "File"},
    })];
    for class in [EXPANDABLE, FIXED] {
        items.push(json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": class},
            "provisioner": DRIVER, "allowVolumeExpansion": class == EXPANDABLE,
        }));
    }
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}
