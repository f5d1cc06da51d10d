//! Runs supervisors in a private network, in which the names of the examples resolve.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::Spawn;
use serde_json::json;
use test_harness::{Process, TlsSecret, binary, components, free_port, reexec_in_namespaces, shell};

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
    pub(super) fn start(&self, name: &str, command: &str) -> Process {
        self.start_at(name, free_port(), command)
    }

    fn start_at(&self, name: &str, port: u16, command: &str) -> Process {
        let home = self.path(name).display().to_string();
        let instance = format!(
            " --set=instance.name={name},instance.ports.health={port},instance.runtimeDirectory={home}-run,\
             instance.terminationMessagePath={home}-exit -- "
        );
        let command =
            command.replace("/tls/", &format!("{}/", self.path("tls").display())).replace(" -- ", &instance);
        let command = command.replace("/usr/local/bin", components().to_str().unwrap());
        let mut words = command.split_whitespace();
        let program = binary(words.next().unwrap().trim_start_matches("/pilothouse/"));
        let log = self.path(&format!("{name}.log"));
        let mut process =
            Process::new(name, Spawn::new(program).arguments(words), &log, &format!("127.0.0.1:{port}"));
        process.start();
        process
    }

    /// Starts members as charts/examples/standalone-etcd does, with their own ports and a record file.
    pub(super) fn etcd(&self, size: u16) -> Vec<Process> {
        self.etcd_with(size, "")
    }

    /// Like [`Self::etcd`], with more arguments for the supervisors.
    pub(super) fn etcd_with(&self, size: u16, arguments: &str) -> Vec<Process> {
        (0..size).map(|index| self.etcd_member(index, size, arguments, "")).collect()
    }

    /// Starts one of `size` members, with more arguments for the supervisor and for etcd.
    pub(super) fn etcd_member(&self, index: u16, size: u16, arguments: &str, for_etcd: &str) -> Process {
        let command = etcd_command(self.0.path(), index, size, arguments);
        self.start_at(&format!("db-{index}"), 8686 + 10 * index, &format!("{command} {for_etcd}"))
    }

    /// Starts a member of `original` again, as in another namespace: with the same addresses and cluster
    /// record, and an empty volume.
    pub(super) fn copy_of_member(original: &Self, index: u16, size: u16) -> (Self, Process) {
        let copy = Self(tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(original.path("tls"), copy.path("tls")).unwrap();
        std::fs::copy(original.path("record"), copy.path("record")).unwrap();

        let process = copy.start(&format!("db-{index}"), &etcd_command(copy.0.path(), index, size, ""));
        (copy, process)
    }
}

fn etcd_command(root: &Path, index: u16, size: u16, arguments: &str) -> String {
    let replica = |index: u16| {
        let at = |port: u16| format!("db-{index}.db.shop.svc:{}", port + 10 * index);
        let url = |port| format!("https://{}", at(port));
        json!({"name": format!("db-{index}"), "url": url(2379), "peerURL": url(2380), "health": at(8686)})
    };
    let replicas = json!((0..size).map(replica).collect::<Vec<_>>());

    let root = root.display();
    format!(
        "etcd-supervisor run {arguments} --set=credentials.files.etcd-server=/tls/server \
         --set=credentials.files.etcd-member-client=/tls/server --set=credentials.files.etcd-peer=/tls/peer \
         --set=state.clusterRecord.path={root}/record --set-json=peers.etcd.replicas={replicas} \
         --set=instance.dataDirectory={root}/data-{index},instance.ports.etcdHTTP={} -- /usr/local/bin/etcd",
        free_port()
    )
}
