//! The baseline start: all children start at once without supervisors. They reuse the binaries,
//! flags and certificates of an earlier Pilothouse start.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base_names::Component;
use base_process::{Child, Output, Signal, Spawn};
use net_tls::TlsFiles;
use test_harness::{ControlPlane, Instance};
use tokio::time::Instant;

use super::overhead::{self, Overhead};
use super::pilothouse::{until_leases_held, until_ready};
use crate::sample::Start;

/// A stopped control plane whose children can be started without supervisors.
pub(crate) struct Template {
    plane: ControlPlane,
    children: Vec<BaselineChild>,
    servers: Vec<String>,
}

/// The command line that a supervisor used for its child.
struct BaselineChild {
    name: String,
    command: Vec<String>,
    data: Option<PathBuf>,
}

impl Template {
    /// Starts a control plane, measures its overhead, records the command lines and stops it.
    pub(crate) async fn take(idle_time: Duration) -> Result<(Self, Overhead)> {
        let mut plane = ControlPlane::ready_with_cloud(&[]).await;
        let instances = plane.status().await.map_err(anyhow::Error::msg)?;
        let overhead = overhead::measure(&instances, idle_time).await?;
        // The cloud controller manager counts for the overhead, but not for the compared starts.
        let compared =
            |it: &&Instance| it.pid.is_some() && it.component != Component::CloudControllerManager.name();
        let mut children = instances.iter().filter(compared).map(record_child).collect::<Result<Vec<_>>>()?;
        let servers = children.iter().filter_map(BaselineChild::api_server).collect::<Vec<_>>();
        ensure!(!servers.is_empty(), "no kube-apiserver among {} children", children.len());
        plane.stop().await;
        let members = children.iter().filter_map(BaselineChild::etcd_member).collect::<Vec<_>>();
        ensure!(!members.is_empty(), "no etcd among {} children", children.len());
        for child in &mut children {
            child.connect_directly(&servers[0], &members.join(","))?;
        }
        Ok((Self { plane, children, servers }, overhead))
    }

    /// Starts all children with empty etcd data, measures the start and kills them.
    pub(crate) async fn start(&self) -> Result<Start> {
        for data in self.children.iter().filter_map(|child| child.data.as_ref()) {
            std::fs::remove_dir_all(data).with_context(|| format!("cannot empty {}", data.display()))?;
        }
        let state = self.plane.state_directory();
        let started = Instant::now();
        let start = |child: &BaselineChild| child.start(&state);
        let mut running = self.children.iter().map(start).collect::<Result<Vec<Child>>>()?;
        let authority = state.join("trust/cluster.crt");
        let api_ready = until_ready(started, &self.servers, &authority).await?;
        // The baseline has no cluster-bootstrap to grant the administrator access. Use the
        // certificate of cluster-bootstrap, which is in system:masters.
        let certificate =
            state.join("instances/cluster-bootstrap-0/runtime/certificates/cluster-bootstrap-client");
        let files = TlsFiles {
            authority,
            certificate: certificate.join("tls.crt"),
            key: certificate.join("tls.key"),
        };
        let client = net_tls::kubernetes_client(&self.servers[0], None, &files)?;
        let leases_held = until_leases_held(started, &client).await?;
        for child in &mut running {
            child.signal(Signal::SIGKILL).context("cannot kill a baseline process")?;
            child.wait().await?;
        }
        Ok(Start { api_ready, leases_held })
    }
}

impl BaselineChild {
    /// Logs to the state directory, so that the log is removed with it.
    fn start(&self, state: &Path) -> Result<Child> {
        Spawn::new(&self.command[0])
            .arguments(&self.command[1..])
            .output(Output::Append(state.join(format!("baseline-{}.log", self.name))))
            // The benchmark's thread lives as long as the process.
            .allow_any_thread()
            .start()
            .with_context(|| format!("cannot start {}", self.name))
    }

    /// Bypasses the supervisors' proxies. As with kubeadm, controllers connect directly to one API
    /// server, and API servers connect directly to the etcd members.
    fn connect_directly(&mut self, server: &str, members: &str) -> Result<()> {
        for argument in &mut self.command {
            let Some((flag, value)) = argument.split_once('=') else { continue };
            if flag == "--etcd-servers" {
                *argument = format!("{flag}={members}");
            } else if flag.ends_with("kubeconfig") {
                *argument = format!("{flag}={}", direct_kubeconfig(value, server)?.display());
            }
        }
        Ok(())
    }

    /// Returns the client URL if this child is an etcd member.
    fn etcd_member(&self) -> Option<String> {
        let urls = |argument: &String| argument.strip_prefix("--advertise-client-urls=").map(str::to_owned);
        self.command.iter().find_map(urls)
    }

    /// Returns the URL if this child is an API server.
    fn api_server(&self) -> Option<String> {
        if !self.name.starts_with("kube-apiserver") {
            return None;
        }
        let port = self.command.iter().find_map(|argument| argument.strip_prefix("--secure-port="))?;
        Some(format!("https://127.0.0.1:{port}"))
    }
}

/// Writes a copy of a JSON kubeconfig that points to `server`, and returns its path.
fn direct_kubeconfig(kubeconfig: &str, server: &str) -> Result<PathBuf> {
    let text = std::fs::read_to_string(kubeconfig).with_context(|| format!("cannot read {kubeconfig}"))?;
    let read = serde_json::from_str(&text).with_context(|| format!("cannot parse {kubeconfig}"));
    let mut document: serde_json::Value = read?;
    document["clusters"][0]["cluster"]["server"] = server.into();
    let direct = PathBuf::from(format!("{kubeconfig}.baseline"));
    base_fs::write_private(&direct, document.to_string().as_bytes())?;
    Ok(direct)
}

fn record_child(instance: &Instance) -> Result<BaselineChild> {
    let pid = instance.pid.with_context(|| format!("{} has no child process", instance.name))?;
    let command = std::fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("cmdline"))?;
    let command: Vec<String> = command.split_terminator('\0').map(str::to_owned).collect();
    ensure!(!command.is_empty(), "{} has no command line", instance.name);
    let data = command.iter().find_map(|argument| argument.strip_prefix("--data-dir=")).map(PathBuf::from);
    Ok(BaselineChild { name: instance.name.clone(), command, data })
}
