//! Workers of a hosted cluster: machines behind NAT, set up as kubeadm's packages would do it.
//!
//! containerd runs, and the kubelet is restarted every second until `kubeadm join` has written its
//! configuration. Everything else, including kube-proxy, comes from the hosted cluster.

use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::json;

use crate::command::CommandOutput;
use crate::containerd::Containerd;
use crate::error::{ClusterError, Result};
use crate::images::{self, ComponentVersions};
use crate::layout::{HOSTED_API, Layout, WORKER_GATEWAY};
use crate::machine::Machine;
use crate::options::SYSTEM_PATH;
use crate::record::Record;
use crate::specification::{MachineSpecification, ServiceSpecification};
use crate::{cgroups, hub, network, node, node_configuration, router};

const KUBELET: &str = "kubelet";
/// The command of kubeadm's systemd drop-in, 10-kubeadm.conf. `$0` is a directory with the settings
/// that machines need because they share a host. `set -a` exports the variables of /etc/default/kubelet,
/// as the drop-in's `EnvironmentFile` does.
const KUBELET_COMMAND: &str = ". /var/lib/kubelet/kubeadm-flags.env && set -a && \
     if [ -e /etc/default/kubelet ]; then . /etc/default/kubelet; fi && exec kubelet \
     --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf \
     --config=/var/lib/kubelet/config.yaml --config-dir=\"$0\" $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS";
/// kubeadm gives up on a kubelet after 4 minutes.
const KUBEADM_TIMEOUT: Duration = Duration::from_secs(300);

/// The options for [`crate::ManagementCluster::start_workers`].
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    /// kubeadm and the programs of test images, from `cargo xtask components --tools workers`.
    pub tools: PathBuf,
    /// The cache directory for built images.
    pub image_cache: PathBuf,
    /// A port on the host's 127.0.0.1 that leads to the hosted API. The first workers decide it.
    pub api_port: u16,
}

/// The `helm --set` values with which workers can join a release.
pub fn values_for_workers() -> Vec<String> {
    vec![
        "apiServer.service.type=NodePort".to_owned(),
        format!("apiServer.service.nodePort={}", HOSTED_API.port()),
        format!("apiServer.externalAddresses={{{}}}", HOSTED_API.ip()),
        "addons.kubeProxy.configuration.mode=nftables".to_owned(),
        // The size of the conntrack table is host-wide.
        "addons.kubeProxy.configuration.conntrack.maxPerCore=0".to_owned(),
    ]
}

/// A worker. It is removed with its management cluster.
#[derive(Debug, Clone)]
pub struct Worker {
    number: u8,
    machine: Machine,
    router: Machine,
    record: Record,
    tools: PathBuf,
}

/// Starts the router if needed, and these workers with their images.
pub(crate) async fn start(
    layout: &Layout,
    record: &Record,
    numbers: &[u8],
    options: &WorkerOptions,
) -> Result<Vec<Worker>> {
    if let Some(number) = numbers.iter().find(|number| !(1..=9).contains(*number)) {
        return Err(ClusterError::Options(format!("cannot create worker {number}: use 1 to 9")));
    }

    let binaries = &record.binaries;
    let versions = ComponentVersions::of(&binaries.components).await?;
    let mut stand_ins = images::of_add_ons(binaries, &versions).await?;
    stand_ins
        .extend(images::of_tests(&options.tools, images::of_etcd(&binaries.components, &versions)).await?);
    let archives = images::build_all(&stand_ins, &options.image_cache).await?;

    let router = router::machine(layout);
    if !router.is_alive() {
        router::boot(&router, &hub::machine(layout), record, options.api_port).await?;
    }

    let started = numbers.iter().map(async |&number| {
        let machine = Machine::new(layout, &format!("worker-{number}"));
        let (router, record, tools) = (router.clone(), record.clone(), options.tools.clone());
        let worker = Worker { number, machine, router, record, tools };
        worker.install()?;
        worker.boot().await?;

        for (image, archive) in stand_ins.iter().zip(&archives) {
            worker.containerd().load(archive).await?;
            for alias in &image.aliases {
                worker.containerd().tag(&image.reference, alias).await?;
            }
        }
        Ok(worker)
    });
    try_join_all(started).await
}

