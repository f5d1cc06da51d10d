//! Lists the Pods and workloads of a hosted control plane and requests each running Pod's status.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use anyhow::{Result, anyhow, bail};
use base_names::{ReleaseObjects, labels};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Event, Namespace, PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams};
use kube::{Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use time::OffsetDateTime;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use verdict::{Answer, ControlPlaneStatus, NoAnswer, Observation, component_of_pod, status_port};

use crate::status::hosted::access::{Access, Connection, describe};
use crate::status::hosted::error::{HostedError, KubeMessage};
use crate::status::hosted::pacing::{Pacer, Request, Turn};
use crate::status::hosted::statusz::{self, FetchError};

/// A control plane in a management cluster.
pub(crate) struct HostedControlPlane {
    access: Access,
    connection: Connection,
    /// The flags with which the user has selected the management cluster, for remedies.
    cluster_flags: String,
    last_attempt_failed: bool,
}

impl HostedControlPlane {
    /// Reads the kubeconfig. Only [`status`](Self::status) checks that the control plane exists.
    pub(crate) async fn open(access: &Access) -> Result<Self> {
        let mut opened = Self::with_connection(access.clone(), access.connect().await?);
        // Pin the context, because the user can switch the current one during a watch.
        opened.access.context.clone_from(&opened.connection.source.context);
        Ok(opened)
    }

    /// Like [`Self::open`], with a connection that already exists.
    pub(crate) fn with_connection(access: Access, connection: Connection) -> Self {
        Self { cluster_flags: access.cluster_flags(), access, connection, last_attempt_failed: false }
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the Pods that run a component. There is at least one.
    pub(crate) async fn pods(&self) -> Result<Vec<Pod>> {
        let mut pods = self.list::<Pod>("pods").await?;
        pods.retain(|pod| component_of_pod(pod).is_some());
        if !pods.is_empty() {
            return Ok(pods);
        }

        // The Deployments only refine the error, so a failure to list them is ignored.
        let deployments = Box::pin(self.list::<Deployment>("deployments")).await.unwrap_or_default();
        let workloads = Observation { deployments, ..Observation::default() };
        if workloads.is_paused() {
            bail!(
                "control plane {} is paused and has no Pods; to resume, set the value `paused` to false",
                self.access.release
            );
        }
        Err(anyhow!(self.explain_absence().await?))
    }

    /// Returns a row for each existing or missing instance and for each workload that is rolling out.
    ///
    /// Takes at most five times the timeout. After a failure, the next call rereads the kubeconfig, so it
    /// picks up renewed credentials.
    pub(crate) async fn status(&mut self) -> Result<ControlPlaneStatus> {
        if self.last_attempt_failed {
            let connection = self.access.connect().await?;
            self.connection.client = connection.client;
            self.connection.server = connection.server;
        }

        let result = self.collect(Pacer::default().turn().await).await;
        self.last_attempt_failed = result.is_err();
        result
    }

    /// Reads the status once, as one of many control planes that share `pacer`.
    pub(crate) async fn status_in_turn(&self, pacer: &Pacer) -> Result<ControlPlaneStatus> {
        self.collect(pacer.turn().await).await
    }

    async fn collect(&self, turn: Turn) -> Result<ControlPlaneStatus> {
        let workloads = tokio::try_join!(
            self.list::<Deployment>("deployments"),
            self.list::<StatefulSet>("statefulsets")
        );
        let (deployments, stateful_sets) = workloads?;
        let cluster_flags = self.cluster_flags.clone();
        let mut observation =
            Observation { deployments, stateful_sets, cluster_flags, ..Observation::default() };
        if observation.needs_claims() {
            observation.claims = self.claims().await?;
        }

        // The Pods are listed after the workloads and the claims. Otherwise, ready Pods from before a
        // rollout could hide that it has begun.
        observation.pods = self.list::<Pod>("pods").await?;
        observation.answers = self.request_statuses(&observation.pods, turn).await?;

        let now = OffsetDateTime::now_utc();
        if observation.needs_pause_record() {
            observation.pause_record = Box::pin(self.pause_record()).await?;
        } else if observation.needs_evictions(now) {
            observation.evictions = Box::pin(self.evictions()).await.unwrap_or_default();
        }

        let status = observation.status(now);
        if status.instances.is_empty() && !status.is_paused() {
            Err(anyhow!(self.explain_absence().await?))
        } else {
            Ok(status)
        }
    }

    /// Lists the volume claims. A role without that permission still gets the rest of the status.
    async fn claims(&self) -> Result<Vec<PersistentVolumeClaim>, HostedError> {
        match Box::pin(self.list("persistentvolumeclaims")).await {
            Err(HostedError::Forbidden { .. }) => Ok(Vec::new()),
            result => result,
        }
    }

    async fn pause_record(&self) -> Result<Option<ConfigMap>, HostedError> {
        let name = ReleaseObjects::of(self.access.release.to_string()).pause_record();
        let action = format!("get ConfigMap {name} in namespace {}", self.connection.namespace);
        let response = timeout(self.access.timeout, self.objects::<ConfigMap>().get_opt(&name)).await;
        self.interpret(response, "get", "configmaps", action)
    }

    /// Lists the namespace's eviction Events. Returns `None` after a failure, which is no error,
    /// because Kubernetes gives no guarantee for Events anyway.
    async fn evictions(&self) -> Option<Vec<Event>> {
        let selection = ListParams::default().fields("involvedObject.kind=Pod,reason=Evicted");
        let response = timeout(self.access.timeout, self.objects::<Event>().list(&selection)).await;
        let Ok(Ok(events)) = response else { return None };
        Some(events.items)
    }

    /// Requests `/statusz` from all Pods concurrently, and returns the results by Pod name. Fails
    /// only if the user may not forward ports.
    async fn request_statuses(
        &self,
        pods: &[Pod],
        turn: Turn,
    ) -> Result<BTreeMap<String, Answer>, HostedError> {
        let mut requests = Vec::new();
        for pod in pods {
            let Some(port) = status_port(pod) else { continue };
            let node = pod.spec.as_ref().and_then(|it| it.node_name.clone()).unwrap_or_default();
            let (api, name) = (self.objects::<Pod>(), pod.name_any());
            requests.push(Request {
                id: name.clone(),
                node,
                work: async move { statusz::fetch(&api, &name, port).await },
            });
        }

        let mut answers = BTreeMap::new();
        for (name, response) in turn.send(requests, self.access.timeout).await {
            let answer = response.unwrap_or(Err(FetchError::Timeout(self.access.timeout)));
            let answer = match answer {
                Ok(document) => Ok(Box::new(document)),
                // kube forwards ports with a GET request, which needs `get`. Since Kubernetes 1.35,
                // the API server also requires `create`.
                Err(FetchError::Forbidden) => {
                    return Err(self.forbidden("get and create", "pods/portforward"));
                }
                Err(error) => Err(NoAnswer::new(error)),
            };
            answers.insert(name, answer);
        }
        Ok(answers)
    }

    /// Lists the release's objects of one kind. `resource` is its plural name, for messages.
    pub(crate) async fn list<K>(&self, resource: &'static str) -> Result<Vec<K>, HostedError>
    where
        K: Clone + Debug + DeserializeOwned + Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        let labelled = ListParams::default().labels(&format!("{}={}", labels::INSTANCE, self.access.release));
        let action = format!("list {resource} in namespace {}", self.connection.namespace);
        let response = timeout(self.access.timeout, self.objects::<K>().list(&labelled)).await;
        Ok(self.interpret(response, "list", resource, action)?.items)
    }

    /// Returns a client for the release's namespace.
    pub(crate) fn objects<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.connection.client.clone(), &self.connection.namespace)
    }

    /// Finds out whether the namespace or only the release is missing, and returns the message.
    async fn explain_absence(&self) -> Result<String, HostedError> {
        let Connection { namespace, server, .. } = &self.connection;

        let namespaces = Api::<Namespace>::all(self.connection.client.clone());
        let found = timeout(self.access.timeout, namespaces.get_opt(namespace)).await;
        // Only a definite "not found" counts. The user may lack the permission to read namespaces.
        if matches!(found, Ok(Ok(None))) {
            return Ok(format!(
                "there is no namespace {namespace} at {server}; check --namespace and --context"
            ));
        }

        let labelled = ListParams::default().labels(&format!("{}={}", labels::NAME, labels::CHART));
        let response = timeout(self.access.timeout, self.objects::<Pod>().list(&labelled)).await;
        let pods = self.interpret(response, "list", "pods", format!("list pods in namespace {namespace}"))?;

        let release = &self.access.release;
        let hint = suggest_releases(&pods.items);
        Ok(format!("there is no control plane {release} in namespace {namespace}; {hint}"))
    }

    /// Returns the result of a request, or words its failure. `verb` and `resource` name the
    /// permission that it needs, and `action` completes the phrase "cannot".
    fn interpret<T>(
        &self,
        response: Result<kube::Result<T>, Elapsed>,
        verb: &'static str,
        resource: &'static str,
        action: String,
    ) -> Result<T, HostedError> {
        let server = self.connection.server.clone();
        match response {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(kube::Error::Api(status))) if status.code == 403 => Err(self.forbidden(verb, resource)),
            Ok(Err(kube::Error::Api(status))) if status.code == 401 => {
                Err(HostedError::Unauthorized { server })
            }
            Ok(Err(error)) => {
                Err(HostedError::Call { action, server, source: KubeMessage(describe(&error)) })
            }
            Err(_elapsed) => Err(HostedError::Timeout { action, server, timeout: self.access.timeout }),
        }
    }

    fn forbidden(&self, verb: &'static str, resource: &'static str) -> HostedError {
        HostedError::Forbidden { verb, resource, namespace: self.connection.namespace.clone() }
    }
}

/// Words the remedy for a missing release. `pods` are the chart's Pods in the same namespace.
fn suggest_releases(pods: &[Pod]) -> String {
    let releases: BTreeSet<&str> =
        pods.iter().filter_map(|pod| pod.labels().get(labels::INSTANCE)).map(String::as_str).collect();
    if releases.is_empty() {
        return "search for it with `pilothouse list --all-namespaces`".to_owned();
    }

    let names: Vec<&str> = releases.into_iter().collect();
    format!("set --release to one of: {}", names.join(", "))
}

#[cfg(test)]
mod tests;
