//! Reaches, fences and stops the instances of a control plane, on one machine or in Pods.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use backup::service::control::Purpose;
use backup::service::in_place::{self as service, NotStored};
use base_names::Component;
use base_names::objects::SETTINGS_RECORD_KEY;
use base_process::Signal;
use futures_util::FutureExt as _;
use futures_util::future::{Fuse, LocalBoxFuture, try_join_all};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::AttachedProcess;
use serde::Serialize;
use serde::de::DeserializeOwned;
use supervisor_runtime::channel::{self, Channel, ChannelError};
use supervisor_runtime::config::{Config, ContainerArguments, ValueArguments};
use supervisor_runtime::records::{Record as _, RecordedSettings};
use supervisor_runtime::{Fence, StoredState, fence_file};
use tokio::time::{Instant, sleep};

use crate::backup::{IMMEDIATELY, Release, is_running};
use crate::commands::Target;
use crate::local::{PidFile, Plan, StatePaths};

/// Covers a member's switch, and the time that etcd-backup waits for its store.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
/// One request can read the whole backup, or load it into etcd.
const DATA_TIMEOUT: Duration = Duration::from_hours(1);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RECORD_BYTES: u64 = 256 * 1024;

/// A connection to one instance. No other restore can use the instance while it is open.
pub(super) struct Connection {
    pub(super) instance: String,
    channel: Channel,
    /// The process in the Pod that carries the channel. `None` on one machine.
    process: Option<AttachedProcess>,
    /// Completes when `process` ends, and never without one. The channel cannot tell, because kube
    /// does not close the pipes of a process whose connection has broken.
    ended: Fuse<LocalBoxFuture<'static, ()>>,
}

impl Connection {
    /// Sends a request that takes little time.
    pub(super) async fn call<T: DeserializeOwned>(&mut self, request: impl Serialize) -> Result<T> {
        self.channel.timeout = RESPONSE_TIMEOUT;
        Ok(self.exchange(request, &[]).await?.0)
    }

    /// Sends a request whose time depends on the size of the data. Returns the response and its
    /// data.
    pub(super) async fn transfer<T: DeserializeOwned>(
        &mut self,
        request: impl Serialize,
        data: &[u8],
    ) -> Result<(T, Vec<u8>)> {
        self.channel.timeout = DATA_TIMEOUT;
        self.exchange(request, data).await
    }

    /// Asks etcd-backup to store etcd's current revision. The outer error is a failure of the
    /// connection. The inner error is etcd-backup's answer, and leaves the connection usable.
    pub(super) async fn flush(&mut self, max_wait: Duration) -> Result<Result<StoredState, NotStored>> {
        self.channel.timeout = max_wait + RESPONSE_TIMEOUT;
        Ok(self.exchange(service::Request::Flush { max_wait }, &[]).await?.0)
    }

    async fn exchange<T: DeserializeOwned>(
        &mut self,
        request: impl Serialize,
        data: &[u8],
    ) -> Result<(T, Vec<u8>)> {
        self.run(async |channel| {
            channel.send(request, data).await?;
            channel.receive().await
        })
        .await
    }

    /// Runs `work` on the channel, and fails if the process in the Pod ends first.
    async fn run<T>(&mut self, work: impl AsyncFnOnce(&mut Channel) -> Result<T, ChannelError>) -> Result<T> {
        let result = tokio::select! {
            // Prefer a message that has already arrived, because it may explain why the process
            // ended.
            biased;
            result = work(&mut self.channel) => result,
            () = &mut self.ended => return Err(cannot_connect(&self.instance)),
        };
        result.map_err(|error| self.error(error))
    }

    /// Converts an error of the channel into one that names the instance.
    pub(super) fn error(&self, error: ChannelError) -> anyhow::Error {
        match error {
            ChannelError::Closed(_) => cannot_connect(&self.instance),
            source => anyhow!(source).context(self.instance.clone()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(process) = &self.process {
            process.abort();
        }
    }
}

fn cannot_connect(instance: &str) -> anyhow::Error {
    anyhow!(
        "cannot connect to {instance}, or the connection was closed; check `pilothouse status`, \
         and try again"
    )
}

/// Returns whether an instance has rejected the connection because it serves another restore.
pub(super) fn is_busy(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ChannelError::Busy))
}

