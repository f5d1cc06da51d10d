//! A Helm release that a tenant installs, upgrades and uninstalls.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_names::ReleaseObjects;
use base_process::{ChildExit, Spawn, capture};
use k8s_openapi::api::core::v1::Pod;
use tokio::time::Instant;

use crate::hosted::helm::{Helm, HelmOutput, chart};
use crate::hosted::pods::{PodView, pod_views};
use crate::hosted::tenant::Tenant;
use crate::{binary, eventually};

/// Helm itself takes seconds. Waits with `--wait` have their own, shorter `--timeout`.
const HELM_TIMEOUT: Duration = Duration::from_secs(300);

/// A Helm release, which may not be installed yet.
pub struct Release<'a> {
    tenant: &'a Tenant,
    helm: &'a Helm,
    name: String,
    chart: PathBuf,
    values: Vec<String>,
}

impl<'a> Release<'a> {
    /// Describes a release. `values` are extra Helm arguments, such as `--set` and `--values`.
    #[must_use]
    pub fn new(tenant: &'a Tenant, helm: &'a Helm, name: &str, values: &[&str]) -> Self {
        let values = values.iter().map(|value| (*value).to_owned()).collect();
        Self { tenant, helm, name: name.to_owned(), chart: chart(), values }
    }

    /// Uses another chart instead of `hosted-control-plane`.
    #[must_use]
    pub fn from_chart(mut self, chart: impl Into<PathBuf>) -> Self {
        self.chart = chart.into();
        self
    }

    /// Returns the `--values` argument for a file in the chart's directory.
    #[must_use]
    pub fn values_file(name: &str) -> String {
        format!("--values={}", chart().join(name).display())
    }

