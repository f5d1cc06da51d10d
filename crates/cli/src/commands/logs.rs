//! `pilothouse logs`.

use std::io::Write as _;
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base_names::labels;
use base_telemetry::{error_chain, print_stderr};
use futures_util::{AsyncBufReadExt as _, AsyncReadExt as _, StreamExt as _, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use kube::{Api, ResourceExt as _};

use crate::access::request;
use crate::commands::target::Target;
use crate::local::{LogRequest, Plan, output_is_open, print_logs, unknown_log_target};
use crate::status::HostedControlPlane;
use crate::terminal::stdout;

/// A longer line is split.
const MAX_LINE_BYTES: u64 = 1 << 20;

impl Target {
    /// Prints logs on stdout. With several instances, each line has a prefix.
    pub(crate) async fn logs(&self, wanted: &LogRequest) -> Result<()> {
        let access = match self {
            Self::Hosted(access) => access,
            Self::Local(paths, name) => {
                return print_logs(&Plan::load(paths, name)?, paths, wanted, &mut stdout()).await;
            }
        };

        let hosted = HostedControlPlane::open(access).await?;
        let pods = select(hosted.pods().await?, self.name(), &wanted.target)?;
        let api = hosted.objects::<Pod>();

        // A followed log ends only with its container, so all of them are read at the same time.
        let concurrency = if wanted.follow { pods.len() } else { 1 };
        let has_prefix = pods.len() > 1;
        let mut results = stream::iter(&pods)
            .map(|pod| Box::pin(print_log(&api, pod, wanted, has_prefix, access.timeout)))
            .buffer_unordered(concurrency);

        let mut missing = 0;
        while let Some(result) = results.next().await {
            match result {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => break,
                // A Pod on a lost node must not hide the other logs.
                Err(error) => {
                    print_stderr(&format!("pilothouse: {}", error_chain(&*error)));
                    missing += 1;
                }
            }
        }

        ensure!(missing == 0, "cannot read {missing} of the logs");
        Ok(())
    }
}

/// Prints the log of one Pod. Returns `Break` if stdout is closed.
async fn print_log(
    api: &Api<Pod>,
    pod: &Pod,
    wanted: &LogRequest,
    has_prefix: bool,
    timeout: Duration,
) -> Result<ControlFlow<()>> {
    let name = pod.name_any();
    let options = LogParams {
        container: container(pod),
        follow: wanted.follow,
        tail_lines: wanted.tail.and_then(|lines| lines.try_into().ok()),
        ..LogParams::default()
    };
    let action = format!("read the log of Pod {name}");
    let mut log = pin!(request(&action, timeout, api.log_stream(&name, &options)).await?);

    let prefix = if has_prefix { format!("[{name}] ") } else { String::new() };
    loop {
        let mut line = prefix.clone().into_bytes();
        let read = log.as_mut().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await;
        if read.with_context(|| format!("cannot read pods/{name}/log"))? == 0 {
            return Ok(ControlFlow::Continue(()));
        }

        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }
        if !output_is_open(stdout().write_all(&line))? {
            return Ok(ControlFlow::Break(()));
        }
    }
}

/// Selects the Pods of a component, or one Pod by its name with or without the release's prefix.
fn select(mut pods: Vec<Pod>, release: &str, target: &str) -> Result<Vec<Pod>> {
    let component = |pod: &Pod| pod.labels().get(labels::COMPONENT).cloned().unwrap_or_default();
    let mut known: Vec<String> = pods.iter().map(component).collect();
    known.sort();
    known.dedup();

    pods.retain(|pod| {
        component(pod) == target
            || pod.name_any() == target
            || pod.name_any() == format!("{release}-{target}")
    });
    if pods.is_empty() { Err(unknown_log_target(target, &known)) } else { Ok(pods) }
}

/// Returns the supervisor's container, or the init container that delays its start.
fn container(pod: &Pod) -> Option<String> {
    if let Some(status) = &pod.status
        && status.phase.as_deref() == Some("Pending")
        && let Some(init) = status.init_container_statuses.iter().flatten().find(|it| !it.ready)
    {
        return Some(init.name.clone());
    }
    Some(verdict::main_container(pod.spec.as_ref()?)?.name.clone())
}
