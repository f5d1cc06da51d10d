//! The target, size and duration of the load.

use std::path::PathBuf;
use std::time::Duration;

/// The relative weights of the request kinds. A client with nothing to delete writes instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mix {
    /// GETs of one object.
    pub reads: u32,
    /// Lists of all objects.
    pub lists: u32,
    /// POSTs and PUTs.
    pub writes: u32,
    /// DELETEs.
    pub deletes: u32,
}

impl Mix {
    pub(crate) fn total(self) -> u32 {
        (self.reads + self.lists + self.writes + self.deletes).max(1)
    }
}

impl Default for Mix {
    fn default() -> Self {
        Self { reads: 60, lists: 5, writes: 30, deletes: 5 }
    }
}

/// The settings of a run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// A kubeconfig with a client certificate or a token. Credential plugins are not supported.
    pub kubeconfig: PathBuf,
    /// `HOST:PORT` addresses that new connections use round-robin. Empty: the kubeconfig's server.
    pub servers: Vec<String>,
    /// The namespace that the run creates and deletes.
    pub namespace: String,
    /// Clients that reuse their connection.
    pub clients: usize,
    /// Clients that make a new connection for every request.
    pub fresh_clients: usize,
    /// Total requests per second.
    pub rate: f64,
    /// The weights of the request kinds.
    pub mix: Mix,
    /// The number of watches, each with its own connection.
    pub watches: usize,
    /// Whether each watch selects a tenth of the objects by label, instead of all objects.
    pub selective_watches: bool,
    /// The time after which the load stops automatically.
    pub duration: Duration,
    /// The time after which a request without a response counts as failed.
    pub request_timeout: Duration,
    /// How long to retry the setup and the final checks, which fail while the server is down.
    pub check_timeout: Duration,
    /// The leader leases in kube-system to monitor.
    pub leases: Vec<String>,
    /// Whether the server shares a disk with the temporary directory. If so, the stall meter also
    /// measures small synchronous writes.
    pub shares_disk: bool,
}

impl Settings {
    /// Returns the default load: 20 clients, 200 requests/s and 50 watches.
    pub fn new(kubeconfig: impl Into<PathBuf>) -> Self {
        Self {
            kubeconfig: kubeconfig.into(),
            servers: Vec::new(),
            namespace: format!("disruption-{:08x}", rand::random::<u32>()),
            clients: 18,
            fresh_clients: 2,
            rate: 200.0,
            mix: Mix::default(),
            watches: 50,
            selective_watches: false,
            duration: Duration::from_secs(60),
            request_timeout: Duration::from_secs(10),
            check_timeout: Duration::from_secs(60),
            leases: ["kube-controller-manager", "kube-scheduler"].map(str::to_owned).to_vec(),
            shares_disk: false,
        }
    }

    /// Returns a load for tests that share two cores with the server: 8 clients, 40 requests/s and
    /// 6 watches, for at most ten minutes.
    pub fn light(kubeconfig: impl Into<PathBuf>) -> Self {
        Self {
            clients: 6,
            fresh_clients: 2,
            rate: 40.0,
            watches: 6,
            duration: Duration::from_secs(600),
            shares_disk: true,
            ..Self::new(kubeconfig)
        }
    }
}
