//! A release on its nodes while tests hurt it: who runs where, who leads, what each process of a Pod is.
//! Refuses to believe the kubelet's word for readiness where it may be a second old: it asks the Pods themselves.

use std::collections::BTreeSet;
use std::time::Duration;

use base_names::{Component, ports};
use base_process::ProcessHandle;
use management_cluster::{ContainerProcess, ManagementCluster};
use net_health::{HealthClient, StatusDocument};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{eventually, open_process};
use tokio::time::{Instant, sleep};

use crate::hosted::Hosted;
use crate::network::NodeNetwork;
use crate::pods::PodView;
use crate::release::Release;

/// What a release runs that has no cloud controller manager.
pub const COMPONENTS: [Component; 6] = [
    Component::Etcd,
    Component::KubeApiserver,
    Component::KubeControllerManager,
    Component::KubeScheduler,
    Component::CertificateAuthority,
    Component::ClusterBootstrap,
];

/// A container that the kubelet starts again on a busy machine.
const RESTART_LIMIT: Duration = Duration::from_secs(120);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// A release and all that it stands on.
pub struct Scene<'a> {
    /// The nodes.
    pub cluster: &'a ManagementCluster,
    /// The release.
    pub release: &'a Release<'a>,
    /// What it gives its clients.
    pub hosted: &'a Hosted<'a>,
    /// How many Pods it has.
    pub pods: usize,
}

