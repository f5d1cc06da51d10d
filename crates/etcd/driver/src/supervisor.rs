//! Connects an etcd member to the generic supervisor lifecycle.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Once;

use base_fs::FileLock;
use base_names::Component;
use base_names::environment::NO_PROXY;
use base_process::ChildExit;
use base_wait::{Progress, Silent};
use pki_certificates::Authority;
use supervisor_runtime::channel;
use supervisor_runtime::config::Config;
use supervisor_runtime::lifecycle::{ChildCommand, Health, PrepareError, RestartCheck, Supervised};
use supervisor_runtime::probes::memory;
use supervisor_runtime::probes::preflight::{UpstreamBinary, wait_for_port};
use supervisor_runtime::{Context, Credentials, RuntimeError, SupervisedComponent};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::child::Child;
use crate::configuration::{CREDENTIALS, EtcdConfiguration};
use crate::member::{Member, unix_time};
use crate::membership::{self, Start, shutdown, version};
use crate::recovery::{self, Recovery};
use crate::status_line::ProblemGuard;
use crate::volume::{VolumeFiles, acquire_lock, is_crash};
use crate::{defrag, health, lost_volume, peer_trust, rollout};

/// Largest trust bundle, in bytes.
const MAX_BUNDLE_BYTES: u64 = 256 * 1024;

/// Supervises one etcd member. It spawns local tasks, so it must run inside a `LocalSet`.
pub struct EtcdSupervisor {
    context: Context,
    binary: UpstreamBinary,
    runs_in_pod: bool,
    member: Rc<Member>,
    recovery: Rc<Recovery>,
    volume_lock: RefCell<Option<FileLock>>,
    /// The state of the current etcd process, or of the one being prepared.
    child: Rc<RefCell<Rc<Child>>>,
    /// The background tasks of the current process. Dropping them aborts them.
    tasks: RefCell<JoinSet<()>>,
    /// Whether the next process replaces one that crashed while leaving the cluster.
    restart_to_leave: Cell<bool>,
    /// Starts the tasks that outlast each etcd process.
    permanent_tasks: Once,
}

impl SupervisedComponent for EtcdConfiguration {
    type Supervised = EtcdSupervisor;

    fn new(_component: Component, config: &Config) -> Result<Self, RuntimeError> {
        Ok(Self::read(config)?)
    }

    fn credentials(&self) -> Credentials {
        CREDENTIALS
    }

    fn policy(&self) -> supervisor_runtime::lifecycle::Configuration {
        Self::lifecycle()
    }

    fn supervised(self, context: Context) -> Result<EtcdSupervisor, RuntimeError> {
        EtcdSupervisor::new(&self, context)
    }
}

impl EtcdSupervisor {
    /// Validates the configuration. Does not start etcd.
    fn new(configuration: &EtcdConfiguration, context: Context) -> Result<Self, RuntimeError> {
        let config = &context.config;
        if let Some(path) = config.instance.hosts_file.clone()
            && let Some(service) = config.peer(Component::Etcd).service
        {
            crate::cluster::hosts_file::maintain(path, &service.0.to_string());
        }

        Ok(Self {
            binary: UpstreamBinary::new(context.child.program.clone()),
            runs_in_pod: configuration.runs_in_pod(config),
            member: Rc::new(Member::new(configuration, &context)?),
            recovery: Rc::new(Recovery::new(context.clone())),
            volume_lock: RefCell::default(),
            child: Rc::default(),
            tasks: RefCell::default(),
            restart_to_leave: Cell::new(false),
            permanent_tasks: Once::new(),
            context,
        })
    }

    fn child(&self) -> Rc<Child> {
        Rc::clone(&self.child.borrow())
    }

    /// Returns the command for `arguments`, adapted to the `ETCD_*` variables that etcd inherits.
    fn command(&self, arguments: Vec<String>) -> Result<ChildCommand, PrepareError> {
        let child = &self.context.child;
        let inherited = base_process::environment_variables();
        let command = supervisor_flags::with_etcd_environment(arguments, &child.extra_arguments, inherited);
        let supervisor_flags::EtcdCommand { arguments, mut environment } =
            command.map_err(|error| PrepareError {
                what: error.to_string(),
                remedy: "correct the environment of the supervisor".to_owned(),
                source: None,
            })?;

        // etcd connects only to its peers.
        environment.insert(NO_PROXY.to_owned(), "*".to_owned());
        Ok(ChildCommand { program: child.program.clone(), arguments, environment })
    }

