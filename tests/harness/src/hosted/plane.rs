//! [`Plane`] in Pods. A tenant makes the changes with Helm.

use std::net::SocketAddr;
use std::path::PathBuf;

use base_names::Component;
use k8s_openapi::api::core::v1::Service;
use serde_json::Value;

use super::{HostedPlane, PodView, node_of};
use crate::local::run_command;
use crate::plane::entries;
use crate::{Address, Change, Fault, Place, Plane, Replica, Values};

/// Clients run on this node, so no fault may kill it.
const CLIENT_NODE: u8 = 1;
const API_PORT: u16 = 6443;
/// The number of log lines per container after a failure.
const LINES: &str = "--tail=40";

impl Plane for HostedPlane<'_> {
    const PLACE: Place = Place::Hosted;

    async fn pilothouse(&self, arguments: &[&str]) -> (i32, String, String) {
        let kubeconfig = format!("--kubeconfig={}", self.release.tenant().kubeconfig().display());
        let release =
            ["--release", self.release.name(), "--namespace", self.release.namespace(), &kubeconfig];
        run_command(self.release.command_line_tool(), &[arguments, &release].concat()).await
    }

    async fn admin_kubeconfig(&self) -> PathBuf {
        self.hosted.refresh_kubeconfig(self.release.tenant(), self.release).await;
        self.hosted.kubeconfig()
    }

    async fn api_address(&self) -> Result<Address, String> {
        // The address changes when the release is installed again.
        let name = self.release.objects().component(Component::KubeApiserver);
        let service = self.release.tenant().objects::<Service>().get(&name).await;
        let service = service.map_err(|error| error.to_string())?;
        let address = service.spec.and_then(|spec| spec.cluster_ip?.parse().ok()).expect("a cluster IP");
        let network = self.cluster.node_network(CLIENT_NODE).map_err(|error| error.to_string())?;
        Ok(Address { network: Some(network), socket: SocketAddr::new(address, API_PORT) })
    }

    async fn replicas(&self, component: Component) -> Vec<Replica> {
        let pods = self.pods_of(component).await;
        pods.iter().filter(|pod| pod.node.is_some()).map(|pod| self.replica(pod)).collect()
    }

    async fn set_values(&self, values: &Values) -> Result<(), String> {
        self.release.try_change(values).await
    }

    async fn roll_back(&self) -> Result<(), String> {
        self.release.try_roll_back().await
    }

    async fn start_rotation(&self, keys: &str) -> Result<(), String> {
        // For a release, the command only prints the value to set.
        let (code, output, errors) = self.pilothouse(&["rotate", keys]).await;
        if code != 0 {
            return Err(errors);
        }
        let printed: Value = serde_saphyr::from_str(&output).expect("a values file");
        let numbers = printed["certificateAuthority"]["rotation"].as_object().expect("a sequence number");
        let value = |(key, number): (&String, &Value)| {
            (format!("certificateAuthority.rotation.{key}"), number.clone())
        };
        self.set_values(&numbers.iter().map(value).collect()).await
    }

    async fn recreate(&self, values: &Values) {
        self.release.reinstall(values).await;
    }

    async fn inject_specific(&self, fault: &Fault) {
        super::faults::inject(self, fault).await;
    }

    async fn apply_specific(&self, change: &Change) {
        super::changes::apply(self, change).await;
    }

    fn log_files(&self) -> Vec<PathBuf> {
        let prefix = format!("{}_{}-", self.release.namespace(), self.release.name());
        let is_own =
            |pod: &PathBuf| pod.file_name().is_some_and(|it| it.to_string_lossy().starts_with(&prefix));
        let pods = self.cluster.pod_logs().into_iter().flat_map(entries).filter(is_own);
        pods.flat_map(entries).flat_map(entries).collect()
    }

    async fn print_diagnostics(&self) {
        let namespace = format!("--namespace={}", self.release.namespace());
        let release = format!("--selector=app.kubernetes.io/instance={}", self.release.name());
        let logs = ["logs", &release, "--all-containers", "--prefix", "--ignore-errors", LINES];
        let lines = [
            &[&logs[..], &["--previous"]].concat()[..],
            &logs,
            &["get", "events", "--field-selector=type=Warning", "--sort-by=.lastTimestamp"],
            &["get", "pods", "--output=wide"],
            &["get", "nodes"],
        ];
        for line in lines {
            let line = [line, &[&namespace]].concat();
            let reported = self.cluster.kubectl(&line).await;
            let reported = reported.map_or_else(|error| error.to_string(), |ran| ran.output + &ran.stderr);
            println!("--- kubectl {}\n{reported}", line.join(" "));
        }
        // Last, where it is easiest to find.
        let (_, output, errors) = self.pilothouse(&["status"]).await;
        println!("--- pilothouse status\n{output}{errors}");
    }
}

impl HostedPlane<'_> {
    /// Returns the processes of a scheduled Pod.
    #[must_use]
    pub fn replica(&self, pod: &PodView) -> Replica {
        let processes = self.cluster.pod_processes(node_of(pod), &pod.uid).unwrap_or_default();
        let is_child = |parent: u32| processes.iter().any(|process| process.pid == parent);
        let supervisor =
            processes.iter().find(|process| !is_child(process.parent)).map(|process| process.pid);
        // Without a child, `upstream` can return a supervisor whose name starts like the component's.
        let child = self.upstream(pod).filter(|pid| Some(*pid) != supervisor);
        Replica { name: pod.name.clone(), supervisor, child }
    }
}
