//! Runs a command in the etcd-backup Pod of a release, like `kubectl exec`.

use anyhow::{Result, bail};
use base_names::{Component, ReleaseObjects, labels};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{AttachParams, AttachedProcess, ListParams};
use kube::{Api, ResourceExt as _};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::backup::{Request, Response};
use crate::status::{Access, describe_kube_error};

/// Sends `request` to the etcd-backup of a release. Needs `list pods` and `create pods/exec`.
pub(crate) async fn ask_hosted(access: &Access, request: Request) -> Result<Response> {
    let management = access.connect().await?;
    let pods: Api<Pod> = Api::namespaced(management.client, &management.namespace);
    let component = Component::EtcdBackup;
    let selector = labels::selector(&ReleaseObjects::of(access.release.as_str()), &[component]);
    let action = format!("list pods in namespace {}", management.namespace);
    let listed = within(access, &action, pods.list(&ListParams::default().labels(&selector))).await?;

    // During a rollout, the newest Pod has the current settings.
    let pod = listed.items.iter().filter(|pod| is_running(pod)).max_by_key(|pod| pod.creation_timestamp());
    let Some(pod) = pod else {
        bail!(
            "release {} has no running etcd-backup; resume it if it is paused, set the value \
             backup.url (not possible with etcd.external), or read a store with --store-url",
            access.release
        );
    };
    let name = pod.name_any();

    let action = format!("run a command in Pod {name}");
    let attach = AttachParams::default().container(component.name());
    let mut process = within(access, &action, pods.exec(&name, command_for(request), &attach)).await?;

    let Some(response) = read_response(&mut process).await else {
        bail!("cannot {action}: the connection was closed");
    };
    Ok(response)
}

/// The command line that sends `request` from inside the etcd-backup container.
fn command_for(request: Request) -> Vec<String> {
    let arguments: &[&str] = match request {
        Request::List { json: false } => &["list"],
        Request::List { json: true } => &["list", "--output=json"],
        Request::Verify => &["verify"],
        Request::Create => &["create"],
        Request::Flush => &["flush"],
    };

    let mut command = vec![format!("/{}", Component::EtcdBackup.supervisor())];
    command.extend(arguments.iter().copied().map(str::to_owned));
    command
}

/// Waits for the output and the exit status of `process`. Returns `None` if the connection breaks.
async fn read_response(process: &mut AttachedProcess) -> Option<Response> {
    // The exit status arrives on its own channel, and is missing if the connection breaks.
    let pending_status = process.take_status();
    let (stdout, stderr) = tokio::join!(read_all(process.stdout()), read_all(process.stderr()));
    let status = pending_status?.await?;

    // If the command has printed nothing, the message of its exit status is the only explanation.
    let mut text = stdout + &stderr;
    if text.is_empty() {
        text = status.message.unwrap_or_default() + "\n";
    }
    Some(Response { success: status.status.as_deref() == Some("Success"), text })
}

/// Returns whether a Pod is running and is not being deleted.
pub(crate) fn is_running(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    pod.metadata.deletion_timestamp.is_none() && phase == Some("Running")
}

/// Returns the text up to the end of `stream`, or up to a read error. The caller detects a broken
/// connection by the missing exit status.
async fn read_all(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut stream) = stream {
        let _ = stream.read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy_owned(bytes)
}

/// Awaits a request to the management cluster. `action` completes the phrase "cannot".
pub(crate) async fn within<T>(
    access: &Access,
    action: &str,
    response: impl Future<Output = kube::Result<T>>,
) -> Result<T> {
    let cause = match tokio::time::timeout(access.timeout, response).await {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => describe_kube_error(&error),
        Err(_elapsed) => format!("no response within {:?}", access.timeout),
    };
    bail!("cannot {action}: {cause}")
}