    /// Runs the preflight checks and the planner, and returns etcd's arguments.
    async fn prepare_planned_start(&self, progress: &dyn Progress) -> Result<Vec<String>, PrepareError> {
        // Validate the flags before changing anything in the cluster. All kinds of start use the
        // same flags with different values.
        let arguments = Start::on_data(&self.member).arguments(&self.member, &self.context)?;
        let arguments = self.command(arguments)?.arguments;
        let etcd_version =
            self.binary.validate_etcd(&arguments, &self.context.child.extra_arguments, &Silent).await?;

        self.check_volume_is_mounted().await?;
        self.open_volume(progress).await;
        version::wait_until_compatible(&self.member, &self.context.events, etcd_version.into(), progress)
            .await;

        // Restores are accepted only from here on, because a member that still waits for a compatible
        // version could not install the data.
        self.permanent_tasks.call_once(|| {
            self.serve_restores();
            tokio::task::spawn_local(health::monitor_disk(Rc::clone(&self.member), Rc::clone(&self.child)));
        });

        let start = Box::pin(membership::plan_start(&self.member, &self.recovery, progress)).await?;
        self.wait_for_ports(progress).await?;
        self.report_shared_authority();
        start.arguments(&self.member, &self.context)
    }

    /// Checks the trust bundles, which etcd reads only at its start.
    fn report_shared_authority(&self) {
        let Context { paths, child, registry, .. } = &self.context;
        let [clients, peers] = [Authority::Etcd, Authority::EtcdPeer]
            .map(|it| base_fs::read_limited(&paths.trust(it), MAX_BUNDLE_BYTES).unwrap_or_default());
        let has_variable = |name: &str| std::env::var_os(name).is_some_and(|it| !it.is_empty());
        let problem = peer_trust::shared_authority(&clients, &peers, &child.extra_arguments, has_variable);
        registry.problem("peerCA", problem);
    }

    /// Restarts a surplus member on its data. The planner is skipped, because it would not start a
    /// member that is no longer desired. Such a start can neither bootstrap nor join a cluster.
    async fn prepare_restart_to_leave(&self, progress: &dyn Progress) -> Result<Vec<String>, PrepareError> {
        // Leaves most of the shutdown delay for the removal itself.
        let port_timeout = self.context.max_shutdown_delay / 4;
        let start = Start::on_data(&self.member);
        timeout(port_timeout, self.wait_for_ports(progress)).await.map_err(|_elapsed| PrepareError {
            what: format!(
                "cannot restart etcd to leave the cluster: its ports were still in use after {port_timeout:?}"
            ),
            remedy: "the leader's supervisor removes this member if the other members have a quorum"
                .to_owned(),
            source: None,
        })??;
        start.arguments(&self.member, &self.context)
    }

    /// Waits until etcd's ports are free.
    async fn wait_for_ports(&self, progress: &dyn Progress) -> Result<(), PrepareError> {
        for address in self.member.addresses.all() {
            wait_for_port(address, progress).await?;
        }
        Ok(())
    }

    /// Rejects a data directory in the container's own file system. The member would take that for a lost
    /// volume, and lose its data again with each container.
    async fn check_volume_is_mounted(&self) -> Result<(), PrepareError> {
        if !self.runs_in_pod {
            return Ok(());
        }

        let volume = &self.member.volume;
        let is_on_root_mount = volume.blocking(|volume| Ok(base_fs::is_on_root_mount(&volume.root))).await;
        // A check that fails does not block the start.
        if !matches!(is_on_root_mount, Ok(true)) {
            return Ok(());
        }

        Err(PrepareError {
            what: format!("the data directory {} is not on a mounted volume", volume.root.display()),
            remedy: "set instance.dataDirectory to the mountPath of etcd's volume".to_owned(),
            source: None,
        })
    }

    /// Locks the volume, prepares the measurement of its disk, and loads the crash history once.
    async fn open_volume(&self, progress: &dyn Progress) {
        let is_first_process = self.volume_lock.borrow().is_none();
        self.lock_volume(progress).await;

        if let Err(error) = self.member.volume.blocking(VolumeFiles::create_flush_probe).await {
            tracing::warn!(error = base_telemetry::error_chain(&error), "cannot measure the disk");
        }
        if is_first_process {
            self.member.load_crashes().await;
        }
    }

    /// Locks the volume again for each process. Wiping the volume also deletes the lock file, which
    /// `recover` uses to detect a running supervisor.
    async fn lock_volume(&self, progress: &dyn Progress) {
        // This releases the lock of the previous process.
        drop(self.volume_lock.take());

        let foreign_data = ProblemGuard::new(&self.member.status, "foreignData");
        let report_foreign_data = |problem| {
            foreign_data.set(Some(problem));
            // Peers must neither bootstrap a cluster, nor count this volume as lost in a recovery.
            self.member.peer_status.update(|status| status.has_data = Some(true));
        };
        let lock = acquire_lock(&self.member.volume, progress, &report_foreign_data).await;
        self.volume_lock.replace(Some(lock));
    }

