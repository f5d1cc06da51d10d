//! A local or hosted control plane behind one interface.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base_fs::shell_quote;
use base_names::Component;
use time::OffsetDateTime;
use verdict::{ControlPlaneStatus, component_of_pod};

use crate::access::{AdminKubeconfig, Administrator};
use crate::backup::{Request, Response, ask_hosted, ask_local};
use crate::diagnose::{Archive, collect_hosted, collect_local};
use crate::local::{ClusterName, Plan, StatePaths, authority_client, control_plane_status, read_manifest};
use crate::status::{Access, Connection, HostedControlPlane};

/// The timeout of each request to a local API server.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The control plane on which a command works.
#[derive(Debug, Clone)]
pub(crate) enum Target {
    /// A control plane of `pilothouse up`.
    Local(StatePaths, ClusterName),
    /// A release in a management cluster.
    Hosted(Access),
}

/// Reads the status of a control plane repeatedly, through one client.
pub(crate) enum Observer<'a> {
    /// Asks the supervisors directly.
    Local(&'a StatePaths, &'a ClusterName),
    /// Asks through the management cluster.
    Hosted(Box<HostedControlPlane>),
}

impl Observer<'_> {
    pub(crate) async fn status(&mut self) -> Result<ControlPlaneStatus> {
        match self {
            Self::Hosted(hosted) => hosted.status().await,
            Self::Local(paths, name) => Ok(control_plane_status(&Plan::load(paths, name)?, paths).await?),
        }
    }

    /// The time between rounds. Each round costs a management cluster one connection per Pod.
    pub(crate) fn interval(&self) -> Duration {
        Duration::from_secs(if matches!(self, Self::Hosted(_)) { 2 } else { 1 })
    }
}

impl Target {
    /// The name of the control plane or release.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Local(_, name) => name.as_str(),
            Self::Hosted(access) => access.release.as_str(),
        }
    }

    /// Formats `pilothouse ACTION` for a message, with the flags that select this control plane.
    pub(crate) fn command(&self, action: &str) -> String {
        match self {
            Self::Local(paths, _) => paths.command(action),
            Self::Hosted(access) => format!(
                "pilothouse {action} --release {}{}{}",
                access.release,
                flag("--namespace", access.namespace.as_ref().map(ToString::to_string)),
                access.cluster_flags(),
            ),
        }
    }

    /// Returns a target whose [`Self::command`] still selects this control plane after the user has switched
    /// to another context or directory.
    pub(crate) async fn pinned(self) -> Result<Self> {
        Ok(match self {
            Self::Hosted(access) => Self::Hosted(Box::pin(access.pinned()).await?),
            local @ Self::Local(..) => local,
        })
    }

    /// Prepares to read the status. Sends no request.
    pub(crate) async fn observer(&self) -> Result<Observer<'_>> {
        Ok(match self {
            Self::Local(paths, name) => Observer::Local(paths, name),
            Self::Hosted(access) => Observer::Hosted(Box::new(HostedControlPlane::open(access).await?)),
        })
    }

    /// Reads the stored admin kubeconfig. The origin of a local one is its path.
    pub(crate) async fn kubeconfig(&self) -> Result<AdminKubeconfig> {
        match self {
            Self::Hosted(access) => AdminKubeconfig::of_release(access).await,
            Self::Local(paths, name) => {
                // A missing or foreign control plane gets its own error, instead of "cannot read".
                read_manifest(paths, name)?;
                let path = paths.kubeconfig().display().to_string();
                let text = std::fs::read_to_string(paths.kubeconfig()).with_context(|| {
                    format!("cannot read {path}; `{}` writes it during the first start", paths.command("up"))
                })?;
                Ok(AdminKubeconfig { origin: path, text })
            }
        }
    }

    /// Issues an emergency kubeconfig, and returns it with the time at which it expires.
    pub(crate) async fn emergency_kubeconfig(&self) -> Result<(String, OffsetDateTime)> {
        Ok(match self {
            Self::Hosted(access) => AdminKubeconfig::emergency_of_release(access).await?,
            Self::Local(paths, name) => {
                let authority = authority_client(&Plan::load(paths, name)?, paths);
                self.kubeconfig().await?.emergency(&authority).await?
            }
        })
    }

    /// Connects to the control plane's API with the admin kubeconfig.
    pub(crate) async fn administrator(&self) -> Result<Administrator> {
        Ok(match self {
            Self::Hosted(access) => Administrator::of_release(access).await?,
            Self::Local(..) => Administrator::direct(&self.kubeconfig().await?, LOCAL_TIMEOUT)?,
        })
    }

    /// Returns whether the control plane runs a cloud controller manager, ready or not.
    pub(crate) async fn has_cloud_controller_manager(&self) -> Result<bool> {
        Ok(match self {
            Self::Local(paths, name) => {
                read_manifest(paths, name)?.settings.config().cloud_controller_manager.enabled
            }
            Self::Hosted(access) => {
                let pods = Box::pin(HostedControlPlane::open(access).await?.pods()).await?;
                let remaining = pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none());
                remaining.filter_map(component_of_pod).any(|it| it == Component::CloudControllerManager)
            }
        })
    }

    /// Collects the archive of `pilothouse diagnose`.
    pub(crate) async fn diagnose(&self) -> Result<Archive> {
        match self {
            Self::Hosted(access) => collect_hosted(access).await,
            Self::Local(paths, name) => collect_local(paths, name).await,
        }
    }

    /// Sends a request to the running etcd-backup.
    pub(crate) async fn ask_backup(&self, request: Request) -> Result<Response> {
        match self {
            Self::Hosted(access) => ask_hosted(access, request).await,
            Self::Local(paths, name) => {
                let manifest = read_manifest(paths, name)?;
                ensure!(
                    manifest.settings.config().backup.url.is_some(),
                    "this control plane has no backup; set the value backup.url, or read a store with \
                     --store-url"
                );
                Ok(ask_local(&paths.runtime(&Component::EtcdBackup.instance(0)), request).await?)
            }
        }
    }
}

/// Formats an optional flag for a shell, with a leading space.
fn flag(name: &str, value: Option<impl AsRef<Path>>) -> String {
    value.map_or_else(String::new, |value| format!(" {name} {}", shell_quote(value.as_ref())))
}

/// Returns `kubectl` with the kubeconfig, context and namespace of `connection`, so that a suggested
/// command works in any shell.
pub(crate) fn management_kubectl(connection: &Connection) -> String {
    let files = match connection.source.files.as_str() {
        // The connection uses a Pod's service account.
        "" => String::new(),
        files => format!("KUBECONFIG={} ", shell_quote(files.as_ref())),
    };
    let context = flag("--context", connection.source.context.as_ref());
    format!("{files}kubectl{context}{}", flag("--namespace", Some(&connection.namespace)))
}
