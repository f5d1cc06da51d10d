//! The builder that spawns a [`Child`].

use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::fcntl::OFlag;
use nix::sys::signal::Signal;
use nix::unistd::Pid;

#[cfg(target_os = "linux")]
use crate::before_exec::{OwnHostname, Plan, Step, read_failed_step};
#[cfg(target_os = "linux")]
use crate::file_capabilities::has_capabilities;
use crate::{Child, Relay, orphans};

/// The destination of a child's standard output and standard error. Standard input is `/dev/null`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Output {
    /// The parent's streams.
    #[default]
    Inherit,
    /// The end of this file, which is created with mode 0600.
    Append(PathBuf),
    /// `/dev/null`.
    Discard,
}

/// A builder for a child process.
///
/// The child gets its own process group, so that Ctrl-C in a terminal reaches only the parent. It
/// starts with an empty signal mask and default dispositions. By default it receives SIGKILL when
/// the spawning thread exits.
#[derive(Debug, Clone)]
pub struct Spawn {
    program: PathBuf,
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    removed_prefixes: Vec<String>,
    working_directory: Option<PathBuf>,
    output: Output,
    hostname: Option<String>,
    death_signal: Option<Signal>,
    own_session: bool,
    from_any_thread: bool,
}

/// A child could not be started. No process is left running.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum SpawnError {
    /// fork or exec failed.
    #[error("cannot execute {program}", program = program.display())]
    Execute {
        program: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The executable has file capabilities that are not in this process's bounding set.
    #[error(
        "cannot execute {program}: it has file capabilities that this process lacks; in a Pod, add them with \
         securityContext.capabilities.add (kube-apiserver in the upstream image needs NET_BIND_SERVICE)",
        program = program.display()
    )]
    Capabilities {
        program: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Setting a hostname needs privileges or user namespaces. Start the child without one instead.
    #[error("cannot set the hostname {hostname} for a process: UTS namespaces are not allowed here")]
    Hostname {
        hostname: String,
        #[source]
        source: io::Error,
    },
    /// The output file cannot be opened.
    #[error("cannot open {path} for the output of a process", path = path.display())]
    OutputFile {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Setting up the session, the death signal, a pipe or the pidfd failed.
    #[error("cannot set up a process for {program}", program = program.display())]
    SetUp {
        program: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The caller is not the main thread, and the death signal fires when the spawning thread
    /// exits.
    #[error("cannot start {program} from a thread that may exit before it", program = program.display())]
    Thread { program: PathBuf },
}

impl SpawnError {
    /// Returns whether a retry with the same files and settings would fail again.
    pub fn is_permanent(&self) -> bool {
        use nix::libc::{EACCES, EISDIR, ELOOP, ENAMETOOLONG, ENOENT, ENOEXEC, ENOTDIR, EPERM};
        match self {
            #[cfg(target_os = "linux")]
            Self::Execute { source, .. } if source.raw_os_error() == Some(nix::libc::ELIBBAD) => true,
            Self::Execute { source, .. } => matches!(
                source.raw_os_error(),
                Some(EACCES | EISDIR | ELOOP | ENAMETOOLONG | ENOENT | ENOEXEC | ENOTDIR | EPERM)
            ),
            Self::Capabilities { .. } | Self::Hostname { .. } | Self::Thread { .. } => true,
            Self::OutputFile { .. } | Self::SetUp { .. } => false,
        }
    }

    /// Returns whether the executable does not exist. Shells use exit code 127 for this case.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Execute { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

impl Spawn {
    /// Creates a builder for the executable at the path `program`.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self {
            program: program.into(),
            arguments: Vec::new(),
            environment: Vec::new(),
            removed_prefixes: Vec::new(),
            working_directory: None,
            output: Output::default(),
            hostname: None,
            death_signal: Some(Signal::SIGKILL),
            own_session: false,
            from_any_thread: false,
        }
    }

    /// Adds arguments. They must not contain secrets, because every user can read them.
    #[must_use]
    pub fn arguments(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().to_owned()));
        self
    }

    /// Sets a variable on top of the inherited environment.
    #[must_use]
    pub fn environment(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.environment.push((name.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Removes the inherited variables whose names start with `prefix`.
    #[must_use]
    pub fn withhold_environment(mut self, prefix: &str) -> Self {
        self.removed_prefixes.push(prefix.to_owned());
        self
    }

    /// Sets the child's working directory.
    #[must_use]
    pub fn working_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.working_directory = Some(directory.into());
        self
    }

    /// Sets the destination of the child's output. The default is [`Output::Inherit`].
    #[must_use]
    pub fn output(mut self, output: Output) -> Self {
        self.output = output;
        self
    }

    /// Sets a hostname of at most 64 bytes in a new UTS namespace. An unprivileged parent also
    /// creates a user namespace with the same IDs.
    #[must_use]
    pub fn hostname(mut self, hostname: impl Into<String>) -> Self {
        self.hostname = Some(hostname.into());
        self
    }

    /// Sets the signal that the child receives when the spawning thread exits. `None` lets the
    /// child outlive its parent.
    ///
    /// The kernel clears the death signal when a non-root user executes a file with capabilities.
    /// In a Pod such a child still dies with the supervisor, which is PID 1.
    #[must_use]
    pub fn death_signal(mut self, signal: Option<Signal>) -> Self {
        self.death_signal = signal;
        self
    }

    /// Starts the child in a new session without a terminal, for background processes.
    #[must_use]
    pub fn own_session(mut self) -> Self {
        self.own_session = true;
        self
    }

    /// Allows spawning from a thread other than the main thread.
    ///
    /// The caller must ensure that the thread outlives the child. tokio's blocking threads do not:
    /// they exit after 10s of idleness.
    #[must_use]
    pub fn allow_any_thread(mut self) -> Self {
        self.from_any_thread = true;
        self
    }

    /// Returns the path of the executable.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Starts the child and returns once exec has succeeded. Requires a tokio runtime with I/O.
    pub fn start(&self) -> Result<Child, SpawnError> {
        let Some(file) = self.open_output()? else {
            return self.start_with(Stdio::inherit(), Stdio::inherit());
        };
        let duplicate = file.try_clone().map_err(|error| self.set_up_error(error))?;
        self.start_with(file.into(), duplicate.into())
    }

    /// Like [`Self::start`], and calls `observe` on another thread with each line that the child
    /// writes to standard error. The lines still reach the [`Output`].
    pub fn start_observed(
        &self,
        observe: impl FnMut(&[u8]) + Send + 'static,
    ) -> Result<(Child, Relay), SpawnError> {
        // The relay writes to a duplicate of standard error, because `io::stderr` has a lock that a
        // stalled write would hold.
        let (stdout, destination) = match self.open_output()? {
            None => (Stdio::inherit(), io::stderr().as_fd().try_clone_to_owned().map(File::from)),
            Some(file) => {
                let duplicate = file.try_clone();
                (file.into(), duplicate)
            }
        };

        let relay = destination.and_then(|destination| Relay::start(destination, observe));
        let (relay, stderr) = relay.map_err(|error| self.set_up_error(error))?;
        Ok((self.start_with(stdout, stderr)?, relay))
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn start_with(&self, _stdout: Stdio, _stderr: Stdio) -> Result<Child, SpawnError> {
        Err(self.set_up_error(io::ErrorKind::Unsupported.into()))
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn start_with(&self, stdout: Stdio, stderr: Stdio) -> Result<Child, SpawnError> {
        if self.death_signal.is_some() && !self.from_any_thread && !is_main_thread() {
            return Err(SpawnError::Thread { program: self.program.clone() });
        }
        // Without a runtime, `Child::adopt` would panic after the child has started.
        tokio::runtime::Handle::try_current().map_err(|error| self.set_up_error(io::Error::other(error)))?;

        let (step_reader, step_writer) = nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)
            .map_err(|errno| self.set_up_error(errno.into()))?;
        let mut command = self.command(step_writer);
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr);

        let pid = orphans::register(|| command.spawn().map(|child| child.id().cast_signed()))
            .map_err(|source| self.explain(read_failed_step(step_reader.as_fd()), source))?;
        Child::adopt(pid).map_err(|source| {
            // The PID is still valid because the child is not reaped. A sweep reaps it as an
            // orphan.
            let _ = nix::sys::signal::kill(Pid::from_raw(pid), Signal::SIGKILL);
            orphans::forget(pid);
            self.set_up_error(source)
        })
    }

    #[cfg(target_os = "linux")]
    fn command(&self, failed_step: OwnedFd) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments);

        for (name, _value) in std::env::vars_os() {
            let name_bytes = name.as_encoded_bytes();
            if self.removed_prefixes.iter().any(|prefix| name_bytes.starts_with(prefix.as_bytes())) {
                command.env_remove(&name);
            }
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));

        if let Some(directory) = &self.working_directory {
            command.current_dir(directory);
        }
        if !self.own_session {
            command.process_group(0);
        }

        let plan = Plan {
            death_signal: self.death_signal,
            own_session: self.own_session,
            hostname: self.hostname.as_deref().map(OwnHostname::new),
            parent: nix::unistd::getpid(),
            failed_step,
        };
        // SAFETY: `run` makes only async-signal-safe calls, and its inputs are already allocated.
        unsafe { command.pre_exec(move || plan.run()) };
        command
    }

    /// Returns `None` if the child inherits the parent's streams.
    fn open_output(&self) -> Result<Option<File>, SpawnError> {
        let (path, create) = match &self.output {
            Output::Inherit => return Ok(None),
            Output::Discard => (Path::new("/dev/null"), false),
            Output::Append(path) => (path.as_path(), true),
        };
        let file = OpenOptions::new().append(true).create(create).mode(0o600).open(path);
        file.map(Some).map_err(|source| SpawnError::OutputFile { path: path.to_owned(), source })
    }

    /// Chooses the error for a failed spawn. Without a failed setup `step`, fork or exec has failed.
    #[cfg(target_os = "linux")]
    fn explain(&self, step: Option<Step>, source: io::Error) -> SpawnError {
        match (step, &self.hostname) {
            (Some(Step::Hostname), Some(hostname)) => {
                SpawnError::Hostname { hostname: hostname.clone(), source }
            }
            (Some(_), _) => self.set_up_error(source),
            (None, _) => {
                let program = self.program.clone();
                if source.raw_os_error() == Some(nix::libc::EPERM) && has_capabilities(&program) {
                    SpawnError::Capabilities { program, source }
                } else {
                    SpawnError::Execute { program, source }
                }
            }
        }
    }

    fn set_up_error(&self, source: io::Error) -> SpawnError {
        SpawnError::SetUp { program: self.program.clone(), source }
    }
}

#[cfg(target_os = "linux")]
fn is_main_thread() -> bool {
    nix::unistd::gettid() == nix::unistd::getpid()
}

/// Returns the variables that children inherit. Bytes that are not UTF-8 are replaced.
pub fn environment_variables() -> impl Iterator<Item = (String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(move |(name, value)| (text(name), text(value)))
}
