//! Runs `pilothouse status` against the management cluster, and parses its stable JSON fields.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_names::Component;
use base_process::{ChildExit, Spawn, capture};
use serde::Deserialize;

use crate::hosted::release::Release;
use crate::{Rotation, Verdict, binary, status_rows};

/// The command takes milliseconds, or its own 5 s timeout if Pods are on a dead node.
const TIMEOUT: Duration = Duration::from_secs(30);

/// One row of `pilothouse status -o json`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusRow {
    /// The name of the Pod, or of a workload that is missing a Pod.
    pub name: String,
    /// Its component.
    pub component: String,
    /// The state that the supervisor or Kubernetes reports.
    pub state: String,
    /// Whether the instance is ready.
    pub ready: bool,
    /// Why it is not ready.
    pub reason: String,
    /// Whether it is the leader.
    pub leader: Option<bool>,
    /// The node that it is bound to.
    pub node: Option<String>,
    /// The facts on which other processes act.
    #[serde(default)]
    pub signals: net::health::Signals,
    /// Component-specific details.
    #[serde(default)]
    pub details: BTreeMap<String, String>,
    /// etcd's data directory.
    pub data_directory: Option<PathBuf>,
    /// The last observation of the current wait.
    pub last_observation: Option<String>,
    /// The rotation status that a certificate authority reports.
    #[serde(default)]
    pub rotations: Vec<Rotation>,
}

/// The result of `pilothouse status`.
#[derive(Debug)]
pub struct Status {
    /// Its exit code.
    pub code: i32,
    /// The verdict, or an empty one if the output is not JSON.
    pub verdict: Verdict,
    /// The rows, if there are any.
    pub rows: Vec<StatusRow>,
    /// Its standard output.
    pub output: String,
    /// Its standard error.
    pub errors: String,
}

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
        let spawn = Spawn::new(binary("pilothouse")).arguments(line.iter().chain(more)).allow_any_thread();
        let captured = capture(&spawn, TIMEOUT).await.expect("`pilothouse status` exits before the timeout");
        let ChildExit::Exited(code) = captured.exit else { panic!("{captured:?}") };
        let output = String::from_utf8(captured.stdout).unwrap();
        Self {
            code,
            verdict: serde_json::from_str(&output).unwrap_or_default(),
            rows: status_rows(&output).unwrap_or_default(),
            output,
            errors: String::from_utf8(captured.stderr).unwrap(),
        }
    }

    /// Returns the row with this name.
    #[must_use]
    pub fn row(&self, name: &str) -> Option<&StatusRow> {
        self.rows.iter().find(|row| row.name == name)
    }

    /// Returns the etcd leader. Fails with all members unless there is exactly one leader.
    pub fn etcd_leader(&self) -> Result<&StatusRow, Vec<StatusRow>> {
        let members = || self.rows.iter().filter(|row| row.component == Component::Etcd.name());
        match members().filter(|row| row.leader == Some(true)).collect::<Vec<_>>()[..] {
            [leader] => Ok(leader),
            _ => Err(members().cloned().collect()),
        }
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

    /// Returns the rotation status of each key set, from the replica that is furthest behind.
    #[must_use]
    pub fn rotations(&self) -> BTreeMap<String, Rotation> {
        let mut furthest_behind: BTreeMap<String, Rotation> = BTreeMap::new();
        for reported in self.rows.iter().flat_map(|row| &row.rotations) {
            let known = furthest_behind.entry(reported.key_set.clone()).or_insert_with(|| reported.clone());
            if (reported.generation, !reported.in_progress) < (known.generation, !known.in_progress) {
                *known = reported.clone();
            }
        }
        furthest_behind
    }

    /// Describes each row that is not ready.
    #[must_use]
    pub fn not_ready(&self) -> Vec<String> {
        let rows = self.rows.iter().filter(|row| !row.ready);
        rows.map(|row| format!("{} {}: {}", row.name, row.state, row.reason)).collect()
    }
}
