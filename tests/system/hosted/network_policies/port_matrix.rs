//! Tries every port of a control plane from every client, and compares with the expected access.
//!
//! The expectations are written out here, independently of the chart's templates.

use std::time::Duration;

use base_names::{Component, ports};
use futures_util::future::join_all;
use management_cluster::ManagementCluster;
use test_harness::hosted::{PodView, Release, node_of};
use test_harness::{NetworkNamespace, eventually};

use super::probe_pod::{ProbePod, is_open};

/// The time until every node has applied a new policy or learned of a new Pod.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
/// The value of `etcd.metricsPort`.
pub(crate) const ETCD_METRICS: u16 = 2382;

/// The expected access of a client outside the control plane.
#[derive(Clone, Copy)]
pub(crate) struct Access {
    pub(crate) api: bool,
    pub(crate) metrics: bool,
}

/// The Pods of a release.
pub(crate) struct PortMatrix {
    pods: Vec<PodView>,
}

/// One connection to try.
struct Attempt<'a> {
    probe: &'a ProbePod,
    to: &'a PodView,
    port: u16,
    expected: bool,
}

impl PortMatrix {
    pub(crate) async fn of(release: &Release<'_>) -> Self {
        Self { pods: release.pods().await }
    }

    /// Returns a probe for each of the release's Pods.
    pub(crate) fn own_probes(&self, cluster: &ManagementCluster) -> Vec<ProbePod> {
        self.pods.iter().map(|pod| ProbePod::of_pod(cluster, pod)).collect()
    }

    /// Asserts that every port is listening. A node may always connect to its own Pods.
    pub(crate) async fn assert_listening(&self, cluster: &ManagementCluster) {
        for pod in &self.pods {
            let node = NetworkNamespace::enter(cluster, node_of(pod));
            for port in listening(pod) {
                let address = format!("{}:{port}", pod.address.as_deref().unwrap());
                assert!(node.run(is_open(address)).await, "port {port} of {} is not listening", pod.name);
            }
        }
    }

    /// Retries until exactly the expected connections succeed, from `clients` and from the
    /// release's own Pods. Those Pods have the access of `others`, plus the connections that they
    /// need.
    pub(crate) async fn check_access(
        &self,
        cluster: &ManagementCluster,
        clients: &[(&ProbePod, Access)],
        others: Access,
    ) {
        let own = self.own_probes(cluster);
        let mut attempts = Vec::new();
        for to in &self.pods {
            for port in listening(to) {
                let towards = |probe, expected| Attempt { probe, to, port, expected };
                attempts.extend(clients.iter().map(|(access, of)| towards(*access, expected(*of, to, port))));
                let others_than_itself = own.iter().filter(|probe| probe.pod.uid != to.uid);
                attempts.extend(
                    others_than_itself.map(|probe| {
                        towards(probe, expected(others, to, port) || needed(&probe.pod, to, port))
                    }),
                );
            }
        }

        eventually("exactly the expected connections succeed", SETTLE_TIMEOUT, async || {
            let wrong: Vec<String> =
                join_all(attempts.iter().map(Attempt::wrong)).await.into_iter().flatten().collect();
            if wrong.is_empty() { Ok(()) } else { Err(wrong) }
        })
        .await;

        let allowed = attempts.iter().filter(|attempt| attempt.expected).count();
        println!(
            "{allowed} of {} connections succeeded and the others were blocked, as expected",
            attempts.len()
        );
    }
}

impl Attempt<'_> {
    /// Tries the connection, and describes the result if it is unexpected.
    async fn wrong(&self) -> Option<String> {
        let reached = self.probe.reaches(self.to.address.as_deref().unwrap(), self.port).await;
        let word = if reached { "reached" } else { "did not reach" };
        (reached != self.expected)
            .then(|| format!("{} {word} {}:{}", self.probe.pod.name, self.to.name, self.port))
    }
}

/// Returns the ports on which a Pod listens.
fn listening(pod: &PodView) -> Vec<u16> {
    let own: &[u16] = match component(pod) {
        Component::Etcd => &[ports::ETCD_CLIENT, ports::ETCD_PEER, ports::ETCD_HTTP, ETCD_METRICS],
        Component::KubeApiserver => &[ports::KUBE_APISERVER],
        Component::KubeControllerManager => &[ports::KUBE_CONTROLLER_MANAGER],
        Component::KubeScheduler => &[ports::KUBE_SCHEDULER],
        Component::CertificateAuthority => &[ports::CERTIFICATE_AUTHORITY],
        Component::Konnectivity => {
            &[ports::KONNECTIVITY_AGENT, ports::KONNECTIVITY_TUNNEL, ports::KONNECTIVITY_HTTP]
        }
        _ => &[],
    };
    [&[ports::HEALTH], own].concat()
}

/// Returns whether a client with this access may connect.
fn expected(access: Access, to: &PodView, port: u16) -> bool {
    match (component(to), port) {
        (Component::KubeApiserver, ports::KUBE_APISERVER) => access.api || access.metrics,
        (Component::Konnectivity, ports::KONNECTIVITY_AGENT) => access.api,
        (Component::Konnectivity, ports::KONNECTIVITY_HTTP) => access.metrics,
        (_, ports::HEALTH | ports::KUBE_CONTROLLER_MANAGER | ports::KUBE_SCHEDULER | ETCD_METRICS) => {
            access.metrics
        }
        _ => false,
    }
}

/// Returns whether one component needs to connect to another.
fn needed(from: &PodView, to: &PodView, port: u16) -> bool {
    let from = component(from);
    match (component(to), port) {
        // API servers and etcd members check their peers. The certificate authority polls every Pod
        // for the keys in use.
        (Component::KubeApiserver | Component::Etcd, ports::HEALTH) if from == component(to) => true,
        // Controllers ask the API servers' supervisors if RBAC blocks their own probes.
        // cluster-bootstrap asks them for the room in etcd, and etcd's leader for the members in use.
        (Component::KubeApiserver, ports::HEALTH) => matches!(
            from,
            Component::KubeControllerManager
                | Component::KubeScheduler
                | Component::CloudControllerManager
                | Component::CertificateAuthority
                | Component::ClusterBootstrap
                | Component::Etcd
        ),
        (Component::Konnectivity, ports::HEALTH) => {
            matches!(
                from,
                Component::KubeApiserver | Component::Konnectivity | Component::CertificateAuthority
            )
        }
        (Component::Konnectivity, ports::KONNECTIVITY_TUNNEL) => from == Component::KubeApiserver,
        (_, ports::HEALTH) => from == Component::CertificateAuthority,
        (Component::KubeApiserver, _) => from != Component::Etcd,
        (Component::CertificateAuthority, _) => from != Component::CertificateAuthority,
        (Component::Etcd, ports::ETCD_CLIENT) => matches!(from, Component::KubeApiserver | Component::Etcd),
        (Component::Etcd, ports::ETCD_PEER) => from == Component::Etcd,
        _ => false,
    }
}

fn component(pod: &PodView) -> Component {
    let found = Component::ALL.into_iter().find(|component| component.name() == pod.component);
    found.unwrap_or_else(|| panic!("unknown component: {pod:?}"))
}
