//! Parses and renders the command lines of the misbehaving child and the test supervisor.

use std::path::PathBuf;

use clap::Args;

/// The child's faults. By default it is ready immediately and exits with code 0 on SIGTERM.
#[derive(Debug, Clone, Default, Args)]
pub struct Misbehavior {
    /// File that records the start, each SIGTERM and the end of the shutdown
    #[arg(long)]
    pub record: Option<PathBuf>,
    /// Socket on which to answer health probes
    #[arg(long)]
    pub health_socket: Option<PathBuf>,
    /// Become ready only when this file exists
    #[arg(long)]
    pub ready_by: Option<PathBuf>,
    /// Do not answer probes while this file exists
    #[arg(long)]
    pub hung_by: Option<PathBuf>,
    /// If this file does not exist, create it and never answer probes
    #[arg(long)]
    pub hang_once: Option<PathBuf>,
    /// Exit after this many milliseconds
    #[arg(long)]
    pub exit_after: Option<u64>,
    /// Exit code for --exit-after
    #[arg(long, default_value_t = 0)]
    pub exit_code: i32,
    /// Signal to raise for --exit-after, instead of exiting with a code
    #[arg(long)]
    pub die_by: Option<i32>,
    /// Ignore SIGTERM
    #[arg(long)]
    pub ignore_terminate: bool,
    /// Milliseconds from SIGTERM to exit
    #[arg(long, default_value_t = 0)]
    pub drain: u64,
    /// After SIGTERM, do not exit until this file exists
    #[arg(long)]
    pub drained_by: Option<PathBuf>,
    /// Exit code after SIGTERM
    #[arg(long, default_value_t = 0)]
    pub drain_exit_code: i32,
    /// Raise SIGTERM after the shutdown, as etcd does
    #[arg(long)]
    pub drain_by_signal: bool,
    /// Start an orphan that ignores SIGTERM, and write its PID to this file
    #[arg(long)]
    pub orphan: Option<PathBuf>,
    /// Number of orphans to start that exit immediately
    #[arg(long, default_value_t = 0)]
    pub short_orphans: u32,
}

/// The settings of the test supervisor.
#[derive(Debug, Clone, Default, Args)]
pub struct SupervisorArguments {
    /// File to which the status document is written continuously
    #[arg(long)]
    pub status: Option<PathBuf>,
    /// File that records each call of `on_exit`
    #[arg(long)]
    pub exit_record: Option<PathBuf>,
    /// File for the termination message
    #[arg(long)]
    pub termination_message: Option<PathBuf>,
    /// The child's health socket
    #[arg(long)]
    pub child_socket: Option<PathBuf>,
    /// Start the child only when this file exists
    #[arg(long)]
    pub prepared_by: Option<PathBuf>,
    /// Delay SIGTERM until this file exists
    #[arg(long)]
    pub released_by: Option<PathBuf>,
    /// How often to restart a child that is killed during the shutdown delay
    #[arg(long, default_value_t = 0)]
    pub restarts_during_delay: u32,
    /// Milliseconds after SIGTERM at which waiting becomes futile
    #[arg(long)]
    pub futile_after: Option<u64>,
    /// Milliseconds from SIGTERM to SIGKILL
    #[arg(long, default_value_t = 10_000)]
    pub shutdown_timeout: u64,
    /// Longest shutdown delay in milliseconds
    #[arg(long, default_value_t = 10_000)]
    pub max_shutdown_delay: u64,
    /// Milliseconds after which an unresponsive child counts as hung
    #[arg(long, default_value_t = 30_000)]
    pub liveness_timeout: u64,
    /// Milliseconds that a child may take to answer its first probe
    #[arg(long, default_value_t = 240_000)]
    pub startup_timeout: u64,
    /// Milliseconds after SIGKILL at which a surviving child fails liveness
    #[arg(long, default_value_t = 60_000)]
    pub kill_timeout: u64,
    /// Treat termination by SIGTERM as a clean exit
    #[arg(long)]
    pub sigterm_is_clean: bool,
    /// Drop the driver's future when this file exists
    #[arg(long)]
    pub dropped_by: Option<PathBuf>,
}

impl Misbehavior {
    /// Renders the child's arguments.
    pub fn arguments(&self) -> Vec<String> {
        let mut line = Line::default();
        line.path("--record", self.record.as_ref());
        line.path("--health-socket", self.health_socket.as_ref());
        line.path("--ready-by", self.ready_by.as_ref());
        line.path("--hung-by", self.hung_by.as_ref());
        line.path("--hang-once", self.hang_once.as_ref());
        line.value("--exit-after", self.exit_after);
        line.value("--exit-code", Some(self.exit_code));
        line.value("--die-by", self.die_by);
        line.flag("--ignore-terminate", self.ignore_terminate);
        line.value("--drain", Some(self.drain));
        line.path("--drained-by", self.drained_by.as_ref());
        line.value("--drain-exit-code", Some(self.drain_exit_code));
        line.flag("--drain-by-signal", self.drain_by_signal);
        line.path("--orphan", self.orphan.as_ref());
        line.value("--short-orphans", Some(self.short_orphans));
        line.0
    }
}

impl SupervisorArguments {
    /// Returns timeouts that keep tests short but tolerate a busy machine.
    pub fn short() -> Self {
        Self {
            shutdown_timeout: 10_000,
            max_shutdown_delay: 10_000,
            liveness_timeout: 30_000,
            startup_timeout: 240_000,
            kill_timeout: 60_000,
            ..Self::default()
        }
    }

    /// Renders the test supervisor's arguments.
    pub fn arguments(&self) -> Vec<String> {
        let mut line = Line::default();
        line.path("--status", self.status.as_ref());
        line.path("--exit-record", self.exit_record.as_ref());
        line.path("--termination-message", self.termination_message.as_ref());
        line.path("--child-socket", self.child_socket.as_ref());
        line.path("--prepared-by", self.prepared_by.as_ref());
        line.path("--released-by", self.released_by.as_ref());
        line.value("--restarts-during-delay", Some(self.restarts_during_delay));
        line.value("--futile-after", self.futile_after);
        line.value("--shutdown-timeout", Some(self.shutdown_timeout));
        line.value("--max-shutdown-delay", Some(self.max_shutdown_delay));
        line.value("--liveness-timeout", Some(self.liveness_timeout));
        line.value("--startup-timeout", Some(self.startup_timeout));
        line.value("--kill-timeout", Some(self.kill_timeout));
        line.flag("--sigterm-is-clean", self.sigterm_is_clean);
        line.path("--dropped-by", self.dropped_by.as_ref());
        line.0
    }
}

#[derive(Default)]
struct Line(Vec<String>);

impl Line {
    fn path(&mut self, name: &str, path: Option<&PathBuf>) {
        self.value(name, path.map(|path| path.display()));
    }

    fn value(&mut self, name: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.0.push(format!("{name}={}", value.to_string()));
        }
    }

    fn flag(&mut self, name: &str, set: bool) {
        if set {
            self.0.push(name.to_owned());
        }
    }
}
