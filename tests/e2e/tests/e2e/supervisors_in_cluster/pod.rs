//! Runs a Pilothouse binary with the flags that it gets in a Pod. Directories stand in for volumes,
//! and a loopback address for the Pod IP. The process is killed on drop.

use std::path::PathBuf;
use std::time::Duration;

use base_process::{Child, ChildExit, Output, Signal, Spawn};
use serde_json::Value;
use test_harness::{binary, eventually};

use super::management::Management;

pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) address: String,
    program: PathBuf,
    arguments: Vec<String>,
    process: Option<Child>,
    log: PathBuf,
}

impl Pod {
    /// Prepares `supervisor` with the common Pod flags followed by `arguments`, without starting
    /// it.
    pub(crate) fn new(
        management: &Management,
        supervisor: &str,
        name: &str,
        address: &str,
        arguments: &[String],
    ) -> Self {
        let home = management.home(name);
        let flag = |flag: &str, value: &str| [flag.to_owned(), value.to_owned()];
        let in_home = |file: &str| home.join(file).display().to_string();
        let mut all = vec!["run".to_owned()];
        all.extend(flag("--instance-name", name));
        all.extend(flag("--health-address", &format!("{address}:8686")));
        all.extend(flag("--pod-address", address));
        all.extend(flag("--runtime-directory", &in_home("runtime")));
        all.extend(flag("--authority-url", management.authority()));
        all.extend(flag("--caller-token-file", &in_home("caller-token")));
        all.extend(flag("--trust-config-map", "demo-trust"));
        all.extend(flag("--management-api-server", &management.server()));
        all.extend(flag("--management-credentials", &in_home("credentials")));
        all.extend(flag("--log-format", "text"));
        all.extend_from_slice(arguments);
        Self {
            name: name.to_owned(),
            address: address.to_owned(),
            program: binary(supervisor),
            arguments: all,
            process: None,
            log: home.join("log"),
        }
    }

    pub(crate) fn start(&mut self) {
        let spawn = Spawn::new(&self.program)
            .arguments(&self.arguments)
            .hostname(&self.name)
            .output(Output::Append(self.log.clone()))
            .death_signal(Some(Signal::SIGKILL))
            .allow_any_thread();
        self.process = Some(spawn.start().unwrap());
    }

    pub(crate) fn signal(&self, signal: Signal) {
        assert!(self.process.as_ref().unwrap().signal(signal).unwrap(), "{} already exited", self.name);
    }

    pub(crate) async fn exited(&mut self, timeout: Duration) -> ChildExit {
        let mut process = self.process.take().unwrap();
        let exited = tokio::time::timeout(timeout, process.wait()).await;
        exited.unwrap_or_else(|_late| panic!("{} did not exit: {}", self.name, self.tail())).unwrap()
    }

    /// The `/statusz` document, or null if there is no response.
    pub(crate) async fn status(&self) -> Value {
        match reqwest::get(format!("http://{}:8686/statusz", self.address)).await {
            Ok(answer) => answer.json().await.unwrap_or_default(),
            Err(_error) => Value::Null,
        }
    }

    /// Waits until the status texts contain all of `parts`.
    pub(crate) async fn until_status_contains(&self, parts: &[&str], timeout: Duration) {
        let what = format!("{} reports {parts:?}", self.name);
        eventually(&what, timeout, async || {
            let status = self.status().await;
            let reported =
                format!("{} {} {}", status["reason"], status["lastObservation"], status["notReadyReason"]);
            if parts.iter().all(|part| reported.contains(part)) {
                Ok(())
            } else {
                Err(reported + &self.tail())
            }
        })
        .await;
    }

    pub(crate) async fn ready(&self, timeout: Duration) -> Value {
        eventually(&format!("{} is ready", self.name), timeout, async || {
            let status = self.status().await;
            if status["ready"] == true { Ok(status) } else { Err(format!("{status} {}", self.tail())) }
        })
        .await
    }

    pub(crate) fn tail(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().filter(|line| !line.starts_with('{')).collect();
        format!("\n{}", lines[lines.len().saturating_sub(12)..].join("\n"))
    }
}
