//! Runs a Pilothouse binary with the values that it gets in a Pod. Directories stand in for volumes,
//! and a loopback address for the Pod IP. The process is killed on drop.

use std::path::PathBuf;
use std::time::Duration;

use base_names::Component;
use base_process::{Child, ChildExit, Output, Signal, Spawn};
use serde_json::{Value, json};
use test_harness::{binary, eventually, node_tool};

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
    /// Prepares the binary of `component` with the settings of every Pod and with `values`. Starts
    /// nothing.
    pub(crate) fn new(
        management: &Management,
        component: Component,
        name: &str,
        address: &str,
        values: &Value,
    ) -> Self {
        let home = management.home(name);
        let common = json!({
            "listenAddress": address,
            "logging": {"format": "text"},
            "instance": {
                "name": name,
                "addresses": [address],
                "runtimeDirectory": home.join("runtime"),
                "dataDirectory": home.join("data"),
                "terminationMessagePath": home.join("termination-message"),
            },
            "credentials": {"tokenFile": home.join("caller-token")},
            "peers": {"certificate-authority": {"url": management.authority()}},
            "state": {"trust": {"object": "demo-trust"}},
            "management": {"url": management.server(), "credentialsDirectory": home.join("credentials")},
        });
        let child = match component {
            Component::ClusterBootstrap | Component::EtcdBackup => None,
            Component::Konnectivity => Some(node_tool("proxy-server")),
            _ => Some(test_harness::component(component.name())),
        };
        let mut arguments =
            vec!["run".to_owned(), format!("--set-json={common}"), format!("--set-json={values}")];
        arguments.extend(child.iter().flat_map(|path| ["--".to_owned(), path.display().to_string()]));
        Self {
            name: name.to_owned(),
            address: address.to_owned(),
            program: binary(component.supervisor()),
            arguments,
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

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) fn tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().filter(|line| !line.starts_with('{')).collect();
        format!("\n{}", lines[lines.len().saturating_sub(12)..].join("\n"))
    }
}
