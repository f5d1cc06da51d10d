//! Starts a machine's containerd and loads images into it.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use crate::command::Command;
use crate::error::{ClusterError, Result};
use crate::images;
use crate::machine::Machine;
use crate::node_configuration::CONTAINERD_SOCKET;
use crate::options::{Binaries, SYSTEM_PATH};
use crate::specification::ServiceSpecification;

const SERVICE: &str = "containerd";
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The containerd of one machine.
pub(crate) struct Containerd<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) binaries: &'a Binaries,
}

impl Containerd<'_> {
    /// The service, which reads containerd.toml in the machine's configuration directory.
    pub(crate) fn service(&self) -> ServiceSpecification {
        let tools = &self.binaries.node_tools;
        let file = self.machine.layout.configuration().join("containerd.toml");
        ServiceSpecification::new(SERVICE, tools.join(SERVICE), [format!("--config={}", file.display())])
            .environment("PATH", format!("{}:{SYSTEM_PATH}", tools.display()))
    }

    /// Starts the service and waits until it responds.
    pub(crate) async fn start(&self) -> Result<()> {
        self.machine.send_command(&format!("start {SERVICE}")).await?;
        let deadline = tokio::time::Instant::now() + START_TIMEOUT;
        loop {
            let Err(error) = self.ctr()?.arguments(["version"]).run().await else { return Ok(()) };
            if tokio::time::Instant::now() >= deadline {
                return Err(ClusterError::Timeout {
                    what: format!("containerd of {}", self.machine.name),
                    timeout: START_TIMEOUT,
                    last_seen: error.to_string(),
                    logs: self.machine.layout.logs(),
                });
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Imports an OCI archive. Layers that are already present are skipped.
    pub(crate) async fn load(&self, archive: &Path) -> Result<()> {
        let import = self.ctr()?.arguments([OsStr::new("images"), OsStr::new("import"), archive.as_os_str()]);
        import.timeout(Duration::from_secs(300)).run().await.map(drop)
    }

    /// Gives a loaded image another name.
    pub(crate) async fn tag(&self, reference: &str, alias: &str) -> Result<()> {
        self.ctr()?.arguments(["images", "tag", "--force", reference, alias]).run().await.map(drop)
    }

    fn ctr(&self) -> Result<Command> {
        let ctr = self.machine.inside(self.binaries.node_tools.join("ctr"))?;
        Ok(ctr.arguments(["--address", CONTAINERD_SOCKET, "--namespace", images::NAMESPACE]))
    }
}