    /// Starts the task that serves `pilothouse restore`. It lasts as long as the supervisor, because a
    /// member without data runs no etcd.
    fn serve_restores(&self) {
        match channel::listen(self.context.paths.runtime_directory()) {
            Ok(listener) => {
                let member = Rc::clone(&self.member);
                let child = Rc::clone(&self.child);
                let recovery = Rc::clone(&self.recovery);
                tokio::task::spawn_local(recovery::serve_restores(listener, member, child, recovery));
            }
            Err(error) => tracing::warn!(%error, "cannot listen for `pilothouse restore`"),
        }
    }

    fn spawn_tasks(&self) {
        let member = || Rc::clone(&self.member);
        let restarts = || self.context.restart_requester.clone();

        let mut tasks = self.tasks.borrow_mut();
        tasks.spawn_local(membership::reconcile(member(), self.child()));
        tasks.spawn_local(health::monitor(member(), self.child(), restarts()));
        tasks.spawn_local(defrag::run(member(), self.child(), restarts()));
        tasks.spawn_local(membership::leave_slow_disk(member(), self.child()));
        tasks.spawn_local(rollout::run(member(), self.child()));
        tasks.spawn_local(monitor_memory(member()));
        tasks.spawn_local(lost_volume::run(member(), self.child()));
        tasks.spawn_local(recovery::monitor(member(), self.child(), Rc::clone(&self.recovery)));
    }
}

async fn monitor_memory(member: Rc<Member>) {
    // These only add a hint to the status, so an error counts as no result.
    let largest_resources = async || member.etcd.grpc().await.ok()?.largest_resources().await.ok().flatten();
    Box::pin(memory::monitor(member.status.clone(), async || member.etcd.metrics().await, largest_resources))
        .await;
}

impl Supervised for EtcdSupervisor {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        drop(self.tasks.take());
        self.child.replace(Rc::default());

        let arguments = if self.restart_to_leave.take() {
            Box::pin(self.prepare_restart_to_leave(progress)).await?
        } else {
            Box::pin(self.prepare_planned_start(progress)).await?
        };

        self.spawn_tasks();
        self.command(arguments)
    }

    async fn health(&self) -> Health {
        Box::pin(health::poll(&self.member, &self.child())).await
    }

    async fn can_restart(&self) -> RestartCheck {
        Box::pin(shutdown::check_restart(&self.member, &self.child())).await
    }

    async fn delay_shutdown(&self, progress: &dyn Progress) {
        Box::pin(shutdown::delay(&self.member, &self.child(), progress)).await;

        // Cancel the open health probe, because a stopping etcd waits for open calls.
        drop(self.child().probe.take());
    }

    /// Resolves only if a recovery has abandoned the cluster. In a graceful shutdown, etcd would then
    /// wait up to 14 s for its clients and for another leader, while the API is down.
    async fn shutdown_is_futile(&self) -> String {
        if !self.child().abandoned.get() {
            std::future::pending::<()>().await;
        }
        "a recovery has replaced its cluster".to_owned()
    }

    fn is_kill_planned(&self) -> bool {
        self.child().abandoned.get()
    }

    /// Restarts a member that crashes before it has left the cluster. The kubelet restarts nothing
    /// in a terminating Pod, and of two remaining voters, one cannot remove the other alone. A
    /// member that was removed exits with 0.
    fn restart_after_crash(&self, exit: ChildExit) -> bool {
        let child = self.child();
        let restart = child.leaving.get() && child.has_served() && exit != ChildExit::Exited(0);
        if restart {
            tracing::warn!(
                "etcd exited before this member left the cluster; restarting it to keep the quorum"
            );
            self.restart_to_leave.set(true);
            self.member.peer_status.update(|status| status.restarting_to_leave = true);
        }
        restart
    }

    fn record_exit(&self, description: &str) {
        self.child().exit.replace(description.to_owned());
    }

    async fn on_exit(&self, exit: ChildExit, stopping: bool) {
        let member = &self.member;
        let child = self.child();
        drop(self.tasks.take());

        member.status.signal(|it| {
            it.leader = None;
            it.serving = None;
            it.awaits_etcd = false;
            it.defragmenting = false;
        });
        member.status.problem(health::ACCESS_CHECK, None);
        // An empty text removes the detail.
        for key in ["clusterId", "memberId", "learner", "members"] {
            member.status.detail(key, "");
        }

        let has_crashed = member.status.signals().crashed;
        member.peer_status.update(|status| {
            status.defragmenting = false;
            status.heap_bytes = None;
            status.data_deleted = false;
            status.restarting_to_leave = self.restart_to_leave.get();
            if has_crashed {
                status.last_crash = Some(unix_time());
            }
        });

        if stopping {
            Box::pin(shutdown::confirm_new_leader(member, child.member_id())).await;
        } else if is_crash(exit) || child.abandoned.get() || child.removed.get() {
            // A crash makes the planner query the peers before the next start. A member of an
            // abandoned cluster must do that too, whatever the record says by then, and so must a
            // removed member.
            member.save_crashes(member.crashes().with_crash(unix_time(), child.exit.take())).await;
        }
    }
}
