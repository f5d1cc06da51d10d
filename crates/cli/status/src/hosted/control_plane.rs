//! Lists the Pods and workloads of a hosted control plane and requests each running Pod's status.

use std::collections::BTreeMap;
use std::fmt::Debug;

use base_names::labels;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::{Api, ListParams};
use kube::{Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use time::OffsetDateTime;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::InstanceStatus;
use crate::hosted::access::{Access, Connection, describe};
use crate::hosted::error::{HostedError, KubeMessage};
use crate::hosted::rows::{Answer, Observation, rows, status_port};
use crate::hosted::statusz::{self, FetchError};

/// A control plane in a management cluster.
pub struct HostedControlPlane {
    access: Access,
    client: Client,
    server: String,
    namespace: String,
    last_attempt_failed: bool,
}

impl HostedControlPlane {
    /// Reads the kubeconfig. Only [`status`](Self::status) checks that the control plane exists.
    pub async fn open(access: &Access) -> Result<Self, HostedError> {
        let Connection { client, server, namespace, context } = access.connect().await?;
        // Pin the context, because the user can switch the current one during a watch.
        let access = Access { context, ..access.clone() };
        Ok(Self { access, client, server, namespace, last_attempt_failed: false })
    }

    /// Returns a row for each existing or missing instance and for each workload that is rolling out.
    ///
    /// Takes at most twice the timeout. After a failure, the next call rereads the kubeconfig, so it
    /// picks up renewed credentials.
    pub async fn status(&mut self) -> Result<Vec<InstanceStatus>, HostedError> {
        if self.last_attempt_failed {
            let connection = self.access.connect().await?;
            (self.client, self.server) = (connection.client, connection.server);
        }
        let result = self.collect().await;
        self.last_attempt_failed = result.is_err();
        result
    }

    async fn collect(&self) -> Result<Vec<InstanceStatus>, HostedError> {
        let (pods, deployments, stateful_sets) = tokio::try_join!(
            self.list::<Pod>("pods"),
            self.list::<Deployment>("deployments"),
            self.list::<StatefulSet>("statefulsets"),
        )?;
        let answers = self.answers(&pods).await?;
        let rows = rows(Observation { pods, deployments, stateful_sets, answers }, OffsetDateTime::now_utc());
        if rows.is_empty() { Err(self.not_found().await?) } else { Ok(rows) }
    }

    async fn answers(&self, pods: &[Pod]) -> Result<BTreeMap<String, Answer>, HostedError> {
        let mut requests = JoinSet::new();
        for pod in pods {
            let Some(port) = status_port(pod) else { continue };
            let (api, name, request_timeout) = (self.objects::<Pod>(), pod.name_any(), self.access.timeout);
            requests.spawn(async move {
                let answer = timeout(request_timeout, statusz::fetch(&api, &name, port)).await;
                (name, answer.unwrap_or(Err(FetchError::Timeout(request_timeout))))
            });
        }
        let mut answers = BTreeMap::new();
        while let Some(answered) = requests.join_next().await {
            let Ok((name, answer)) = answered else { continue };
            let answer = match answer {
                Ok(document) => Ok(Box::new(document)),
                // kube uses GET. Since 1.35, the API server also requires `create`, as for SPDY's
                // POST.
                Err(FetchError::Forbidden) => {
                    return Err(self.forbidden("get and create", "pods/portforward"));
                }
                Err(error) => Err(base_telemetry::error_chain(&error)),
            };
            answers.insert(name, answer);
        }
        Ok(answers)
    }

    async fn list<K>(&self, resource: &'static str) -> Result<Vec<K>, HostedError>
    where
        K: Clone + Debug + DeserializeOwned + Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        let labelled = ListParams::default().labels(&format!("{}={}", labels::INSTANCE, self.access.release));
        let action = || format!("list {resource} in namespace {}", self.namespace);
        let listed = timeout(self.access.timeout, self.objects::<K>().list(&labelled)).await;
        let listed = listed.map_err(|_elapsed| self.timed_out(action()))?;
        Ok(listed.map_err(|error| self.failed("list", resource, action(), &error))?.items)
    }

    fn objects<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Explains an empty result: either the namespace or the release does not exist.
    async fn not_found(&self) -> Result<HostedError, HostedError> {
        let namespaces = Api::<Namespace>::all(self.client.clone());
        let namespace = timeout(self.access.timeout, namespaces.get_opt(&self.namespace)).await;
        // A user who may not read namespaces can still have named an existing one.
        if matches!(namespace, Ok(Ok(None))) {
            return Ok(HostedError::NoNamespace {
                namespace: self.namespace.clone(),
                server: self.server.clone(),
            });
        }
        let labelled = ListParams::default().labels(&format!("{}={}", labels::NAME, labels::CHART));
        let action = || format!("list pods in namespace {}", self.namespace);
        let listed = timeout(self.access.timeout, self.objects::<Pod>().list(&labelled)).await;
        let listed = listed.map_err(|_elapsed| self.timed_out(action()))?;
        let listed = listed.map_err(|error| self.failed("list", "pods", action(), &error))?;
        let mut others: Vec<&String> =
            listed.items.iter().filter_map(|pod| pod.labels().get(labels::INSTANCE)).collect();
        others.sort();
        others.dedup();
        let hint = match others.as_slice() {
            [] => "search for it with `helm list --all-namespaces`".to_owned(),
            others => {
                let names: Vec<&str> = others.iter().map(|name| name.as_str()).collect();
                format!("set --release to one of: {}", names.join(", "))
            }
        };
        let (release, namespace) = (self.access.release.to_string(), self.namespace.clone());
        Ok(HostedError::NoRelease { release, namespace, hint })
    }

    fn failed(
        &self,
        verb: &'static str,
        resource: &'static str,
        action: String,
        error: &kube::Error,
    ) -> HostedError {
        match error {
            kube::Error::Api(status) if status.code == 403 => self.forbidden(verb, resource),
            kube::Error::Api(status) if status.code == 401 => {
                HostedError::Unauthorized { server: self.server.clone() }
            }
            error => HostedError::Call {
                action,
                server: self.server.clone(),
                source: KubeMessage(describe(error)),
            },
        }
    }

    fn forbidden(&self, verb: &'static str, resource: &'static str) -> HostedError {
        HostedError::Forbidden { verb, resource, namespace: self.namespace.clone() }
    }

    fn timed_out(&self, action: String) -> HostedError {
        HostedError::Timeout { action, server: self.server.clone(), timeout: self.access.timeout }
    }
}

#[cfg(test)]
mod tests;
