//! Runs supervisors and etcd members on free ports in a temporary directory. Dropping the cluster
//! kills its processes.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base_process::{ChildExit, Signal, Spawn};
use base_status::StatusDocument;
use etcd_api::{MemberClient, etcd_client};
use etcd_client::{Client, GetOptions};
use net::tls::TlsFiles;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_harness::{
    Process, binary, component, delete_directory, free_port, kill_if_running, output_of, send_signal,
};
use tokio::time::Instant;

use crate::local::etcd::pki::Pki;

pub(crate) const SOON: Duration = Duration::from_secs(60);
/// A frozen supervisor must not delay the polls of the others for long.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Cluster {
    /// Dropped before the directory, which holds their logs.
    members: Vec<Member>,
    directory: TempDir,
    pki: Pki,
    /// Arguments of `--set` for every supervisor.
    pub(crate) settings: Vec<String>,
    /// The etcd binary of the supervisors that start from now on.
    pub(crate) etcd: PathBuf,
    /// Extra arguments for etcd itself.
    pub(crate) etcd_arguments: Vec<&'static str>,
    /// How many members a supervisor is configured with when it starts.
    desired: usize,
    /// The size of each volume, or `None` for plain directories.
    volume_mib: Option<u64>,
}

struct Member {
    name: String,
    /// Peer, client, HTTP and health port.
    ports: [u16; 4],
    /// `None` until the first start.
    process: Option<Process>,
}

impl Member {
    fn url(&self, port: usize) -> String {
        format!("https://127.0.0.1:{}", self.ports[port])
    }

    fn as_replica(&self) -> Value {
        json!({"name": self.name, "peerURL": self.url(0), "url": self.url(1), "health": self.health_address()})
    }

    fn health_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[3])
    }
}

impl Cluster {
    /// Assigns names, ports and certificates. Starts nothing.
    pub(crate) fn new(size: usize, settings: &[&str]) -> Self {
        net::tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let pki = Pki::new();
        pki.publish(&directory.path().join("trust"));

        let members: Vec<Member> = (0..size)
            .map(|ordinal| Member {
                name: format!("etcd-{ordinal}"),
                ports: std::array::from_fn(|_| free_port()),
                process: None,
            })
            .collect();
        for member in &members {
            pki.install_certificates(&directory.path().join(&member.name).join("runtime"), &member.name);
        }

        Self {
            members,
            directory,
            pki,
            settings: settings.iter().map(ToString::to_string).collect(),
            etcd: component("etcd"),
            etcd_arguments: Vec::new(),
            desired: size,
            volume_mib: None,
        }
    }

    /// Starts a cluster and waits until it is healthy.
    pub(crate) async fn healthy(size: usize, settings: &[&str]) -> Self {
        let mut cluster = Self::new(size, settings);
        cluster.start_all();
        println!("bootstrapped after {:?}", cluster.until_healthy(SOON).await);
        cluster
    }

    /// Like `new`, but each volume is a tmpfs in the mount namespace of its supervisor. Needs root.
    pub(crate) fn with_small_volumes(size: usize, mib: u64, settings: &[&str]) -> Self {
        assert!(nix::unistd::geteuid().is_root(), "this test mounts small volumes and must run as root");
        let mut cluster = Self::new(size, settings);
        cluster.volume_mib = Some(mib);
        cluster
    }

    /// Simulates a scale-down: supervisors started from now on know only the first `size` members.
    pub(crate) fn scale_to(&mut self, size: usize) {
        self.desired = size;
    }

    /// Enlarges a volume while it is in use, like a cloud volume.
    pub(crate) fn enlarge_volume(&self, member: usize, mib: u64) {
        let inside = format!("--mount=/proc/{}/ns/mnt", self.supervisor(member).pid());
        let mut command = Command::new("nsenter");
        command.arg(inside).args(["mount", "-o", &format!("remount,size={mib}m")]).arg(self.volume(member));
        assert!(command.status().unwrap().success());
    }

    /// The first stage of a CA rotation: publishes bundles that include the next CAs.
    pub(crate) fn trust_next_cas(&self) {
        self.pki.publish_with(&self.directory.path().join("trust"), &[&Pki::new()]);
    }

    pub(crate) fn start_all(&mut self) {
        (0..self.members.len()).for_each(|member| self.start(member));
    }