pub(crate) async fn remove_all(layout: &Layout, record: &Record) -> Result<()> {
    let workers = (1..=9).map(|number| Machine::new(layout, &format!("worker-{number}")));
    for machine in workers.chain([router::machine(layout)]) {
        let directory = &machine.layout.root;
        if directory.exists() {
            machine.kill().await?;
            cgroups::remove(&cgroups::of_node(&record.name, &machine.name)).await?;
            std::fs::remove_dir_all(directory).map_err(ClusterError::path("remove", directory))?;
        }
    }
    Ok(())
}

impl Worker {
    /// The host name, which is also the name of its Node.
    pub fn name(&self) -> &str {
        &self.machine.name
    }

    /// The address behind the router.
    pub fn address(&self) -> Ipv4Addr {
        let [first, second, third, _] = WORKER_GATEWAY.octets();
        Ipv4Addr::new(first, second, third, 10 + self.number)
    }

    /// The directory with the logs of the kubelet and containerd.
    pub fn logs(&self) -> PathBuf {
        self.machine.layout.logs()
    }

    /// The host directory with the logs of the worker's Pods.
    pub fn pod_logs(&self) -> PathBuf {
        self.machine.layout.disk("/var/log").join("pods")
    }

    /// The worker's network namespace, as a path for setns(2).
    pub fn network(&self) -> Result<PathBuf> {
        self.machine.network()
    }