    /// Returns the release name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.tenant.namespace()
    }

    /// Returns the names of the release's objects.
    #[must_use]
    pub fn objects(&self) -> ReleaseObjects {
        ReleaseObjects::of(&self.name)
    }

    /// Runs `helm install`, without waiting for Pods.
    pub async fn install(&self) -> HelmOutput {
        self.helm.succeeds(&self.line("install"), HELM_TIMEOUT).await
    }

    /// Runs `helm install`, asserts that it fails, and returns its stderr.
    pub async fn install_rejected(&self) -> String {
        let result = self.helm.run(&self.line("install"), HELM_TIMEOUT).await;
        assert!(!result.succeeded, "{} was installed: {}", self.name, result.output);
        result.errors
    }

    /// Runs `helm upgrade` with the original values plus `values`.
    pub async fn upgrade(&self, chart: &Path, values: &[&str]) -> HelmOutput {
        let chart = chart.display().to_string();
        let mut line =
            vec!["upgrade", self.name.as_str(), chart.as_str(), "--namespace", self.tenant.namespace()];
        line.extend(self.values.iter().map(String::as_str));
        line.extend(values);
        self.helm.succeeds(&line, HELM_TIMEOUT).await
    }

    /// Like [`Self::try_upgrade`], but asserts that it fails. Returns its stderr.
    pub async fn upgrade_rejected(&self, values: &[&str]) -> String {
        let result = self.try_upgrade(values).await;
        assert!(!result.succeeded, "{} was upgraded: {}", self.name, result.output);
        result.errors
    }

    /// Runs `helm upgrade` with the original chart and values plus `values`. It may fail.
    pub async fn try_upgrade(&self, values: &[&str]) -> HelmOutput {
        let mut line = self.line("upgrade");
        line.extend(values.iter().map(|value| (*value).to_owned()));
        self.helm.run(&line, HELM_TIMEOUT).await
    }

    /// Applies the original values plus `values` without the chart's lookups, as Argo CD and
    /// `helm rollback` do.
    pub async fn sync(&self, values: &[&str]) {
        let mut line = self.line("template");
        line.extend(values.iter().chain(&["--no-hooks"]).map(|value| (*value).to_owned()));
        let file = tempfile::NamedTempFile::new().unwrap();
        let rendered = self.helm.succeeds(&line, HELM_TIMEOUT).await.output;
        file.as_file().write_all(rendered.as_bytes()).unwrap();
        let source = format!("--filename={}", file.path().display());
        self.tenant.kubectl(&["apply", "--server-side", "--field-manager=helm", &source]).await.unwrap();
    }

    /// Runs `pilothouse wait`. The error is its output.
    pub async fn wait(&self) -> Result<(), String> {
        let kubeconfig = format!("--kubeconfig={}", self.tenant.kubeconfig().display());
        let line =
            ["wait", "--release", &self.name, "--namespace", self.namespace(), "--timeout=4m", &kubeconfig];
        let spawn = Spawn::new(binary("pilothouse")).arguments(line).allow_any_thread();
        let ran = Box::pin(capture(&spawn, HELM_TIMEOUT)).await.unwrap();
        if ran.exit == ChildExit::Exited(0) {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned())
    }

    /// Runs `helm upgrade` with the current values plus `values`, as the upgrade guide describes.
    pub async fn change(&self, values: &[&str]) -> HelmOutput {
        let chart = chart().display().to_string();
        let mut line = vec!["upgrade", &self.name, &chart, "--namespace", self.tenant.namespace()];
        line.push("--reset-then-reuse-values");
        line.extend(values);
        self.helm.succeeds(&line, HELM_TIMEOUT).await
    }

    /// Runs `helm rollback` to the previous revision.
    pub async fn roll_back(&self) -> HelmOutput {
        let line = ["rollback", &self.name, "--namespace", self.tenant.namespace()];
        self.helm.succeeds(&line, HELM_TIMEOUT).await
    }

    /// Runs `helm test`.
    pub async fn test(&self) -> HelmOutput {
        let line = ["test", &self.name, "--namespace", self.tenant.namespace(), "--timeout=180s"];
        self.helm.run(&line, HELM_TIMEOUT).await
    }

    /// Runs `helm uninstall --wait`.
    pub async fn uninstall(&self) -> HelmOutput {
        let line =
            ["uninstall", &self.name, "--namespace", self.tenant.namespace(), "--wait", "--timeout=180s"];
        self.helm.succeeds(&line, HELM_TIMEOUT).await
    }

    /// Lists the release's Pods, except for the Pod of `helm test`.
    pub async fn pods(&self) -> Vec<PodView> {
        let pods = self.tenant.objects::<Pod>();
        let mut views = pod_views(&pods, &self.name).await;
        views.retain(|view| view.name != format!("{}-test", self.name));
        views
    }

    /// Waits until exactly `count` Pods exist and all are Ready. Returns how long that took.
    pub async fn until_ready(&self, count: usize, timeout: Duration) -> Duration {
        let started = Instant::now();
        eventually(&format!("{count} Pods of {} are Ready", self.name), timeout, async || {
            let pods = self.pods().await;
            let ready = pods.iter().filter(|pod| pod.ready && !pod.terminating).count();
            if ready == count && pods.len() == count { Ok(()) } else { Err(summary(&pods)) }
        })
        .await;
        started.elapsed()
    }

    fn line(&self, verb: &str) -> Vec<String> {
        let mut line = vec![
            verb.to_owned(),
            self.name.clone(),
            self.chart.display().to_string(),
            "--namespace".to_owned(),
            self.tenant.namespace().to_owned(),
        ];
        line.extend(self.values.iter().cloned());
        line
    }
}

/// Describes each Pod in one line.
fn summary(pods: &[PodView]) -> Vec<String> {
    let line = |pod: &PodView| {
        let state = if pod.ready { "ready" } else { "not ready" };
        format!("{} {state} restarts={} {}", pod.name, pod.restarts, pod.waiting.join(","))
    };
    pods.iter().map(line).collect()
}
