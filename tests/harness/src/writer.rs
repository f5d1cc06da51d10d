//! A background client that creates numbered ConfigMaps and verifies every acknowledged write.
//! It never retries, so its report has every failure and the longest gap between successes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, ListParams, ObjectMeta, PostParams};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// A running writer.
pub struct Writer {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Report>,
    credentials: Credentials,
    namespace: String,
}

/// The source of a writer's client.
#[derive(Clone)]
enum Credentials {
    Fixed(Client),
    /// A kubeconfig that is reloaded when it changes.
    Following(PathBuf),
    /// A kubeconfig that is reloaded every N writes, which forces a new connection and handshake.
    Reconnecting(PathBuf, u64),
}

impl Credentials {
    async fn client(&self) -> Client {
        match self {
            Self::Fixed(client) => client.clone(),
            Self::Following(kubeconfig) | Self::Reconnecting(kubeconfig, _) => {
                crate::client(kubeconfig).await
            }
        }
    }

    fn reconnects_after(&self, writes: u64) -> bool {
        matches!(self, Self::Reconnecting(_, every) if writes.is_multiple_of(*every))
    }

    /// The kubeconfig's contents, if the writer follows changes to it.
    fn stamp(&self) -> Option<Vec<u8>> {
        match self {
            Self::Fixed(_) | Self::Reconnecting(..) => None,
            Self::Following(kubeconfig) => std::fs::read(kubeconfig).ok(),
        }
    }
}

/// The results of a writer.
#[derive(Debug, Default)]
pub struct Report {
    /// Names whose creation was acknowledged.
    pub acknowledged: Vec<String>,
    /// Failed writes by kind.
    pub failed: BTreeMap<String, u32>,
    /// Each failed write.
    pub failures: Vec<FailedWrite>,
    /// The number of failed writes that were applied, so that only the response was lost.
    pub applied_despite_error: usize,
    /// The longest time between two successes.
    pub longest_gap: Duration,
}

/// A write that failed.
#[derive(Debug)]
pub struct FailedWrite {
    /// The name of the ConfigMap.
    pub name: String,
    /// The start and end time of the request.
    pub in_flight: RangeInclusive<SystemTime>,
    /// The error message.
    pub message: String,
    /// Whether its connection was refused or broke.
    pub lost_connection: bool,
}

impl Writer {
    /// Starts sequential writes to `namespace`, with `pause` between them.
    #[must_use]
    pub fn start(client: Client, namespace: &str, pause: Duration) -> Self {
        Self::with(Credentials::Fixed(client), namespace, pause)
    }

    /// Like [`Self::start`], but reloads the kubeconfig when it changes.
    #[must_use]
    pub fn following(kubeconfig: &Path, namespace: &str, pause: Duration) -> Self {
        Self::with(Credentials::Following(kubeconfig.to_owned()), namespace, pause)
    }

    /// Like [`Self::start`], but opens a new connection after each `every` writes.
    #[must_use]
    pub fn reconnecting(kubeconfig: &Path, every: u64, namespace: &str, pause: Duration) -> Self {
        Self::with(Credentials::Reconnecting(kubeconfig.to_owned(), every), namespace, pause)
    }

    fn with(credentials: Credentials, namespace: &str, pause: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, own, own_namespace) = (Arc::clone(&stop), credentials.clone(), namespace.to_owned());
        let task = tokio::spawn(async move {
            let mut stamp = own.stamp();
            let mut maps: Api<ConfigMap> = Api::namespaced(own.client().await, &own_namespace);
            let mut report = Report::default();
            let mut last_success = Instant::now();
            let mut number = 0_u64;

            while !stopped.load(Ordering::Relaxed) {
                number += 1;
                let now = own.stamp();
                if now != stamp || own.reconnects_after(number) {
                    stamp = now;
                    maps = Api::namespaced(own.client().await, &own_namespace);
                }

                let name = format!("write-{number}");
                let map = ConfigMap {
                    metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
                    data: Some(content(&name)),
                    ..ConfigMap::default()
                };

                let started = SystemTime::now();
                match tokio::time::timeout(Duration::from_secs(10), maps.create(&PostParams::default(), &map))
                    .await
                {
                    Ok(Ok(_)) => {
                        report.acknowledged.push(name);
                        report.longest_gap = report.longest_gap.max(last_success.elapsed());
                        last_success = Instant::now();
                    }
                    Ok(Err(error)) => report.fail(name, started, Some(&error)),
                    Err(_elapsed) => report.fail(name, started, None),
                }

                tokio::time::sleep(pause).await;
            }

            // Count an outage that lasted until the end.
            report.longest_gap = report.longest_gap.max(last_success.elapsed());
            report
        });

        Self { stop, task, credentials, namespace: namespace.to_owned() }
    }

    /// Stops writing and reads everything back. Panics if an acknowledged write is missing or
    /// changed.
    pub async fn stop_and_check(self) -> Report {
        self.stop.store(true, Ordering::Relaxed);
        let mut report = self.task.await.expect("the writer task finishes");
        let maps: Api<ConfigMap> = Api::namespaced(self.credentials.client().await, &self.namespace);
        let found = maps.list(&ListParams::default()).await.expect("the writes can be listed");
        let found = found.items.into_iter().filter_map(|map| Some((map.metadata.name?, map.data?)));
        let found: BTreeMap<String, BTreeMap<String, String>> = found.collect();
        let is_there = |name: &String| found.get(name) == Some(&content(name));
        let lost: Vec<&String> = report.acknowledged.iter().filter(|name| !is_there(name)).collect();
        assert!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");
        assert!(!report.acknowledged.is_empty(), "nothing was written: {report:?}");
        report.applied_despite_error =
            report.failures.iter().filter(|failure| found.contains_key(&failure.name)).count();
        report
    }
}

impl Report {
    /// The number of failed writes whose connection was refused or broke.
    #[must_use]
    pub fn failed_connections(&self) -> usize {
        self.failures.iter().filter(|failure| failure.lost_connection).count()
    }

    /// Records a write that has failed with `error`, or has got no answer.
    fn fail(&mut self, name: String, started: SystemTime, error: Option<&kube::Error>) {
        let message = error.map_or("no answer within 10 s".to_owned(), |it| base_telemetry::error_chain(it));
        let kind = match error {
            Some(kube::Error::Api(status)) => format!("{} {}", status.code, status.reason),
            _ => message.clone(),
        };
        let lost_connection = matches!(error, Some(kube::Error::HyperError(_) | kube::Error::Service(_)));

        let in_flight = started..=SystemTime::now();
        self.failures.push(FailedWrite { name, in_flight, message, lost_connection });
        *self.failed.entry(kind).or_default() += 1;
    }
}

/// The data of the ConfigMap with this name. It is unique to the name.
fn content(name: &str) -> BTreeMap<String, String> {
    [("written".to_owned(), format!("as {name}"))].into()
}
