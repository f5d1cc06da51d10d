//! A node: a machine with containerd, kubelet, kube-proxy, a disk and credentials.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use crate::cgroups;
use crate::containerd::Containerd;
use crate::error::{ClusterError, Result};
use crate::layout::{HUB_ADDRESS, Layout, NodeNumber, volume_name};
use crate::machine::Machine;
use crate::network;
use crate::node_configuration::{self, NodeConfiguration};
use crate::options::{Binaries, SYSTEM_PATH};
use crate::policies;
use crate::record::Record;
use crate::specification::{MachineSpecification, ServiceSpecification};
use crate::{unsupervised, volume_disk};

const KUBELET: &str = "kubelet";
const KUBE_PROXY: &str = "kube-proxy";

/// The host-wide sysctls that kubelet would set (`setupKernelTunables`), with the values it
/// expects.
const KERNEL_SETTINGS: [(&str, &str); 6] = [
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];

/// A machine on which a kubelet can run without changing the host. `more_settings` are pinned too.
pub(crate) fn with_kubelet(
    machine: &Machine,
    more_settings: impl IntoIterator<Item = (&'static str, &'static str)>,
) -> MachineSpecification {
    let own = |inside: &str| (machine.layout.disk(inside), PathBuf::from(inside));
    let setting = |(name, value): (&str, &str)| (Path::new("/proc/sys").join(name), format!("{value}\n"));
    MachineSpecification {
        disks: vec![own("/var/lib"), own("/var/log")],
        pinned: KERNEL_SETTINGS.into_iter().chain(more_settings).map(setting).collect(),
        ..MachineSpecification::of(machine)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) number: NodeNumber,
    pub(crate) machine: Machine,
}

impl Node {
    pub(crate) fn new(layout: &Layout, number: NodeNumber) -> Self {
        Self { number, machine: Machine::new(layout, &number.name()) }
    }

    /// Starts the machine with its existing disk, connects it, starts containerd and loads images.
    pub(crate) async fn boot(&self, record: &Record, hub: &Machine, archives: &[PathBuf]) -> Result<()> {
        let cgroup = cgroups::of_node(&record.name, &self.machine.name);
        cgroups::remove(&cgroup).await?;
        cgroups::make(&cgroup)?;
        cgroups::set_cpu_weight(&record.name)?;
        self.make_volumes(record.volumes_per_node)?;
        if let Some(size) = record.volume_disk {
            volume_disk::make(&self.machine, hub, size).await?;
        }
        base_fs::create_private_directory(&self.machine.layout.configuration())?;
        self.write_configuration(record, &cgroup)?;
        self.machine.start(&record.init(), &self.specification(record)).await?;
        let booted = self.finish_boot(record, hub, archives).await;
        if booted.is_err() {
            // A half-booted node would be reported as running.
            self.machine.kill().await?;
        }
        booted
    }

    async fn finish_boot(&self, record: &Record, hub: &Machine, archives: &[PathBuf]) -> Result<()> {
        if record.volume_disk.is_some() {
            volume_disk::show(&self.machine).await?;
        }
        let enforced = record.binaries.policy_tools.is_some();
        network::connect(hub, &self.machine, self.number, &record.numbers(), record.family, enforced).await?;
        let containerd = self.containerd(&record.binaries);
        containerd.start().await?;
        for archive in archives {
            containerd.load(archive).await?;
        }
        Ok(())
    }

    /// Creates the node's keys and gets certificates for them from the control plane.
    pub(crate) async fn enrol(&self, record: &Record, layout: &Layout, hub: &Machine) -> Result<()> {
        if record.binaries.unsupervised.is_some() {
            return unsupervised::write_node_credentials(layout, &self.machine.layout.credentials());
        }
        let server = SocketAddr::new(record.family.address(HUB_ADDRESS), record.port);
        hub.inside(record.binaries.pilothouse.join("pilothouse"))?
            .arguments([
                "node-credentials",
                &self.machine.name,
                "--address",
                &record.family.address(self.number.address()).to_string(),
            ])
            .arguments(["--server", &format!("https://{server}")])
            .arguments(["--name", &record.name, "--state-dir"])
            .arguments([layout.control_plane()])
            .arguments([self.machine.layout.credentials()])
            .run()
            .await?;
        Ok(())
    }

