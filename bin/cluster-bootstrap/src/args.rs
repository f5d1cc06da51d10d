//! The one-shot subcommands of cluster-bootstrap.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use base_names::Component;
use base_telemetry::{LogFormat, Logging};
use clap::Subcommand;
use etcd_storage::{Request, Storage};
use net::health::HealthClient;
use net::management_api::ManagementAccess;
use supervisor_runtime::config::Period;
use supervisor_runtime::{ExtraCommand, FatalError};
use verdict::Change;

const CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Wait until a release in this Pod's namespace is healthy, and print its status, for `helm test`
    CheckRelease {
        /// Name of the release
        release: String,
        /// Time after which the command exits with 1
        #[arg(long, value_name = "DURATION", default_value = "2m")]
        timeout: Period,
        /// Wait only until the last change is complete, like `pilothouse wait --ignore-rotations`
        #[arg(long)]
        until_complete: bool,
        /// First wait until the workloads of --components have this label `pilothouse.io/revision`
        #[arg(long, value_name = "HASH", requires_all = ["until_complete", "components"])]
        revision: Option<String>,
        /// Components that have a workload in that revision
        #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = component, requires = "revision")]
        components: Vec<Component>,
        /// Directory with the Pod's token, ca.crt and namespace
        #[arg(long, value_name = "DIR", default_value = CREDENTIALS)]
        credentials: PathBuf,
    },
    /// Give etcd's StatefulSet in this Pod's namespace another claim template, and keep its Pods running
    ReplaceClaimTemplate {
        /// Name of the StatefulSet
        stateful_set: String,
        /// Size of each volume, such as 10Gi
        #[arg(long, value_name = "SIZE")]
        size: String,
        /// Storage class [default: the management cluster's default class]
        #[arg(long, value_name = "NAME")]
        class: Option<String>,
        /// Entry of acceptedChanges that allows new volumes
        #[arg(long, value_name = "ENTRY")]
        consent_entry: String,
        /// The values have that entry
        #[arg(long)]
        has_consent: bool,
        /// ConfigMap with the whole new StatefulSet [default: change only the claim template]
        #[arg(long, value_name = "NAME")]
        manifest: Option<String>,
        /// Directory with the Pod's token, ca.crt and namespace
        #[arg(long, value_name = "DIR", default_value = CREDENTIALS)]
        credentials: PathBuf,
    },
}

fn component(name: &str) -> Result<Component, &'static str> {
    Component::from_name(name).ok_or("expected a component, such as etcd or kube-apiserver")
}

impl ExtraCommand for Command {
    async fn execute(self) -> Result<u8, FatalError> {
        match self {
            Self::CheckRelease { release, timeout, until_complete, revision, components, credentials } => {
                let api = ManagementAccess { url: None, credentials }.connect()?;
                let health = HealthClient::new(REQUEST_TIMEOUT)?;
                let result = if until_complete {
                    let change = revision.map_or_default(|revision| Change { revision, components });
                    verdict::wait_for_change(&api, &health, &release, &change, timeout.0).await
                } else {
                    verdict::check_release(&api, &health, &release, timeout.0).await
                };

                std::io::stdout().write_all(result.output.as_bytes())?;
                Ok(u8::from(!result.passed))
            }
            Self::ReplaceClaimTemplate {
                stateful_set,
                size,
                class,
                consent_entry,
                has_consent,
                manifest,
                credentials,
            } => {
                Logging { format: LogFormat::Text, level: "info".to_owned() }.install()?;
                let api = ManagementAccess { url: None, credentials }.connect()?;
                let request = Request {
                    stateful_set,
                    storage: Storage { size, class },
                    consent_entry,
                    has_consent,
                    manifest,
                };
                Box::pin(etcd_storage::replace_template(&api, &request)).await?;
                Ok(0)
            }
        }
    }
}