    pub(crate) fn start(&mut self, member: usize) {
        let me = &self.members[member];
        let home = self.directory.path().join(&me.name);
        let replicas: Vec<_> = self.members[..self.desired].iter().map(Member::as_replica).collect();
        let values = json!({
            "listenAddress": "127.0.0.1",
            "logging": {"format": "text"},
            "instance": {
                "name": me.name,
                "ports": {"etcdHTTP": me.ports[2], "health": me.ports[3]},
                "runtimeDirectory": home.join("runtime"),
                "dataDirectory": self.volume(member),
                "terminationMessagePath": home.join("termination-message"),
            },
            "credentials": {"tokenFile": home.join("no-token")},
            "peers": {"certificate-authority": {"url": "https://127.0.0.1:1"}, "etcd": {"replicas": replicas}},
            "state": {
                "trust": {"path": self.directory().join("trust")},
                "clusterRecord": {"path": self.record()},
                "restartLock": {"path": self.directory().join("restart-locks")},
            },
        });

        let spawn = self
            .on_its_volume(member)
            .arguments(["run", "--set-json", &values.to_string()])
            .arguments(self.settings.iter().flat_map(|setting| ["--set", setting]))
            .arguments([Path::new("--"), &self.etcd])
            .arguments(&self.etcd_arguments);
        let process = Process::new(&me.name, spawn, &home.join("log"), &me.health_address());
        self.members[member].process.insert(process).start();
    }

    /// The supervisor's binary, after a command that mounts the member's small volume if it has one.
    fn on_its_volume(&self, member: usize) -> Spawn {
        let supervisor = binary("etcd-supervisor");
        let Some(mib) = self.volume_mib else { return Spawn::new(supervisor) };
        let volume = self.volume(member);
        std::fs::create_dir_all(&volume).unwrap();
        let mount = format!("mount -t tmpfs -o mode=0700,size={mib}m pilothouse-test \"$0\" && exec \"$@\"");
        Spawn::new("/usr/bin/unshare")
            .arguments(["--mount", "--propagation", "private", "sh", "-c", &mount])
            .arguments([volume, supervisor])
    }

    /// The latest supervisor of a member. Panics if the member was never started.
    pub(crate) fn supervisor(&self, member: usize) -> &Process {
        self.members[member].process.as_ref().unwrap()
    }

    fn supervisor_mut(&mut self, member: usize) -> &mut Process {
        self.members[member].process.as_mut().unwrap()
    }

    /// Restarts supervisors that have exited, as the kubelet and `pilothouse up` do.
    pub(crate) fn restart_exited(&mut self) {
        for member in 0..self.members.len() {
            if self.members[member].process.as_ref().is_some_and(Process::has_exited) {
                self.start(member);
            }
        }
    }

    /// Sends SIGKILL to the supervisor. Its child dies with it.
    pub(crate) fn kill_supervisor(&mut self, member: usize) {
        self.supervisor_mut(member).kill();
    }

    /// Kills the supervisor and deletes its volume.
    pub(crate) fn lose_volume(&mut self, member: usize) {
        self.kill_supervisor(member);
        delete_directory(self.volume(member));
    }

    /// Kills the supervisor and inverts the beginning of its write-ahead log.
    pub(crate) fn damage_data(&mut self, member: usize) {
        self.kill_supervisor(member);
        let log = self.volume(member).join("member-data/member/wal/0000000000000000-0000000000000000.wal");
        let mut bytes = std::fs::read(&log).unwrap();
        bytes[64..4096].iter_mut().for_each(|byte| *byte = !*byte);
        std::io::Write::write_all(&mut std::fs::File::create(&log).unwrap(), &bytes).unwrap();
    }

    pub(crate) fn terminate_all(&self) {
        (0..self.members.len()).for_each(|member| self.supervisor(member).signal(Signal::SIGTERM));
    }

    /// Waits for a supervisor to exit, and asserts that its exit code is 0.
    pub(crate) async fn until_stopped(&mut self, member: usize, timeout: Duration) {
        assert_eq!(self.supervisor_mut(member).exited(timeout).await, ChildExit::Exited(0), "etcd-{member}");
    }

    pub(crate) async fn signal_child(&self, member: usize, signal: Signal) -> u32 {
        let pid = self.poll_status(member, |document| document.pid).await;
        send_signal(pid, signal);
        pid
    }

    /// Sends SIGKILL to the child, if one is running.
    pub(crate) async fn kill_child_if_any(&self, member: usize) {
        kill_if_running(self.status(member).await.and_then(|document| document.pid));
    }

