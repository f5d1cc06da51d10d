//! Runs etcd and kube-apiserver with the certificates and flags that kubeadm generates.
//!
//! There is no kubelet. The commands come from kubeadm's static Pod manifests, and only their
//! addresses are changed, to free ports on loopback.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{Child, ChildExit, Output, Spawn, capture};
use k8s_openapi::api::core::v1::Pod;
use tempfile::TempDir;

use crate::{client, component, eventually, free_port, worker_tool};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The control plane of a kubeadm cluster with the node `old-node`. Dropping it kills the processes.
#[derive(Debug)]
pub struct KubeadmControlPlane {
    api_server: Option<Child>,
    _etcd: Child,
    etcd_url: String,
    directory: TempDir,
}

impl KubeadmControlPlane {
    /// Starts the control plane and waits until it serves.
    pub async fn start() -> Self {
        Self::start_with("").await
    }

    /// The same with `settings`: more fields of the `ClusterConfiguration`, then more documents.
    pub async fn start_with(settings: &str) -> Self {
        let directory = TempDir::with_prefix("pilothouse-kubeadm-").expect("a temporary directory");
        let (root, port) = (directory.path(), free_port());
        generate(root, port, settings).await;

        let etcd_url = format!("https://127.0.0.1:{}", free_port());
        let etcd = run_manifest(
            root,
            "etcd",
            &[
                format!("--listen-client-urls={etcd_url}"),
                format!("--listen-peer-urls=https://127.0.0.1:{}", free_port()),
                format!("--listen-metrics-urls=http://127.0.0.1:{}", free_port()),
            ],
        );

        let addresses = [format!("--etcd-servers={etcd_url}"), "--bind-address=127.0.0.1".to_owned()];
        let api_server = Some(run_manifest(root, "kube-apiserver", &addresses));
        let plane = Self { api_server, _etcd: etcd, etcd_url, directory };

        let admin = client(&plane.file("super-admin.conf")).await;
        eventually("kubeadm's API server is ready", TIMEOUT, async || {
            let request = kube::core::Request::new("").get("readyz", &kube::api::GetParams::default());
            admin.request_text(request.expect("a request")).await
        })
        .await;

        for phase in [["upload-config", "all"], ["addon", "kube-proxy"]] {
            let files = [("config", "kubeadm.yaml"), ("kubeconfig", "super-admin.conf")];
            let files = files.map(|(flag, name)| format!("--{flag}={}", plane.file(name).display()));
            run(Spawn::new(worker_tool("kubeadm"))
                .arguments(["init", "phase"])
                .arguments(phase)
                .arguments(files))
            .await;
        }
        plane
    }

    /// Returns the commands of these static Pods with kubeadm's defaults, without starting them.
    pub async fn default_commands<const N: usize>(names: [&str; N]) -> [Vec<String>; N] {
        let directory = TempDir::with_prefix("pilothouse-kubeadm-").expect("a temporary directory");
        generate(directory.path(), 6443, "").await;
        names.map(|name| manifest_command(directory.path(), name))
    }

    /// A file below what is `/etc/kubernetes` on a real machine, such as `pki` or `admin.conf`.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Stops the API server. etcd keeps running.
    pub fn stop_api_server(&mut self) {
        self.api_server = None;
    }

    /// Runs etcdctl against this control plane's etcd. Panics if it fails.
    pub async fn etcdctl(&self, arguments: &[&str]) {
        let file = |flag, name| format!("--{flag}={}", self.file("pki/etcd").join(name).display());
        let access = [
            format!("--endpoints={}", self.etcd_url),
            file("cacert", "ca.crt"),
            file("cert", "healthcheck-client.crt"),
            file("key", "healthcheck-client.key"),
        ];
        run(Spawn::new(component("etcdctl")).arguments(access).arguments(arguments)).await;
    }

    /// Saves a snapshot of etcd and returns its path.
    pub async fn snapshot(&self, name: &str) -> String {
        let path = self.file(name).display().to_string();
        self.etcdctl(&["snapshot", "save", &path]).await;
        path
    }
}

/// Runs the phases of `kubeadm init` that write certificates, kubeconfigs and manifests.
async fn generate(root: &Path, port: u16, settings: &str) {
    let version = run(Spawn::new(worker_tool("kubeadm")).arguments(["version", "--output=short"])).await;
    let at = root.display().to_string();
    // kubeadm rejects a loopback address as the node's own, so the node has one from RFC 5737.
    let configuration = format!(
        "apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: 192.0.2.1, bindPort: {port}}}
nodeRegistration: {{name: old-node, criSocket: 'unix:///none'}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {}
controlPlaneEndpoint: 127.0.0.1:{port}
certificatesDir: {at}/pki
etcd: {{local: {{dataDir: {at}/etcd}}}}
{settings}",
        version.trim()
    );
    let file = root.join("kubeadm.yaml");
    base_fs::write_private(&file, configuration.as_bytes()).expect("writing the configuration");

    let manifests = root.join("manifests");
    base_fs::create_private_directory(&manifests).expect("creating a directory");
    for phase in [
        &["certs", "all"][..],
        &["kubeconfig", "all", "--kubeconfig-dir", &at],
        // Only a dry run writes manifests anywhere but into /etc/kubernetes.
        &["control-plane", "all", "--dry-run"],
        &["etcd", "local", "--dry-run"],
    ] {
        let kubeadm = Spawn::new(worker_tool("kubeadm")).environment("KUBEADM_INIT_DRYRUN_DIR", &manifests);
        run(kubeadm.arguments(["init", "phase"]).arguments(phase).arguments([Path::new("--config"), &file]))
            .await;
    }
}

fn manifest_command(root: &Path, name: &str) -> Vec<String> {
    let manifest =
        std::fs::read_to_string(root.join(format!("manifests/{name}.yaml"))).expect("the manifest");
    let pod: Pod = serde_saphyr::from_str(&manifest).expect("a Pod");
    pod.spec.expect("a spec").containers.remove(0).command.expect("a command")
}

/// Starts the command of a static Pod, with `overrides` in place of the flags of the same names.
fn run_manifest(root: &Path, name: &str, overrides: &[String]) -> Child {
    let command = manifest_command(root, name);
    let is_kept = |flag: &&String| overrides.iter().all(|it| it.split('=').next() != flag.split('=').next());
    Spawn::new(component(name))
        .arguments(command[1..].iter().filter(is_kept).chain(overrides))
        .output(Output::Append(root.join(format!("{name}.log"))))
        .allow_any_thread()
        .start()
        .expect("the component starts")
}

async fn run(spawn: Spawn) -> String {
    let captured = capture(&spawn.allow_any_thread(), TIMEOUT).await.expect("the program runs");
    assert_eq!(captured.exit, ChildExit::Exited(0), "{}", String::from_utf8_lossy(&captured.stderr));
    String::from_utf8_lossy_owned(captured.stdout)
}
