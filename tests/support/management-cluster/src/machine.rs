//! Controls a machine from the host: starts it, sends it commands, runs programs in it and kills
//! it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{Output, ProcessIdentity, Signal, Spawn};

use crate::command::{Command, CommandOutput};
use crate::control;
use crate::error::{ClusterError, Result};
use crate::layout::{Layout, MachineLayout};
use crate::options::find;
use crate::specification::{MachineSpecification, read_json};

/// A start takes milliseconds. This timeout allows for a fully loaded host.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone)]
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) layout: MachineLayout,
}

impl Machine {
    pub(crate) fn new(layout: &Layout, name: &str) -> Self {
        Self { name: name.to_owned(), layout: layout.machine(name) }
    }

    /// Starts the binary `init` as the machine's PID 1 and waits until it accepts commands.
    pub(crate) async fn start(&self, init: &Path, specification: &MachineSpecification) -> Result<()> {
        let layout = &self.layout;
        for directory in [layout.logs(), layout.configuration()] {
            base_fs::create_private_directory(&directory)?;
        }

        // Remove the files of an earlier boot.
        for stale in [layout.control_socket(), layout.identity()] {
            let _absent = std::fs::remove_file(stale);
        }
        specification.write(&layout.specification())?;

        // With --kill-child, killing the `unshare` process kills the machine too.
        let child = Spawn::new(find("unshare")?)
            .arguments(["--fork", "--kill-child", "--pid", "--mount", "--uts", "--ipc", "--"])
            .arguments([init.as_os_str(), OsStr::new("init"), layout.specification().as_os_str()])
            .output(Output::Append(layout.init_log()))
            .own_session()
            .death_signal(None)
            .allow_any_thread()
            .start()
            .map_err(|source| ClusterError::Start { machine: self.name.clone(), source: source.into() })?;
        // The machine must outlive this process, and dropping the handle would kill it.
        std::mem::forget(child);

        let started = async {
            while self.send_command("status").await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(START_TIMEOUT, started).await.is_err() {
            self.send_command("status").await?;
        }
        Ok(())
    }

    /// Whether the machine's init is running.
    pub(crate) fn is_alive(&self) -> bool {
        self.identity().is_ok_and(|identity| identity.is_alive().unwrap_or(false))
    }

    /// The host pid of the machine's init.
    pub(crate) fn pid(&self) -> Result<u32> {
        let identity = self.identity()?;
        if identity.is_alive()? {
            Ok(identity.pid)
        } else {
            Err(ClusterError::Node { node: self.name.clone(), problem: "is not running".to_owned() })
        }
    }

    /// The machine's network namespace, as a path for setns(2).
    pub(crate) fn network(&self) -> Result<PathBuf> {
        Ok(PathBuf::from(format!("/proc/{}/ns/net", self.pid()?)))
    }

    fn identity(&self) -> Result<ProcessIdentity> {
        read_json(&self.layout.identity())
    }

    /// Kills init, and with it every process of the machine. Does nothing if it is already dead.
    pub(crate) async fn kill(&self) -> Result<()> {
        let Ok(identity) = self.identity() else { return Ok(()) };
        let Some(process) = identity.open()? else { return Ok(()) };
        let failed = || ClusterError::path("kill", self.layout.identity());
        process.signal(Signal::SIGKILL).map_err(failed())?;
        process.exited().await.map_err(failed())
    }

    /// Kills the machine like a power cut. The link goes down first, because the kernel would
    /// otherwise tell every peer that its connection is closed.
    pub(crate) async fn power_off(&self) -> Result<()> {
        if self.is_alive() {
            self.in_network("ip")?.arguments(["link", "set", "eth0", "down"]).run().await?;
        }
        self.kill().await
    }

    /// Sends a command to init and returns the response.
    pub(crate) async fn send_command(&self, command: &str) -> Result<String> {
        let socket = self.layout.control_socket();
        match control::send_command(&socket, command).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(answer)) => Err(ClusterError::Rejected {
                machine: self.name.clone(),
                request: command.to_owned(),
                answer,
            }),
            Err(source) => Err(ClusterError::NoResponse {
                machine: self.name.clone(),
                socket,
                log: self.layout.init_log(),
                source,
            }),
        }
    }

    /// A command that runs in all of the machine's namespaces.
    pub(crate) fn inside(&self, program: impl AsRef<OsStr>) -> Result<Command> {
        self.within(&["--mount", "--uts", "--ipc", "--net", "--pid"], program)
    }

    /// A command that runs only in the machine's network namespace.
    pub(crate) fn in_network(&self, program: impl AsRef<OsStr>) -> Result<Command> {
        self.within(&["--net"], program)
    }

    fn within(&self, namespaces: &[&str], program: impl AsRef<OsStr>) -> Result<Command> {
        let pid = self.pid()?;
        Ok(Command::system("nsenter")?
            .arguments(["--target", &pid.to_string()])
            .arguments(namespaces)
            .arguments([OsStr::new("--"), program.as_ref()]))
    }

    /// Runs a program in the machine to completion.
    pub(crate) async fn execute(
        &self,
        program: impl AsRef<OsStr>,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Result<CommandOutput> {
        self.inside(program)?.arguments(arguments).run().await
    }
}