/// The instances of one control plane.
pub(super) enum Instances<'a> {
    Local(&'a StatePaths, Plan),
    Hosted(Box<Release<'a>>),
}

impl<'a> Instances<'a> {
    pub(super) async fn open(target: &'a Target) -> Result<Self> {
        Ok(match target {
            Target::Local(paths, name) => Self::Local(paths, Plan::load(paths, name)?),
            Target::Hosted(access) => Self::Hosted(Box::new(Release::open(access).await?)),
        })
    }

    /// Returns the names of the running instances of a component, in order.
    pub(super) async fn running(&self, component: Component) -> Result<Vec<String>> {
        Ok(match self {
            Self::Local(paths, plan) => {
                let own = plan.instances.iter().filter(|instance| instance.component == component);
                own.map(|instance| instance.name.clone())
                    .filter(|name| PidFile::read_running(paths, name).is_some())
                    .collect()
            }
            Self::Hosted(release) => {
                let pods = release.pods(&[component]).await?;
                pods.iter().filter(|pod| is_running(pod)).map(Pod::name_any).collect()
            }
        })
    }

    /// Connects to an instance, and returns its first message too.
    pub(super) async fn connect<T: DeserializeOwned>(
        &self,
        component: Component,
        instance: &str,
    ) -> Result<(Connection, T)> {
        let unreachable = || cannot_connect(instance);
        let (channel, mut process) = match self {
            Self::Local(paths, _) => {
                let stream = channel::connect(&paths.runtime(instance)).await;
                (Channel::new(stream.map_err(|_| unreachable())?, RESPONSE_TIMEOUT), None)
            }
            Self::Hosted(release) => {
                let mut process = release.connect(component, instance).await?;
                let (stdout, stdin) = process.stdout().zip(process.stdin()).ok_or_else(unreachable)?;
                (Channel::new(tokio::io::join(stdout, stdin), RESPONSE_TIMEOUT), Some(process))
            }
        };

        let ended = match process.as_mut().and_then(AttachedProcess::take_status) {
            Some(status) => status.map(drop).boxed_local().fuse(),
            None => Fuse::terminated(),
        };
        let mut connection = Connection { instance: instance.to_owned(), channel, process, ended };

        // etcd-backup also serves other commands, so the client first states its purpose.
        if component == Component::EtcdBackup {
            connection.run(async |channel| channel.send(Purpose::Restore, &[]).await).await?;
        }
        let (message, _) = connection.run(async |channel| channel.receive().await).await?;
        Ok((connection, message))
    }

    /// Returns the fence that keeps API servers from starting.
    pub(super) async fn fence(&self) -> Result<Option<Fence>> {
        match self {
            Self::Local(paths, _) => {
                Ok(read_optional(&fence_file(&paths.version_record()))?.as_deref().map(Fence::parse))
            }
            Self::Hosted(release) => release.fence(&release.objects.version_record()).await,
        }
    }

    /// Writes the fence. `None` removes it.
    pub(super) async fn set_fence(&self, value: Option<&Fence>) -> Result<()> {
        match (self, value) {
            (Self::Local(paths, _), Some(value)) => {
                base_fs::write_private(&fence_file(&paths.version_record()), value.to_json().as_bytes())?;
            }
            (Self::Local(paths, _), None) => base_fs::remove_file(&fence_file(&paths.version_record()))?,
            (Self::Hosted(release), _) => release.set_fence(&release.objects.version_record(), value).await?,
        }
        Ok(())
    }

    /// Fails if [`Self::replace`] would fail for a reason that is known in advance.
    pub(super) async fn check_replaceable(&self, components: &[Component]) -> Result<()> {
        match self {
            Self::Local(..) => Ok(()),
            Self::Hosted(release) => release.check_stoppable(components).await,
        }
    }

    /// Kills the instances of these components, and waits until they have exited. Kubernetes or
    /// `pilothouse up` starts new ones.
    pub(super) async fn replace(&self, components: &[Component]) -> Result<()> {
        self.stop(components, IMMEDIATELY, Signal::SIGKILL).await
    }

    /// Like [`Self::replace`], but the instances shut down gracefully.
    pub(super) async fn restart(&self, components: &[Component]) -> Result<()> {
        self.stop(components, None, Signal::SIGTERM).await
    }

    /// Stops Pods with `grace_period_seconds`, and local processes with `signal`.
    async fn stop(
        &self,
        components: &[Component],
        grace_period_seconds: Option<u32>,
        signal: Signal,
    ) -> Result<()> {
        let (paths, plan) = match self {
            Self::Local(paths, plan) => (paths, plan),
            Self::Hosted(release) => return release.stop(components, grace_period_seconds).await,
        };

        let instances = plan.instances.iter().filter(|instance| components.contains(&instance.component));
        try_join_all(instances.map(|instance| stop_local(paths, &instance.name, signal))).await.map(drop)
    }

    /// Reads the settings record. Fails if it is missing or damaged, because the API servers could
    /// not start again without it.
    pub(super) async fn settings_record(&self) -> Result<RecordedSettings> {
        let text = match self {
            Self::Local(paths, _) => read_optional(&paths.settings_record())?,
            Self::Hosted(release) => {
                let record = release.record(&release.objects.settings_record()).await?;
                record.data.unwrap_or_default().remove(SETTINGS_RECORD_KEY)
            }
        };

        let text = text.context(
            "the settings record is missing, so the API servers could not start again; to rebuild \
             it, run `pilothouse down` and `pilothouse up`, or delete the empty ConfigMap of a \
             release",
        )?;
        RecordedSettings::parse(text.as_bytes()).context("cannot read the settings record")
    }

    /// Returns the settings of cluster-bootstrap, which publishes them in the hosted cluster.
    /// Returns `None` if it has no Pod, or if this command cannot parse its values.
    pub(super) async fn bootstrap_config(&self) -> Result<Option<Config>> {
        let component = Component::ClusterBootstrap;
        let values = match self {
            Self::Local(paths, _) => {
                let values = vec![paths.values(&component.instance(0))];
                Some(ValueArguments { values, ..ValueArguments::default() }.document()?)
            }
            Self::Hosted(release) => {
                let pods = release.pods(&[component]).await?;
                let newest = pods.into_iter().max_by_key(Pod::creation_timestamp);
                let containers = newest.and_then(|pod| pod.spec).unwrap_or_default().containers;
                containers.iter().find_map(|container| {
                    let arguments = ContainerArguments::parse(container.args.as_ref()?)?;
                    Some(arguments.values)
                })
            }
        };

        // A newer release can have keys that this command does not know.
        Ok(values.and_then(|values| Config::new(&values).ok()))
    }
}

/// Signals the supervisor of an instance on this machine, if it runs, and waits until it has exited.
async fn stop_local(paths: &StatePaths, instance: &str, signal: Signal) -> Result<()> {
    let failed =
        || anyhow!("cannot stop {instance}; run the command as the user who started the control plane");

    // Without a pid file or a process, the supervisor has already exited.
    let Some(file) = PidFile::try_read(paths, instance)? else { return Ok(()) };
    let Some(process) = file.process.open().map_err(|_| failed())? else { return Ok(()) };

    // The kernel kills the child of a supervisor with it.
    process.signal(signal).map_err(|_| failed())?;
    process.exited().await.map_err(|_| failed())?;
    Ok(())
}

/// Repeats `attempt` until it succeeds, and returns its last error after `timeout`.
pub(super) async fn retry<T>(timeout: Duration, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

fn read_optional(path: &std::path::Path) -> Result<Option<String>> {
    match base_fs::read_limited(path, MAX_RECORD_BYTES) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy_owned(bytes))),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
