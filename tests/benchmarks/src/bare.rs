//! The baseline on one machine: etcd and the Kubernetes components without supervisors. They reuse
//! the binaries, flags and certificates of an earlier Pilothouse start.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base_names::Component;
use base_process::{Child, Output, Signal, Spawn};
use net::tls::TlsFiles;
use test_harness::{Instance, LocalPlane, eventually, lease_holder};
use tokio::time::Instant;

use crate::usage::Process;

/// Timeout for a start on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The resolution of a measured start.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The leader-elected components that a bare control plane runs.
pub(crate) const CONTROLLERS: [Component; 2] = [Component::KubeControllerManager, Component::KubeScheduler];

/// A control plane whose children run without supervisors. Dropping it kills them.
pub(crate) struct Bare {
    /// Declared first, so that the children are killed before their directory is removed.
    running: Vec<(Component, Child)>,
    /// The stopped control plane that owns the files.
    template: LocalPlane,
    commands: Vec<ChildCommand>,
    servers: Vec<String>,
}

/// The command line that a supervisor used for its child.
struct ChildCommand {
    name: String,
    component: Component,
    words: Vec<String>,
}

impl Bare {
    /// Records the command lines of a ready control plane and stops it. Starts nothing.
    ///
    /// Start the children before any other control plane, which could take their ports.
    pub(crate) async fn from_template(mut template: LocalPlane) -> Result<Self> {
        let instances = template.instances().await.map_err(anyhow::Error::msg)?;
        let mut commands = Vec::new();
        for component in [Component::Etcd, Component::KubeApiserver].into_iter().chain(CONTROLLERS) {
            for instance in instances.iter().filter(|it| it.component == component.name()) {
                commands.push(ChildCommand::of(instance, component)?);
            }
        }
        template.stop().await;
        let values = |component, flag| {
            commands.iter().filter(move |it| it.component == component).filter_map(move |it| it.value(flag))
        };
        let ports = values(Component::KubeApiserver, "--secure-port");
        let servers: Vec<String> = ports.map(|port| format!("https://127.0.0.1:{port}")).collect();
        let members = values(Component::Etcd, "--advertise-client-urls").collect::<Vec<_>>().join(",");
        ensure!(!servers.is_empty() && !members.is_empty(), "found no kube-apiserver or no etcd");
        for command in &mut commands {
            command.connect_directly(&servers[0], &members)?;
        }
        Ok(Self { running: Vec::new(), template, commands, servers })
    }

    /// Deletes etcd's data. Without this, the cluster has the template's objects.
    pub(crate) fn delete_data(&self) -> Result<()> {
        for data in self.commands.iter().filter_map(|command| command.value("--data-dir")) {
            std::fs::remove_dir_all(data).with_context(|| format!("cannot delete {data}"))?;
        }
        Ok(())
    }

    /// Starts all replicas of the components at once.
    pub(crate) fn spawn(&mut self, components: &[Component]) -> Result<()> {
        let state = self.template.state_directory();
        for command in self.commands.iter().filter(|it| components.contains(&it.component)) {
            self.running.push((command.component, command.spawn(&state)?));
        }
        Ok(())
    }

    /// Starts everything and waits for the leaders. The controllers start last, because they exit
    /// if the API server is late, and nothing would restart them.
    pub(crate) async fn start_in_order(&mut self) -> Result<()> {
        self.spawn(&[Component::Etcd, Component::KubeApiserver])?;
        self.until_ready(Instant::now()).await?;
        self.spawn(&CONTROLLERS)?;
        let client = net::tls::kubernetes_client(self.server(), None, &self.superuser())?;
        for lease in CONTROLLERS.map(Component::name) {
            let holder = async || lease_holder(&client, lease).await.ok().flatten().ok_or(lease);
            eventually("the Lease is held", TIMEOUT, holder).await;
        }
        Ok(())
    }

    /// Kills all replicas of the components and waits for their exit.
    pub(crate) async fn kill(&mut self, components: &[Component]) -> Result<()> {
        for (_, mut child) in self.running.extract_if(.., |(component, _)| components.contains(component)) {
            child.signal(Signal::SIGKILL).context("cannot kill a bare process")?;
            child.wait().await?;
        }
        Ok(())
    }

    /// Returns the seconds from `started` until an API server is ready.
    pub(crate) async fn until_ready(&self, started: Instant) -> Result<f64> {
        let http = net::tls::http_client(&self.superuser().authority, None, Duration::from_secs(2))?;
        loop {
            for server in &self.servers {
                let response = http.get(format!("{server}/readyz")).send().await;
                if response.is_ok_and(|response| response.status().is_success()) {
                    return Ok(started.elapsed().as_secs_f64());
                }
            }
            ensure!(started.elapsed() < TIMEOUT, "no API server is ready after {TIMEOUT:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The URL of the first API server.
    pub(crate) fn server(&self) -> &str {
        &self.servers[0]
    }

    /// See [`superuser`].
    pub(crate) fn superuser(&self) -> TlsFiles {
        superuser(&self.template)
    }

    /// The processes that were started and not killed.
    pub(crate) fn processes(&self) -> Vec<Process> {
        self.running
            .iter()
            .map(|(component, child)| Process::upstream(component.name(), child.pid()))
            .collect()
    }
}

/// The certificate of cluster-bootstrap, which is in `system:masters`. A bare control plane has no
/// cluster-bootstrap to grant the administrator access.
pub(crate) fn superuser(plane: &LocalPlane) -> TlsFiles {
    let state = plane.state_directory();
    let certificate =
        state.join("instances/cluster-bootstrap-0/runtime/certificates/cluster-bootstrap-client");
    TlsFiles {
        authority: state.join("trust/cluster.crt"),
        certificate: certificate.join("tls.crt"),
        key: certificate.join("tls.key"),
    }
}

impl ChildCommand {
    fn of(instance: &Instance, component: Component) -> Result<Self> {
        let pid = instance.pid.with_context(|| format!("{} has no child process", instance.name))?;
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
        let mut words: Vec<String> = line.split_terminator('\0').map(str::to_owned).collect();
        // kubeadm keeps upstream's client rate limits.
        words.retain(|word| !word.starts_with("--kube-api-qps=") && !word.starts_with("--kube-api-burst="));
        ensure!(!words.is_empty(), "{} has no command line", instance.name);
        Ok(Self { name: instance.name.clone(), component, words })
    }

    fn value(&self, flag: &str) -> Option<&str> {
        self.words.iter().find_map(|word| word.strip_prefix(flag)?.strip_prefix('='))
    }

    /// Logs to the state directory, so that the log is removed with it.
    fn spawn(&self, state: &Path) -> Result<Child> {
        Spawn::new(&self.words[0])
            .arguments(&self.words[1..])
            .output(Output::Append(state.join(format!("baseline-{}.log", self.name))))
            // The benchmark's thread lives as long as the process.
            .allow_any_thread()
            .start()
            .with_context(|| format!("cannot start {}", self.name))
    }

    /// Bypasses the supervisors' proxies. As with kubeadm, controllers connect directly to one API
    /// server, and API servers connect directly to the etcd members.
    fn connect_directly(&mut self, server: &str, members: &str) -> Result<()> {
        for word in &mut self.words {
            let Some((flag, value)) = word.split_once('=') else { continue };
            if flag == "--etcd-servers" {
                *word = format!("{flag}={members}");
            } else if flag.ends_with("kubeconfig") {
                *word = format!("{flag}={}", direct_kubeconfig(value, server)?.display());
            }
        }
        Ok(())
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