    pub(crate) async fn status(&self, member: usize) -> Option<StatusDocument> {
        let process = self.members[member].process.as_ref()?;
        tokio::time::timeout(STATUS_TIMEOUT, process.status()).await.ok()?
    }

    /// The member ID, which is reported once the member serves.
    pub(crate) async fn member_id(&self, member: usize) -> String {
        self.poll_status(member, |document| document.details.get("memberId").cloned()).await
    }

    /// Polls a member's status until `what` returns a value. A busy machine may delay responses.
    async fn poll_status<T>(&self, member: usize, what: impl Fn(StatusDocument) -> Option<T>) -> T {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            match self.status(member).await.and_then(&what) {
                Some(reported) => return reported,
                None => assert!(Instant::now() < deadline, "etcd-{member} does not report the value"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The statuses of all supervisors that respond.
    pub(crate) async fn statuses(&self) -> Vec<StatusDocument> {
        let mut statuses = Vec::new();
        for member in 0..self.members.len() {
            statuses.extend(self.status(member).await);
        }
        statuses
    }

    pub(crate) fn volume(&self, member: usize) -> PathBuf {
        self.directory.path().join(&self.members[member].name).join("data")
    }

    pub(crate) fn record(&self) -> PathBuf {
        self.directory.path().join("cluster-record.json")
    }

    /// Starts `etcd-supervisor recover` on a member's volume.
    pub(crate) fn spawn_recover(&self, member: usize, arguments: &[&str]) -> Child {
        let mut command = Command::new(binary("etcd-supervisor"));
        command.arg("recover").arg("--data-directory").arg(self.volume(member)).args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().unwrap()
    }

    /// Runs `etcd-supervisor recover` and returns its exit code and output.
    pub(crate) async fn recover(&self, member: usize, arguments: &[&str]) -> (i32, String) {
        run_to_exit(self.spawn_recover(member, arguments), Vec::new()).await
    }

    /// Runs etcdctl against one member and asserts that it succeeds.
    pub(crate) async fn etcdctl(&self, member: usize, arguments: &[&str]) {
        let files = self.files();
        let spawn = Spawn::new(component("etcdctl"))
            .arguments(["--endpoints", &self.members[member].url(1)])
            .arguments([Path::new("--cacert"), &files.authority])
            .arguments([Path::new("--cert"), &files.certificate])
            .arguments([Path::new("--key"), &files.key])
            .arguments(arguments);
        let (code, output) = output_of(spawn, 3 * SOON).await;
        assert_eq!(code, 0, "{output}");
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    fn files(&self) -> TlsFiles {
        let runtime = self.directory.path().join("etcd-0/runtime");
        TlsFiles {
            authority: runtime.join("trust/etcd.crt"),
            certificate: runtime.join("certificates/etcd-member-client/tls.crt"),
            key: runtime.join("certificates/etcd-member-client/tls.key"),
        }
    }

    pub(crate) async fn client(&self) -> Client {
        let endpoints: Vec<String> = self.members.iter().map(|member| member.url(1)).collect();
        etcd_client(&endpoints, &self.files()).await.unwrap()
    }

    pub(crate) async fn client_of(&self, member: usize) -> Client {
        etcd_client(&[self.members[member].url(1)], &self.files()).await.unwrap()
    }

    /// The client with which a supervisor probes a member.
    pub(crate) async fn probe_client(&self, member: usize) -> MemberClient {
        MemberClient::new(&self.members[member].url(1), &self.files()).await.unwrap()
    }

    /// Waits until all members are ready voters. Returns how long that took.
    pub(crate) async fn until_healthy(&mut self, timeout: Duration) -> Duration {
        let started = Instant::now();
        loop {
            let statuses = self.statuses().await;
            let ready = statuses.iter().filter(|document| document.ready).count();
            let voters = self.voters().await;
            if ready == self.members.len() && voters == Some(self.members.len()) {
                return started.elapsed();
            }

            self.restart_exited();
            let reasons: Vec<String> = statuses
                .iter()
                .map(|document| {
                    format!(
                        "{} {} {:?} {:?} {}",
                        document.name,
                        document.state,
                        document.reason,
                        document.last_observation,
                        document.not_ready_reason
                    )
                })
                .collect();
            assert!(
                started.elapsed() < timeout,
                "not healthy within {timeout:?}: {ready} ready, {voters:?} voters\n{}",
                reasons.join("\n")
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// The number of voters, or `None` if there is a learner or no member has a quorum.
    pub(crate) async fn voters(&self) -> Option<usize> {
        for member in 0..self.members.len() {
            if TcpListener::bind(("127.0.0.1", self.members[member].ports[1])).is_ok() {
                continue;
            }
            let mut client = self.client_of(member).await;
            let request = async {
                client.get("probe", None).await.ok()?;
                client.member_list().await.ok()
            };
            if let Ok(Some(list)) = tokio::time::timeout(Duration::from_secs(1), request).await {
                let voters = list.members().iter().filter(|member| !member.is_learner()).count();
                return (voters == list.members().len()).then_some(voters);
            }
        }
        None
    }

    /// Waits until the members' statuses satisfy `holds`.
    pub(crate) async fn until(
        &self,
        what: &str,
        timeout: Duration,
        holds: impl Fn(&[StatusDocument]) -> bool,
    ) {
        let started = Instant::now();
        loop {
            let statuses = self.statuses().await;
            if holds(&statuses) {
                return;
            }
            assert!(started.elapsed() < timeout, "waited {timeout:?} for {what}: {statuses:#?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The distinct cluster IDs that the members report. A healthy cluster has one.
    pub(crate) async fn cluster_ids(&self) -> Vec<String> {
        let statuses = self.statuses().await;
        let mut ids: Vec<String> =
            statuses.iter().filter_map(|document| document.details.get("clusterId").cloned()).collect();
        ids.sort();
        ids.dedup();
        ids
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Keeps the logs and volumes for debugging.
        if std::env::var_os("PILOTHOUSE_KEEP").is_some() {
            self.directory.disable_cleanup(true);
            println!("kept in {}", self.directory.path().display());
        }
    }
}

/// Writes continuously and records the acknowledged writes.
pub(crate) struct Writer {
    task: tokio::task::JoinHandle<BTreeMap<String, String>>,
    stop: tokio::sync::watch::Sender<bool>,
}

impl Writer {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let mut client = cluster.client().await;
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let task = tokio::spawn(async move {
            let mut acknowledged = BTreeMap::new();
            let mut number = 0_u64;
            while !*stopped.borrow() {
                number += 1;
                let (key, value) = (format!("written/{number:08}"), number.to_string());
                let put = client.put(key.clone(), value.clone(), None);
                if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_secs(2), put).await {
                    acknowledged.insert(key, value);
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            acknowledged
        });
        Self { task, stop }
    }

    /// Stops writing and asserts that no acknowledged write is lost. Returns their number.
    pub(crate) async fn check(self, cluster: &Cluster) -> usize {
        self.stop.send(true).unwrap();
        let acknowledged = self.task.await.unwrap();
        let mut client = cluster.client().await;
        let response = client.get("written/", Some(GetOptions::new().with_prefix())).await.unwrap();
        let stored: BTreeMap<String, String> = response
            .kvs()
            .iter()
            .map(|entry| (entry.key_str().unwrap().to_owned(), entry.value_str().unwrap().to_owned()))
            .collect();
        let lost: Vec<&String> = acknowledged
            .iter()
            .filter(|(key, value)| stored.get(*key) != Some(value))
            .map(|(key, _)| key)
            .collect();
        assert!(lost.is_empty(), "acknowledged writes were lost: {lost:?}");
        assert!(!acknowledged.is_empty());
        acknowledged.len()
    }
}

/// Writes `input` to a process, waits for it, and returns its exit code and output.
pub(crate) async fn run_to_exit(mut process: Child, input: Vec<u8>) -> (i32, String) {
    tokio::task::spawn_blocking(move || {
        if let Some(mut stdin) = process.stdin.take() {
            // The process may close the pipe without reading.
            let _unread = std::io::Write::write_all(&mut stdin, &input);
        }
        let output = process.wait_with_output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.code().unwrap_or(-1), String::from_utf8_lossy_owned(text))
    })
    .await
    .unwrap()
}

pub(crate) fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) fn leads(status: &StatusDocument) -> bool {
    status.signals.leader == Some(true)
}

/// Whether the supervisor gives `text` as the reason why it still waits.
pub(crate) fn reports(status: &StatusDocument, text: &str) -> bool {
    status.last_observation.as_ref().is_some_and(|seen| seen.contains(text))
}

/// The revision up to which the report of a recovery promises that no write is lost.
pub(crate) fn promised(report: &str) -> i64 {
    let rest = report.split("every write after revision ").nth(1).expect(report);
    rest.split_whitespace().next().unwrap().parse().unwrap()
}
