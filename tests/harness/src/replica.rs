//! The processes of one replica, and access to their flags, files and ports.
//!
//! Everything goes through /proc, so it works the same on one machine and in a Pod.

use std::net::Ipv4Addr;
use std::path::Path;

use base_process::ProcessHandle;

use crate::fault::Role;
use crate::network::Address;
use crate::open_process;

/// A local instance or a Pod.
#[derive(Debug, Clone)]
pub struct Replica {
    /// The name of its row in the status.
    pub name: String,
    /// The pid of its supervisor on this machine, if that runs.
    pub supervisor: Option<u32>,
    /// The pid of its child on this machine, if that runs.
    pub child: Option<u32>,
}

impl Replica {
    /// Opens one of the processes. Returns `None` if it is not running.
    #[must_use]
    pub fn process(&self, role: Role) -> Option<ProcessHandle> {
        open_process(match role {
            Role::Child => self.child?,
            Role::Supervisor => self.supervisor?,
        })
    }

    /// Returns the child's command line.
    pub fn arguments(&self) -> Result<Vec<String>, String> {
        self.read_list("cmdline")
    }

    /// Returns the child's environment as `NAME=VALUE` entries.
    pub fn environment(&self) -> Result<Vec<String>, String> {
        self.read_list("environ")
    }

    /// Returns the value of the child's `--NAME=VALUE`.
    pub fn flag(&self, name: &str) -> Result<String, String> {
        let prefix = format!("--{name}=");
        let value = self.arguments()?.iter().find_map(|word| Some(word.strip_prefix(&prefix)?.to_owned()));
        value.ok_or_else(|| format!("{} has no --{name}", self.name))
    }

    /// Reads the file that one of the child's flags names.
    pub fn file(&self, flag: &str) -> Result<Vec<u8>, String> {
        self.file_at(Path::new(&self.flag(flag)?))
    }

    /// Reads the file that the child sees at the absolute `path`.
    pub fn file_at(&self, path: &Path) -> Result<Vec<u8>, String> {
        self.read(&format!("root{}", path.display()))
    }

    /// Returns the address of a port on the replica's loopback interface.
    pub fn address(&self, port: &str) -> Result<Address, String> {
        let pid = self.supervisor.ok_or_else(|| format!("{} is not running", self.name))?;
        let port = port.parse().map_err(|_| format!("{port} is not a port"))?;
        let network = Some(format!("/proc/{pid}/ns/net").into());
        Ok(Address { network, socket: (Ipv4Addr::LOCALHOST, port).into() })
    }

    fn read_list(&self, file: &str) -> Result<Vec<String>, String> {
        Ok(String::from_utf8_lossy(&self.read(file)?).split_terminator('\0').map(str::to_owned).collect())
    }

    fn read(&self, file: &str) -> Result<Vec<u8>, String> {
        let pid = self.child.ok_or_else(|| format!("{} has no child", self.name))?;
        std::fs::read(format!("/proc/{pid}/{file}"))
            .map_err(|error| format!("{file} of {}: {error}", self.name))
    }
}