impl Scene<'_> {
    /// Waits until all its Pods are Ready, by the kubelets' word and then by their own.
    pub async fn until_whole(&self, limit: Duration) {
        self.release.until_ready(self.pods, limit).await;
        eventually("all Pods say that they are ready", RESTART_LIMIT, async || {
            // Listed anew for each look: after a sudden death that nobody noticed, a node is Ready again before it has told of
            // its Pods' new addresses.
            for pod in self.release.pods().await {
                let said = self.get(&pod, ports::HEALTH, "/readyz").await;
                said.map_err(|why| format!("{}: {why}", pod.name))?;
            }
            Ok::<_, String>(())
        })
        .await;
    }

    /// Waits until a deleted Pod is no more.
    pub async fn until_gone(&self, pod: &PodView, limit: Duration) {
        eventually(&format!("{} is gone", pod.name), limit, async || {
            let found = self.release.pods().await.into_iter().find(|now| now.uid == pod.uid);
            found.map_or(Ok(()), Err)
        })
        .await;
    }

    /// Its Pods of one component.
    pub async fn pods_of(&self, component: Component) -> Vec<PodView> {
        let mut pods = self.release.pods().await;
        pods.retain(|pod| pod.component == component.name());
        pods
    }

    /// The same, by what tells a Pod from one of the same name before it.
    pub async fn uids_of(&self, component: Component) -> BTreeSet<String> {
        self.pods_of(component).await.into_iter().map(|pod| pod.uid).collect()
    }

    /// Replaces all Pods of a component, as an operator does: `kubectl rollout restart`.
    pub async fn roll(&self, component: Component, limit: Duration) {
        let kind = if component == Component::Etcd { "statefulset" } else { "deployment" };
        let workload = format!("{kind}/{}", self.release.objects().component(component));
        let namespace = format!("--namespace={}", self.release.namespace());
        self.replaced(component, limit, async || {
            self.cluster.kubectl(["rollout", "restart", &workload, &namespace]).await.unwrap();
        })
        .await;
    }

    /// Makes a change that replaces all Pods of a component. Until none of before is left; the last of the new ones may not be
    /// Ready yet.
    pub async fn replaced(&self, component: Component, limit: Duration, change: impl AsyncFnOnce()) {
        let before = self.uids_of(component).await;
        change().await;
        eventually(&format!("every Pod of {component} is another"), limit, async || {
            let left = self.uids_of(component).await.intersection(&before).count();
            if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
        })
        .await;
    }

    /// Drains a node and gives it back; what was there may not be Ready yet. Gives how long the drain took.
    pub async fn drain(&self, node: u8) -> Duration {
        let took = self.take_out(node).await;
        self.give_back(node).await;
        took
    }

    /// Drains a node and keeps it out of service. Gives how long that took.
    pub async fn take_out(&self, node: u8) -> Duration {
        let began = Instant::now();
        let drained = self.evict(node, &["--ignore-daemonsets", "--timeout=170s"]).await;
        assert!(drained.is_ok(), "{drained:?}");
        began.elapsed()
    }

    /// Puts a node into service again.
    pub async fn give_back(&self, node: u8) {
        self.cluster.kubectl(["uncordon", &format!("node-{node}")]).await.unwrap();
    }

    /// Tries to drain a node of its Pods of one component, and expects the budget to refuse it. It stays in service.
    pub async fn budget_refuses(&self, node: u8, component: Component) {
        let pods = format!("--pod-selector=app.kubernetes.io/component={component}");
        let refused = self.evict(node, &[&pods, "--timeout=5s"]).await;
        self.give_back(node).await;
        let told = refused.expect_err("a budget holds it");
        assert!(told.contains("disruption budget"), "{told}");
    }

    /// What kubectl complains of, if it cannot empty a node.
    async fn evict(&self, node: u8, how: &[&str]) -> Result<(), String> {
        let name = format!("node-{node}");
        let line = [&["drain", &name, "--delete-emptydir-data"], how].concat();
        self.cluster.kubectl(line).await.map(drop).map_err(|error| format!("{error:#}"))
    }

    /// The Pod that holds a component's leader lease.
    pub async fn leader(&self, node: u8, component: Component) -> PodView {
        let line = ["-n=kube-system", "get", "lease", component.name(), "-o=jsonpath={.spec.holderIdentity}"];
        eventually("somebody leads", RESTART_LIMIT, async || {
            let holder = self.hosted.kubectl(node, &line).await?;
            let pods = self.pods_of(component).await;
            let found = pods.into_iter().find(|pod| holder.starts_with(&format!("{}_", pod.name)));
            found.ok_or_else(|| format!("held by {holder:?}"))
        })
        .await
    }

    /// The Pod of etcd's leader, by its supervisor's word.
    pub async fn etcd_leader(&self) -> PodView {
        eventually("a member of etcd leads", RESTART_LIMIT, async || {
            let mut said = Vec::new();
            for pod in self.pods_of(Component::Etcd).await {
                let document = self.document(&pod).await.ok();
                let leads = document.and_then(|mut document| document.details.remove("leader"));
                if leads.as_deref() == Some("true") {
                    return Ok(pod);
                }
                said.push((pod.name, leads));
            }
            Err(said)
        })
        .await
    }

    /// Waits until a Pod itself says that it is ready; also while the management cluster's API server is away.
    pub async fn until_answers(&self, pod: &PodView) {
        eventually(&format!("{} says that it is ready", pod.name), RESTART_LIMIT, async || {
            self.get(pod, ports::HEALTH, "/readyz").await
        })
        .await;
    }

    /// What a Pod answers over plain HTTP, asked from its node.
    pub async fn get(&self, pod: &PodView, port: u16, path: &str) -> Result<String, String> {
        let url = endpoint(pod, port)? + path;
        NodeNetwork::try_enter(self.cluster, node_of(pod))?.run(answer_of(url)).await
    }

    /// What a Pod's supervisor, or service, tells of itself.
    pub async fn document(&self, pod: &PodView) -> Result<StatusDocument, String> {
        let endpoint = endpoint(pod, ports::HEALTH)?;
        net_tls::install_provider();
        let asked = async move { HealthClient::new(ANSWER_LIMIT)?.status(&endpoint).await };
        NodeNetwork::try_enter(self.cluster, node_of(pod))?
            .run(asked)
            .await
            .map_err(|error| format!("{error:?}"))
    }

    /// Kills the Pods of a component in the middle of whatever they do. Others are made in their place at once; a container that
    /// ends again and again the kubelet would let wait longer each time.
    pub async fn lose(&self, component: Component) {
        for pod in self.pods_of(component).await {
            self.lose_pod(&pod).await;
        }
    }

    /// The same of one Pod.
    pub async fn lose_pod(&self, pod: &PodView) {
        for (process, _) in self.processes(pod) {
            let _ended_by_itself = kill(Pid::from_raw(process.pid.cast_signed()), Signal::SIGKILL);
        }
        let namespace = format!("--namespace={}", self.release.namespace());
        let line =
            ["delete", "pod", &pod.name, &namespace, "--force", "--grace-period=0", "--ignore-not-found"];
        self.cluster.kubectl(line).await.unwrap();
    }

    /// Kills the process that a Pod's container runs: the kubelet has to start it again. With the new one's children.
    pub async fn kill_container(&self, pod: &PodView) {
        let first =
            self.processes(pod).into_iter().find_map(|(process, is_child)| (!is_child).then_some(process));
        self.end_and_await(pod, &first.expect("it runs"), Signal::SIGKILL).await;
    }

    /// Kills the upstream process under our supervisor, which has to start it again; false if the Pod has none.
    pub async fn kill_child(&self, pod: &PodView) -> bool {
        self.end_child(pod, Signal::SIGKILL).await
    }

    /// Lets this member of etcd lead, with the API servers connected to it: a leader that stops sends its clients away, and is
    /// followed by the member that has been there for longest.
    pub async fn let_lead(&self, ordinal: usize) {
        let wanted = format!("{}-{ordinal}", self.release.objects().component(Component::Etcd));
        for _member in self.pods_of(Component::Etcd).await {
            let leader = self.etcd_leader().await;
            if leader.name == wanted {
                return self.until_whole(RESTART_LIMIT).await;
            }
            assert!(self.end_child(&leader, Signal::SIGTERM).await, "it had a child");
        }
        panic!("leadership never came to {wanted}");
    }

    async fn end_child(&self, pod: &PodView, signal: Signal) -> bool {
        let child =
            self.processes(pod).into_iter().find_map(|(process, is_child)| is_child.then_some(process));
        let Some(child) = child else { return false };
        self.end_and_await(pod, &child, signal).await;
        true
    }

    /// The upstream process of a Pod, whoever is above it.
    #[must_use]
    pub fn upstream(&self, pod: &PodView) -> Option<u32> {
        // The kernel tells no more of a name, so that a cloud controller manager and its supervisor share one.
        let name: String = pod.component.chars().take(15).collect();
        let named = self.processes(pod).into_iter().filter(|(process, _)| process.command == name);
        named.max_by_key(|(_, is_child)| *is_child).map(|(process, _)| process.pid)
    }

    /// The same, to be signalled or waited for.
    #[must_use]
    pub fn upstream_process(&self, pod: &PodView) -> Option<ProcessHandle> {
        open_process(self.upstream(pod)?)
    }

    /// Kills it, and waits for nothing; gives the pid that is no more.
    #[must_use]
    pub fn kill_upstream(&self, pod: &PodView) -> u32 {
        let victim = self.upstream(pod).unwrap_or_else(|| panic!("nothing of upstream's runs in {pod:?}"));
        kill(Pid::from_raw(victim.cast_signed()), Signal::SIGKILL).unwrap();
        victim
    }

    /// Freezes it for a while. Whoever is above it may have killed it by then.
    pub async fn freeze_upstream(&self, pod: &PodView, lasts: Duration) {
        let handle = self.upstream_process(pod);
        let victim = handle.unwrap_or_else(|| panic!("nothing of upstream's runs in {pod:?}"));
        assert!(victim.signal(Signal::SIGSTOP).unwrap(), "it has just ended");
        sleep(lasts).await;
        victim.signal(Signal::SIGCONT).unwrap();
    }

    /// Waits until another process of that name runs there, no fewer processes than before, and the Pod says that it is
    /// ready.
    async fn end_and_await(&self, pod: &PodView, victim: &ContainerProcess, signal: Signal) {
        let before = self.processes(pod).len();
        kill(Pid::from_raw(victim.pid.cast_signed()), signal).unwrap();
        eventually(&format!("{} of {} runs again", victim.command, pod.name), RESTART_LIMIT, async || {
            let now = self.processes(pod);
            let again = |(process, _): &(ContainerProcess, bool)| {
                process.command == victim.command && process.pid != victim.pid
            };
            if now.iter().any(again) && now.len() >= before { Ok(()) } else { Err(now) }
        })
        .await;
        self.until_answers(pod).await;
    }

    /// The processes of a Pod, and whether each is the child of another.
    fn processes(&self, pod: &PodView) -> Vec<(ContainerProcess, bool)> {
        let processes = self.cluster.pod_processes(node_of(pod), &pod.uid).unwrap_or_default();
        let pids: BTreeSet<u32> = processes.iter().map(|process| process.pid).collect();
        let told = |process: ContainerProcess| {
            let is_child = pids.contains(&process.parent);
            (process, is_child)
        };
        processes.into_iter().map(told).collect()
    }
}

fn endpoint(pod: &PodView, port: u16) -> Result<String, String> {
    Ok(format!("http://{}:{port}", pod.address.as_deref().ok_or("it has no address")?))
}

/// The body of a success; else what came instead.
async fn answer_of(url: String) -> Result<String, String> {
    net_tls::install_provider();
    let asked = async {
        let client =
            reqwest::Client::builder().tls_certs_only([]).no_proxy().timeout(ANSWER_LIMIT).build()?;
        let answer = client.get(&url).send().await?;
        Ok::<_, reqwest::Error>((answer.status(), answer.text().await?))
    };
    match asked.await {
        Ok((status, body)) if status.is_success() => Ok(body),
        Ok((status, body)) => Err(format!("{url}: {status}: {body}")),
        Err(error) => Err(format!("{error:?}")),
    }
}

/// The number of the node that a Pod is on.
#[must_use]
pub fn node_of(pod: &PodView) -> u8 {
    let node = pod.node.as_deref().and_then(|node| node.strip_prefix("node-"));
    node.and_then(|number| number.parse().ok()).unwrap_or_else(|| panic!("on no node: {pod:?}"))
}
