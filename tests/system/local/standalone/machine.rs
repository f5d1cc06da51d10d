//! Runs supervisors in a private network, in which the names of the examples resolve.

use std::path::PathBuf;
use std::time::Duration;

use base_process::{Child, Output, Signal, Spawn};
use net::health::{HealthClient, StatusDocument};
use serde_json::json;
use test_harness::{TlsSecret, binary, components, eventually, free_port, reexec_in_namespaces, shell};

pub(super) const TIMEOUT: Duration = Duration::from_secs(180);
/// The address of every Pod.
pub(super) const POD_IP: &str = "192.0.2.1";

pub(super) struct Machine(tempfile::TempDir);

impl Machine {
    /// Returns `None` in the outer process, after the test has passed in its namespaces.
    pub(super) async fn new() -> Option<Self> {
        reexec_in_namespaces(&["--net", "--mount"], 4 * TIMEOUT).await.then_some(())?;
        net::tls::install_provider();
        let machine = Self(tempfile::tempdir().unwrap());
        let names = "etcd api-0 api-1 api.example.com db-0.db.shop.svc db-1.db.shop.svc db-2.db.shop.svc";
        shell(&format!(
            "ip link set lo up; ip address add {POD_IP} dev lo; cd {}; \
             printf '127.0.0.1 localhost\n{POD_IP} {names}\n' > hosts; mount --bind hosts /etc/hosts",
            machine.0.path().display()
        ))
        .await;
        Some(machine)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Fills the directory that commands know as `/tls/NAME`.
    pub(super) fn mount(&self, name: &str, secret: &TlsSecret) {
        secret.mount(&self.path("tls").join(name));
    }

    /// Starts the command of a container, with the paths of this machine.
    pub(super) fn start(&self, name: &str, command: &str) -> Supervisor {
        self.start_at(name, free_port(), command)
    }

    fn start_at(&self, name: &str, port: u16, command: &str) -> Supervisor {
        let home = self.path(name).display().to_string();
        let instance = format!(
            " --set=instance.name={name},instance.ports.health={port},instance.runtimeDirectory={home}-run,\
             instance.terminationMessagePath={home}-exit -- "
        );
        let command =
            command.replace("/tls/", &format!("{}/", self.path("tls").display())).replace(" -- ", &instance);
        let command = command.replace("/usr/local/bin", components().to_str().unwrap());
        let (mut words, log) = (command.split_whitespace(), self.path(&format!("{name}.log")));
        let spawn = Spawn::new(binary(words.next().unwrap().trim_start_matches("/pilothouse/")))
            .arguments(words)
            .output(Output::Append(log.clone()))
            .death_signal(Some(Signal::SIGKILL))
            .allow_any_thread();
        Supervisor { url: format!("http://127.0.0.1:{port}"), process: spawn.start().unwrap(), spawn, log }
    }

    /// Starts members as charts/examples/standalone-etcd does, with their own ports and a record file.
    pub(super) fn etcd(&self, size: u16) -> Vec<Supervisor> {
        let replica = |index: u16| {
            let at = |port: u16| format!("db-{index}.db.shop.svc:{}", port + 10 * index);
            let url = |port| format!("https://{}", at(port));
            json!({"name": format!("db-{index}"), "url": url(2379), "peerURL": url(2380), "health": at(8686)})
        };
        let (replicas, root) = (json!((0..size).map(replica).collect::<Vec<_>>()), self.0.path().display());
        let start = |index: u16| {
            let command = format!(
                "etcd-supervisor run --set=credentials.files.etcd-server=/tls/server \
                 --set=credentials.files.etcd-member-client=/tls/server --set=credentials.files.etcd-peer=/tls/peer \
                 --set=state.clusterRecord.path={root}/record --set-json=peers.etcd.replicas={replicas} \
                 --set=instance.dataDirectory={root}/data-{index},instance.ports.etcdHTTP={} -- /usr/local/bin/etcd",
                free_port()
            );
            self.start_at(&format!("db-{index}"), 8686 + 10 * index, &command)
        };
        (0..size).map(start).collect()
    }
}

/// A supervisor that is killed on drop.
pub(super) struct Supervisor {
    pub(super) url: String,
    spawn: Spawn,
    process: Child,
    log: PathBuf,
}

impl Supervisor {
    pub(super) async fn until(&self, what: &str, holds: impl Fn(&StatusDocument) -> bool) -> StatusDocument {
        let client = HealthClient::new(Duration::from_secs(5)).unwrap();
        eventually(what, TIMEOUT, async || match client.status(&self.url).await {
            Ok(status) if holds(&status) => Ok(status),
            other => Err(format!("{other:?}")),
        })
        .await
    }

    pub(super) async fn ready(&self) -> StatusDocument {
        self.until("the instance is ready", |it| it.ready).await
    }

    /// Kills the container, and starts it again after `meanwhile`.
    pub(super) async fn restart(&mut self, meanwhile: impl AsyncFnOnce()) {
        self.process.signal(Signal::SIGKILL).unwrap();
        self.process.wait().await.unwrap();
        meanwhile().await;
        self.process = self.spawn.start().unwrap();
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            println!("--- {}\n{}", self.log.display(), lines[lines.len().saturating_sub(20)..].join("\n"));
        }
    }
}
