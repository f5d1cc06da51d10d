//! The layout of a state directory. No I/O.

use std::path::{Path, PathBuf};

use base_names::files;

/// The paths in one state directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatePaths {
    root: PathBuf,
    flags: String,
}

impl StatePaths {
    /// Creates the layout under `root`, which should be absolute because supervisors receive the
    /// paths.
    pub fn new(root: PathBuf) -> Self {
        Self { root, flags: String::new() }
    }

    /// Sets the flags that select this control plane, each with a leading space.
    #[must_use]
    pub(crate) fn with_flags(self, flags: String) -> Self {
        Self { flags, ..self }
    }

    /// Formats `pilothouse ACTION` for a message, with the flags that select this control plane.
    pub fn command(&self, action: &str) -> String {
        format!("pilothouse {action}{}", self.flags)
    }

    /// The flags that select this control plane, each with a leading space.
    pub(crate) fn flags(&self) -> &str {
        &self.flags
    }

    /// The state directory itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The manifest, with the format version, name, settings and ports.
    pub fn manifest(&self) -> PathBuf {
        self.root.join(MANIFEST)
    }

    /// The manifest's path during a purge. Its presence marks all other files for removal.
    pub(crate) fn purged(&self) -> PathBuf {
        self.root.join(PURGED)
    }

    /// The lock file, held by the process that runs the control plane.
    pub fn lock(&self) -> PathBuf {
        self.root.join(LOCK)
    }

    /// The directory of the CA keys. Only the certificate authority reads it.
    pub fn authority(&self) -> PathBuf {
        self.root.join("authority")
    }

    /// The directory of the trust bundles that the certificate authority publishes.
    pub fn trust(&self) -> PathBuf {
        self.root.join(files::TRUST)
    }

    /// The registry of the certificate authority's clients.
    pub fn callers(&self) -> PathBuf {
        self.root.join("callers")
    }

    /// The etcd cluster record, shared by the etcd supervisors.
    pub fn cluster_record(&self) -> PathBuf {
        self.root.join("cluster-record.json")
    }

    /// The record of the last version that all API servers have run at the same time.
    pub fn version_record(&self) -> PathBuf {
        self.root.join("version-record")
    }

    /// The record of the values that the cluster's data and nodes depend on.
    pub fn settings_record(&self) -> PathBuf {
        self.root.join("settings-record.json")
    }

    /// The desired key numbers, which `pilothouse rotate` writes.
    pub fn desired_keys(&self) -> PathBuf {
        self.root.join("desired-keys.json")
    }

    /// The admin kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.root.join("kubeconfig")
    }

    /// The directories that the first start creates before it writes the manifest.
    pub(crate) fn initial_directories(&self) -> [PathBuf; 6] {
        [
            self.run(),
            self.authority(),
            self.trust(),
            self.callers(),
            self.restart_locks(),
            self.root.join(INSTANCES),
        ]
    }

    /// The directory of the pid files.
    pub fn run(&self) -> PathBuf {
        self.root.join("run")
    }

    /// The pid file of an instance's supervisor, or of `pilothouse` itself.
    pub(crate) fn pid_file(&self, instance: &str) -> PathBuf {
        self.run().join(format!("{instance}.json"))
    }

    /// The directory of one instance.
    pub fn instance(&self, instance: &str) -> PathBuf {
        self.root.join(INSTANCES).join(instance)
    }

    /// The configuration of an instance. Each start of `up` writes it again.
    pub fn values(&self, instance: &str) -> PathBuf {
        self.instance(instance).join("values.json")
    }

    /// The token with which an instance authenticates to the certificate authority.
    pub(crate) fn caller_token(&self, instance: &str) -> PathBuf {
        self.instance(instance).join(files::CALLER_TOKEN)
    }

    /// The directory of an instance's certificates, keys and generated configuration.
    pub fn runtime(&self, instance: &str) -> PathBuf {
        self.instance(instance).join("runtime")
    }

    /// The data directory of an etcd member.
    pub fn data(&self, instance: &str) -> PathBuf {
        self.instance(instance).join("data")
    }

    /// The file in which a supervisor explains why it exited.
    pub fn termination_message(&self, instance: &str) -> PathBuf {
        self.instance(instance).join("termination-message")
    }

    /// The directory of the locks that let replicas restart one at a time.
    pub(crate) fn restart_locks(&self) -> PathBuf {
        self.root.join("restart-locks")
    }

    /// The log file with an instance's stdout and stderr.
    pub fn log(&self, instance: &str) -> PathBuf {
        self.instance(instance).join("log")
    }

    /// The log file from before the last rotation.
    pub(crate) fn rotated_log(&self, instance: &str) -> PathBuf {
        self.instance(instance).join("log.1")
    }
}

/// The instance name under which `pilothouse` itself has a log, a token and a pid file.
pub const SELF: &str = "pilothouse";
/// The file that identifies a state directory.
pub(crate) const MANIFEST: &str = "pilothouse.json";
pub(crate) const PURGED: &str = "purged.json";
const INSTANCES: &str = "instances";
pub(crate) const LOCK: &str = "lock";
