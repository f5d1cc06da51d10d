//! A Helm release that a tenant installs, upgrades and uninstalls.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_names::ReleaseObjects;
use base_process::{ChildExit, Spawn, capture};
use k8s_openapi::api::core::v1::Pod;
use tokio::time::Instant;

use crate::change::set_flags;
use crate::hosted::helm::{Helm, HelmOutput, chart};
use crate::hosted::pods::{PodView, pod_views};
use crate::hosted::tenant::Tenant;
use crate::{Build, Values, eventually};

/// Helm itself takes seconds. Waits with `--wait` have their own, shorter `--timeout`.
const HELM_TIMEOUT: Duration = Duration::from_secs(300);

/// A Helm release, which may not be installed yet.
pub struct Release<'a> {
    tenant: &'a Tenant,
    helm: &'a Helm,
    name: String,
    build: Build,
    chart: PathBuf,
    values: Vec<String>,
}

impl<'a> Release<'a> {
    /// Describes a release. `values` are extra Helm arguments, such as `--set` and `--values`.
    #[must_use]
    pub fn new(tenant: &'a Tenant, helm: &'a Helm, name: &str, values: &[&str]) -> Self {
        let values = values.iter().map(|value| (*value).to_owned()).collect();
        Self { tenant, helm, name: name.to_owned(), build: Build::This, chart: chart(), values }
    }

    /// Uses another chart instead of `hosted-control-plane`.
    #[must_use]
    pub fn from_chart(mut self, chart: impl Into<PathBuf>) -> Self {
        self.chart = chart.into();
        self
    }

    /// Uses the chart and the `pilothouse` binary of `build`. The nodes must have its images.
    #[must_use]
    pub fn with_build(self, build: &Build) -> Self {
        Self { build: build.clone(), chart: build.chart(), ..self }
    }

    /// Returns the `pilothouse` binary of the release's build.
    pub(crate) fn command_line_tool(&self) -> PathBuf {
        self.build.binary("pilothouse")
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

    /// Returns the user who manages the release.
    #[must_use]
    pub fn tenant(&self) -> &'a Tenant {
        self.tenant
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
        line.extend(values.iter().map(|value| (*value).to_owned()));
        self.render_and_apply(line).await;
    }

    /// Like [`Self::sync`], with the values of the latest Helm revision instead of the original ones.
    pub(crate) async fn sync_current(&self, values: &Values) {
        let current = self.current_values().await;
        self.render_and_apply(self.line_with("template", current.path(), values)).await;
    }

    /// Follows the guide for going back in time: removes the release with its state, and installs it
    /// with its current values plus `values`.
    pub(crate) async fn reinstall(&self, values: &Values) {
        let current = self.current_values().await;
        self.uninstall().await;
        let selector = format!("--selector=app.kubernetes.io/instance={}", self.name);
        self.tenant.kubectl(&["delete", "pvc,secret,configmap", &selector]).await.unwrap();
        self.helm.succeeds(&self.line_with("install", current.path(), values), HELM_TIMEOUT).await;
    }

    /// Runs `helm upgrade` with the current values plus `values`. The error is Helm's.
    pub(crate) async fn try_change(&self, values: &Values) -> Result<(), String> {
        let current = self.current_values().await;
        self.helm.run(&self.line_with("upgrade", current.path(), values), HELM_TIMEOUT).await.into_result()
    }

    /// Asserts that the chart rejects the original values plus `values`. Returns the setting with the
    /// consent that it offers, for `--set`.
    pub async fn consent_to(&self, values: &[&str]) -> String {
        let rejection = self.upgrade_rejected(values).await;
        let entries = crate::remedy::offered_consent(&rejection);
        assert!(!entries.is_empty(), "{rejection}");
        format!("acceptedChanges={{{}}}", entries.join(","))
    }

    /// Like [`Self::change`], for values that need consent. Asserts that the chart asks for it.
    pub async fn change_with_consent(&self, values: &[&str]) {
        let current = self.current_values().await;
        let mut line = self.line_with("upgrade", current.path(), &Values::new());
        line.extend(values.iter().map(|value| (*value).to_owned()));
        let rejection = self.helm.run(&line, HELM_TIMEOUT).await.errors;
        let entries = crate::remedy::offered_consent(&rejection);
        assert!(!entries.is_empty(), "{rejection}");
        self.change(&[values, &[&format!("--set=acceptedChanges={{{}}}", entries.join(","))]].concat()).await;
    }

    /// Runs `helm rollback` to the previous revision. The error is Helm's.
    pub(crate) async fn try_roll_back(&self) -> Result<(), String> {
        let line = ["rollback", &self.name, "--namespace", self.namespace()];
        self.helm.run(&line, HELM_TIMEOUT).await.into_result()
    }

    /// Returns a values file with the values of the latest Helm revision.
    async fn current_values(&self) -> tempfile::NamedTempFile {
        let line = ["get", "values", &self.name, "--namespace", self.namespace(), "--output=json"];
        let values = self.helm.succeeds(&line, HELM_TIMEOUT).await.output;
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().write_all(values.as_bytes()).unwrap();
        file
    }

    fn line_with(&self, verb: &str, file: &Path, values: &Values) -> Vec<String> {
        let (chart, file) = (self.chart.display().to_string(), file.display().to_string());
        let line = [verb, &self.name, &chart, "--namespace", self.namespace(), "--values", &file];
        line.into_iter().map(str::to_owned).chain(set_flags(values)).collect()
    }

    async fn render_and_apply(&self, mut line: Vec<String>) {
        line.push("--no-hooks".to_owned());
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
        let spawn = Spawn::new(self.command_line_tool()).arguments(line).allow_any_thread();
        let ran = Box::pin(capture(&spawn, HELM_TIMEOUT)).await.unwrap();
        if ran.exit == ChildExit::Exited(0) {
            return Ok(());
        }
        Err(String::from_utf8_lossy_owned([ran.stdout, ran.stderr].concat()))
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

    /// Runs `helm rollback` to `revision`. The install is revision 1.
    pub async fn roll_back_to(&self, revision: u32) -> HelmOutput {
        let line = ["rollback", &self.name, &revision.to_string(), "--namespace", self.tenant.namespace()];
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

    /// Asserts that all Pods have stopped. The kubelet deletes a stopped Pod's object a moment later.
    pub async fn assert_stopped(&self) {
        let pods = self.pods().await;
        assert!(pods.iter().all(|pod| pod.terminating && pod.finished), "{pods:#?}");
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