    /// Starts kubelet, kube-proxy and, if enabled, the Cilium agent.
    pub(crate) async fn join(&self, record: &Record) -> Result<()> {
        let enforcer = record.binaries.policy_tools.as_ref().map(|_| policies::AGENT);
        for service in [KUBELET, KUBE_PROXY].into_iter().chain(enforcer) {
            self.machine.send_command(&format!("start {service}")).await?;
        }
        Ok(())
    }

    pub(crate) fn containerd<'a>(&'a self, binaries: &'a Binaries) -> Containerd<'a> {
        Containerd { machine: &self.machine, binaries }
    }

    fn make_volumes(&self, count: u32) -> Result<()> {
        for index in 1..=count {
            let volume = self.machine.layout.volume(&volume_name(self.number, index));
            std::fs::create_dir_all(&volume).map_err(ClusterError::path("create", volume))?;
        }
        Ok(())
    }

    fn write_configuration(&self, Record { binaries, family, .. }: &Record, cgroup: &str) -> Result<()> {
        let directory = self.machine.layout.configuration();
        base_fs::create_private_directory(&directory.join("cni"))?;
        let configuration = NodeConfiguration {
            number: self.number,
            family: *family,
            node_tools: &binaries.node_tools,
            policy_tools: binaries.policy_tools.as_deref(),
            directory: &directory,
            credentials: &self.machine.layout.credentials(),
            cgroup,
        };
        for (name, content) in configuration.files() {
            base_fs::write_private(&directory.join(name), content.as_bytes())?;
        }
        Ok(())
    }

    fn specification(&self, record: &Record) -> MachineSpecification {
        let of_policies = record.binaries.policy_tools.iter().flat_map(|_| policies::KERNEL_SETTINGS);
        MachineSpecification { services: self.services(record), ..with_kubelet(&self.machine, of_policies) }
    }

    fn services(&self, Record { binaries, family, .. }: &Record) -> Vec<ServiceSpecification> {
        let layout = &self.machine.layout;
        let configuration = layout.configuration();
        let tool = |name: &str| binaries.unsupervised.as_ref().unwrap_or(&binaries.node_tools).join(name);
        let path = format!("{}:{SYSTEM_PATH}", binaries.node_tools.display());
        let service = |name: &str, arguments: Vec<String>| {
            ServiceSpecification::new(name, tool(name), arguments).environment("PATH", &path)
        };
        let file = |name: &str| configuration.join(name).display().to_string();
        let credential = |name: &str| layout.credentials().join(name).display().to_string();

        let mut services = vec![
            self.containerd(binaries).service(),
            service(
                KUBELET,
                vec![
                    format!("--config={}", file("kubelet.json")),
                    format!("--kubeconfig={}", credential(cli::local::node_files::KUBELET_KUBECONFIG)),
                    format!("--hostname-override={}", self.machine.name),
                    format!("--node-ip={}", family.address(self.number.address())),
                ],
            ),
            service(KUBE_PROXY, vec![format!("--config={}", file("kube-proxy.json"))]),
        ];

        if let Some(tools) = &binaries.policy_tools {
            let arguments = [format!("--config={}", file(node_configuration::POLICIES))];
            let agent = ServiceSpecification::new(policies::AGENT, tools.join(policies::AGENT), arguments);
            let path = format!("{}:{SYSTEM_PATH}", policies::COMPILER_DIRECTORY);
            services.push(agent.environment("PATH", path));
        }
        services
    }
}
