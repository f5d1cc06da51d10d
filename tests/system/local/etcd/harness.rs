//! Runs supervisors and etcd members on free ports in a temporary directory. Dropping the cluster
//! kills its processes.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use etcd_api::etcd_client;
use etcd_client::{Client, GetOptions};
use net::health::{HealthClient, StatusDocument};
use net::tls::TlsFiles;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_harness::{binary, component, free_port};
use tokio::time::Instant;

use crate::local::etcd::pki::Pki;

pub(crate) struct Cluster {
    directory: TempDir,
    members: Vec<Member>,
    pki: Pki,
    health: HealthClient,
    /// Arguments of `--set` for every supervisor.
    settings: Vec<String>,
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
    process: Option<Child>,
}

impl Member {
    fn url(&self, port: usize) -> String {
        format!("https://127.0.0.1:{}", self.ports[port])
    }

    fn as_replica(&self) -> Value {
        let health = format!("127.0.0.1:{}", self.ports[3]);
        json!({"name": self.name, "peerURL": self.url(0), "url": self.url(1), "health": health})
    }

    fn health_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[3])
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
        let health = HealthClient::new(Duration::from_secs(1)).unwrap();
        Self {
            directory,
            members,
            pki,
            health,
            settings: settings.iter().map(ToString::to_string).collect(),
            etcd_arguments: Vec::new(),
            desired: size,
            volume_mib: None,
        }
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
        let supervisor = self.members[member].process.as_ref().unwrap().id();
        let inside = format!("--mount=/proc/{supervisor}/ns/mnt");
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
        let log = std::fs::File::options().create(true).append(true).open(home.join("log")).unwrap();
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
        let mut command = self.supervisor(member);
        command.args(["run", "--set-json", &values.to_string()]);
        command.args(self.settings.iter().flat_map(|setting| ["--set", setting]));
        command.arg("--").arg(component("etcd")).args(&self.etcd_arguments);
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.members[member].process = Some(command.spawn().unwrap());
    }

    fn supervisor(&self, member: usize) -> Command {
        let supervisor = binary("etcd-supervisor");
        let Some(mib) = self.volume_mib else { return Command::new(supervisor) };
        let volume = self.volume(member);
        std::fs::create_dir_all(&volume).unwrap();
        let mount = format!("mount -t tmpfs -o mode=0700,size={mib}m pilothouse-test \"$0\" && exec \"$@\"");
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-c", &mount]).arg(volume).arg(supervisor);
        command
    }

    /// Restarts supervisors that have exited, as the kubelet and `pilothouse up` do.
    pub(crate) fn restart_exited(&mut self) {
        for member in 0..self.members.len() {
            let exited = self.members[member]
                .process
                .as_mut()
                .is_some_and(|process| process.try_wait().unwrap().is_some());
            if exited {
                self.start(member);
            }
        }
    }

    pub(crate) fn signal_supervisor(&self, member: usize, signal: Signal) {
        let process = self.members[member].process.as_ref().unwrap();
        kill(Pid::from_raw(process.id().cast_signed()), signal).unwrap();
    }

    /// Sends SIGKILL to the supervisor. Its child dies with it.
    pub(crate) fn kill_supervisor(&mut self, member: usize) {
        if let Some(mut process) = self.members[member].process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    pub(crate) fn terminate_all(&mut self) {
        for member in 0..self.members.len() {
            self.signal_supervisor(member, Signal::SIGTERM);
        }
    }

    /// Waits for a supervisor to exit and returns its exit code.
    pub(crate) async fn stopped(&mut self, member: usize, timeout: Duration) -> Option<i32> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.members[member].process.as_mut().unwrap().try_wait().unwrap() {
                self.members[member].process = None;
                return status.code();
            }
            assert!(
                Instant::now() < deadline,
                "etcd-{member} did not stop within {timeout:?}:\n{}",
                self.log(member)
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) async fn signal_child(&self, member: usize, signal: Signal) -> u32 {
        let pid = self.poll_status(member, |document| document.pid).await;
        kill(Pid::from_raw(pid.cast_signed()), signal).unwrap();
        pid
    }

    /// Sends SIGKILL to the child, if one is running.
    pub(crate) async fn kill_child_if_any(&self, member: usize) {
        if let Some(pid) = self.status(member).await.and_then(|document| document.pid) {
            let _gone_already = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
    }

    pub(crate) async fn status(&self, member: usize) -> Option<StatusDocument> {
        self.health.status(&self.members[member].health_url()).await.ok()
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
                None => assert!(Instant::now() < deadline, "{}", self.log(member)),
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

    /// The output of a supervisor and its etcd.
    pub(crate) fn full_log(&self, member: usize) -> String {
        let path = self.directory.path().join(&self.members[member].name).join("log");
        std::fs::read_to_string(path).unwrap_or_default()
    }

    /// The end of the log, without etcd's info lines.
    pub(crate) fn log(&self, member: usize) -> String {
        let text = self.full_log(member);
        let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with("{\"level\":\"info\"")).collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }

    pub(crate) fn logs(&self) -> String {
        let logs = (0..self.members.len()).map(|member| format!("--- etcd-{member}\n{}", self.log(member)));
        logs.collect::<Vec<_>>().join("\n")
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
        let mut command = Command::new(component("etcdctl"));
        command.args(["--endpoints", &self.members[member].url(1)]);
        command.arg("--cacert").arg(&files.authority).arg("--cert").arg(&files.certificate);
        command.arg("--key").arg(&files.key).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let (code, output) = run_to_exit(command.spawn().unwrap(), Vec::new()).await;
        assert_eq!(code, 0, "{output}");
    }

    pub(crate) fn directory(&self) -> &std::path::Path {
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
                "not healthy within {timeout:?}: {ready} ready, {voters:?} voters\n{}\n{}",
                reasons.join("\n"),
                self.logs()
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
            assert!(
                started.elapsed() < timeout,
                "waited {timeout:?} for {what}: {statuses:#?}\n{}",
                self.logs()
            );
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
        for member in &mut self.members {
            if let Some(mut process) = member.process.take() {
                let _gone = process.kill();
                let _reaped = process.wait();
            }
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
        (output.status.code().unwrap_or(-1), String::from_utf8_lossy(&text).into_owned())
    })
    .await
    .unwrap()
}