    /// Runs a program on the worker. kubeadm, kubelet and kubectl are on the PATH.
    pub async fn execute(
        &self,
        program: &str,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Result<CommandOutput> {
        self.machine.inside(program)?.arguments(arguments).timeout(KUBEADM_TIMEOUT).run().await
    }

    /// Runs a `kubeadm join` or `kubeadm upgrade node` command line.
    pub async fn kubeadm(&self, line: &str) -> Result<CommandOutput> {
        // kubeadm accepts cgroup v1 only with this flag.
        let flag = if cgroups::is_cgroup_v2() { "" } else { " --ignore-preflight-errors=SystemVerification" };
        self.execute("sh", ["-c", &format!("{}{flag}", line.trim())]).await
    }

    /// Runs a `kubeadm join` command line, and then does the work of a network plugin: it gives the
    /// Node's Pod subnet to containerd and to the router.
    pub async fn join(&self, line: &str) -> Result<CommandOutput> {
        let joined = self.kubeadm(line).await?;
        let subnet = self.pod_subnet().await?;
        let file = self.network_configuration();
        base_fs::write_private(&file, node_configuration::cni(&subnet, None).to_string().as_bytes())?;
        let route = ["route", "replace", &subnet, "via", &self.address().to_string()];
        self.router.in_network("ip")?.arguments(route).run().await?;
        Ok(joined)
    }

    /// Loads the image of `addons.apiServerProxy`.
    pub async fn load_api_server_proxy(&self, image_cache: &Path) -> Result<()> {
        self.load(&[images::network::of_api_server_proxy().await?], image_cache).await
    }

    /// Provides what Flannel's manifest and kube-proxy's iptables mode need. `tools` comes from
    /// `cargo xtask components --tools flannel`. Then join with [`Self::kubeadm`].
    pub async fn prepare_for_flannel(&self, tools: &Path, image_cache: &Path) -> Result<()> {
        // The mounts keep the host unchanged, and last until the worker is killed.
        let script = "mount -t tmpfs tmpfs /opt && mkdir -p /opt/cni/bin /etc/cni/net.d && \
                      cp \"$0/bridge\" /opt/cni/bin && mount --bind \"$1/cni\" /etc/cni/net.d";
        let configuration = self.machine.layout.configuration();
        self.execute("sh", [Path::new("-c"), Path::new(script), tools, &configuration]).await?;
        self.load(&images::network::of_flannel(tools, &self.record.binaries).await?, image_cache).await
    }

    /// Loads the image of the kube-proxy in `components`, which also holds the servers of its version.
    pub async fn load_kube_proxy(&self, components: &Path, image_cache: &Path) -> Result<()> {
        let versions = ComponentVersions::of(components).await?;
        self.load(&[images::of_kube_proxy(components, &versions).await?], image_cache).await
    }

    async fn load(&self, stand_ins: &[images::StandIn], cache: &Path) -> Result<()> {
        for archive in images::build_all(stand_ins, cache).await? {
            self.containerd().load(&archive).await?;
        }
        Ok(())
    }

    /// Runs `kubeadm reset`, after which the worker can join again.
    pub async fn reset(&self) -> Result<()> {
        self.machine.send_command(&format!("stop {KUBELET}")).await?;
        self.execute("kubeadm", ["reset", "--force"]).await?;
        // A new Node gets another Pod subnet.
        let file = self.network_configuration();
        std::fs::remove_file(&file).map_err(ClusterError::path("remove", &file))?;
        self.machine.send_command(&format!("start {KUBELET}")).await.map(drop)
    }

    /// Runs a shell script with a fake `systemctl`, which passes `start` and `stop` to the machine's init.
    pub async fn run_script(&self, script: &str) -> Result<CommandOutput> {
        let fake = r#"systemctl() { echo "$1 $2" | socat -t 60 - "UNIX-CONNECT:$0" | grep -qx ok; }"#;
        let socket = self.machine.layout.control_socket();
        self.execute("sh", ["-c", &format!("{fake}\n{script}"), &socket.to_string_lossy()]).await
    }

    /// Restarts the kubelet, as `systemctl restart kubelet` does.
    pub async fn restart_kubelet(&self) -> Result<()> {
        self.machine.send_command(&format!("stop {KUBELET}")).await?;
        self.machine.send_command(&format!("start {KUBELET}")).await.map(drop)
    }

    /// Drops all packets between the worker, including its Pods, and the management cluster, as a dead
    /// load balancer does. Workers still reach each other, and the host still reaches the hosted API.
    pub async fn cut_off_from_api(&self) -> Result<()> {
        let (table, address) = (self.name(), self.address());
        let routes = ["route", "show", "via", &address.to_string()];
        let routes = self.router.in_network("ip")?.arguments(routes).run().await?.output;
        let pod_subnets: Vec<_> = routes.lines().filter_map(|route| route.split(' ').next()).collect();
        let worker = format!("{{ {address}, {} }}", pod_subnets.join(", "));
        let rules = format!(
            "add table ip {table}; add chain ip {table} cut {{ type filter hook forward priority 0; }}; \
             add rule ip {table} cut oifname eth0 ip saddr {worker} drop; \
             add rule ip {table} cut iifname eth0 ip daddr {worker} drop"
        );
        self.router.in_network("nft")?.arguments([rules]).run().await.map(drop)
    }

    /// Undoes [`Self::cut_off_from_api`].
    pub async fn reconnect_to_api(&self) -> Result<()> {
        self.router.in_network("nft")?.arguments(["delete", "table", "ip", self.name()]).run().await.map(drop)
    }

    /// Kills the worker, like a power cut.
    pub async fn kill(&self) -> Result<()> {
        self.machine.power_off().await
    }

    /// Starts the machine with its existing disk. Does not wait for its Node.
    pub async fn boot(&self) -> Result<()> {
        cgroups::remove(&self.cgroup()).await?;
        cgroups::make(&self.cgroup())?;
        self.machine.start(&self.record.init(), &self.specification()).await?;
        network::plug(&self.router, &self.machine).await?;
        let batch = format!(
            "link set lo up\naddress add {}/24 dev eth0\nlink set eth0 up\nroute add default via {WORKER_GATEWAY}\n",
            self.address()
        );
        network::ip(&self.machine, "network", &batch).await?;
        self.containerd().start().await?;
        self.machine.send_command(&format!("start {KUBELET}")).await.map(drop)
    }

    /// Waits until the controller manager has assigned a Pod subnet to the Node.
    async fn pod_subnet(&self) -> Result<String> {
        let node = format!("node/{}", self.name());
        let kubectl = async |arguments: &[&str]| {
            let line =
                [&["--kubeconfig=/etc/kubernetes/kubelet.conf", "--cache-dir=/run/kubectl"], arguments];
            self.execute("kubectl", line.concat()).await
        };
        kubectl(&["wait", &node, "--for=create", "--timeout=120s"]).await?;
        kubectl(&["wait", &node, "--for=jsonpath={.spec.podCIDR}", "--timeout=120s"]).await?;
        Ok(kubectl(&["get", &node, "--output=jsonpath={.spec.podCIDR}"]).await?.output)
    }

    /// Writes the files of a new disk.
    fn install(&self) -> Result<()> {
        let (layout, binaries) = (&self.machine.layout, &self.record.binaries);
        let (configuration, etc) = (layout.configuration(), layout.disk("/etc"));
        let programs = layout.disk("/usr").join("local/bin");
        for directory in [&configuration.join("cni"), &configuration.join(KUBELET), &etc, &programs] {
            std::fs::create_dir_all(directory).map_err(ClusterError::path("create", directory))?;
        }

        for (directory, name) in
            [(&self.tools, "kubeadm"), (&binaries.node_tools, KUBELET), (&binaries.components, "kubectl")]
        {
            let link = programs.join(name);
            symlink(directory.join(name), &link).map_err(ClusterError::path("create", &link))?;
        }

        let kubelet = node_configuration::kubelet_on_shared_host(&self.cgroup(), json!({}));
        for (path, content) in [
            (
                configuration.join("containerd.toml"),
                node_configuration::containerd(
                    &[&binaries.node_tools, Path::new("/opt/cni/bin")],
                    &configuration,
                ),
            ),
            (configuration.join(KUBELET).join("10-shared-host.conf"), kubelet.to_string()),
            (etc.join("hosts"), format!("127.0.0.1 localhost\n{} {}\n", self.address(), self.name())),
            // CoreDNS needs an upstream server. The router rejects its queries.
            (etc.join("resolv.conf"), format!("nameserver {WORKER_GATEWAY}\n")),
        ] {
            base_fs::write_public(&path, content.as_bytes())?;
        }
        Ok(())
    }

    fn specification(&self) -> MachineSpecification {
        let layout = &self.machine.layout;
        let drop_ins = layout.configuration().join(KUBELET).display().to_string();
        let arguments = ["-c".to_owned(), KUBELET_COMMAND.to_owned(), drop_ins];
        let kubelet = ServiceSpecification::new(KUBELET, "/bin/sh".into(), arguments);
        MachineSpecification {
            // kubeadm writes to /etc/kubernetes, and kube-proxy's Pod creates /lib/modules.
            overlays: ["/etc", "/usr"]
                .map(|inside| (layout.disk(inside), Path::new(inside).to_owned()))
                .into(),
            services: vec![self.containerd().service(), kubelet.environment("PATH", SYSTEM_PATH)],
            ..node::with_kubelet(&self.machine, [])
        }
    }

    fn containerd(&self) -> Containerd<'_> {
        Containerd { machine: &self.machine, binaries: &self.record.binaries }
    }

    fn network_configuration(&self) -> PathBuf {
        self.machine.layout.configuration().join("cni/10-pods.conflist")
    }

    fn cgroup(&self) -> String {
        cgroups::of_node(&self.record.name, self.name())
    }
}
