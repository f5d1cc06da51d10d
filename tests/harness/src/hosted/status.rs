//! Runs `pilothouse status` for a release.

use std::path::Path;

use base_names::Component;

use crate::hosted::release::Release;
use crate::local::run_command;
use crate::{Status, binary};

impl Status {
    /// Gets the status of a release as JSON.
    pub async fn of(release: &Release<'_>, kubeconfig: &Path) -> Self {
        Self::run(release.name(), release.namespace(), kubeconfig, &["--output=json"]).await
    }

    /// Runs the command with extra arguments.
    pub async fn run(release: &str, namespace: &str, kubeconfig: &Path, more: &[&str]) -> Self {
        let kubeconfig = kubeconfig.display().to_string();
        let line =
            ["status", "--release", release, "--namespace", namespace, "--kubeconfig", kubeconfig.as_str()];
        Self::parse(run_command(binary("pilothouse"), &[&line[..], more].concat()).await)
    }

    /// Checks that the etcd member list consists of exactly the first `members` Pods.
    pub fn etcd_lists(&self, release: &Release<'_>, members: usize) -> Result<(), String> {
        let set = release.objects().component(Component::Etcd);
        let wanted: Vec<String> = (0..members).map(|ordinal| format!("{set}-{ordinal}")).collect();
        let reported = &self.etcd_leader().map_err(|rows| format!("{rows:?}"))?.details;
        if reported.get("members") == Some(&wanted.join(", ")) {
            Ok(())
        } else {
            Err(format!("{reported:?}"))
        }
    }

    /// Returns the message of a member that has no quorum and asks for `members` replicas, if any.
    #[must_use]
    pub fn scale_up_remedy(&self, members: usize) -> Option<String> {
        self.not_ready().into_iter().find(|reported| reported.contains(&format!("etcd.replicas={members},")))
    }
}
