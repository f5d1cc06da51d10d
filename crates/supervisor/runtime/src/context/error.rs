//! Fatal errors. Temporary failures are retried and never appear here.

/// An error that terminates the process. Except for [`Self::Supervision`], the exit code is 78
/// (`EX_CONFIG`): a restart would fail again.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum RuntimeError {
    /// A setting is invalid.
    #[error("{what}; {remedy}")]
    Setting {
        /// The problem, including the object that it affects.
        what: String,
        remedy: String,
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// A key is unknown, missing or invalid.
    #[error(transparent)]
    Config(#[from] crate::config::ConfigError),
    /// Logging cannot be set up.
    #[error(transparent)]
    Telemetry(#[from] base_telemetry::TelemetryError),
    /// The health address cannot be bound.
    #[error(transparent)]
    Health(#[from] net::health::BindError),
    /// The client for other replicas' health endpoints cannot be created.
    #[error(transparent)]
    HealthClient(#[from] net::health::HealthClientError),
    /// The runtime directory cannot be written.
    #[error(transparent)]
    File(#[from] base_fs::FileError),
    /// Certificates cannot be obtained.
    #[error(transparent)]
    Certificates(#[from] pki_certificates::RenewerError),
    /// A setting needs the management cluster, and no client can be created.
    #[error(transparent)]
    Management(#[from] net::management_api::ManagementError),
    /// Signal handlers could not be installed.
    #[error(transparent)]
    Signals(#[from] base_process::SignalError),
    /// The async runtime cannot start, or the hostname cannot be read.
    #[error("cannot set up the process")]
    Process(#[source] std::io::Error),
    /// The child cannot be started or kept running.
    #[error("{reason}")]
    Supervision {
        /// The supervisor's exit code, which is not 0.
        code: u8,
        reason: String,
    },
}

impl RuntimeError {
    /// Returns the error for a failure to bind the loopback port of the child's proxy.
    pub fn proxy_port(source: std::io::Error) -> Self {
        Self::Setting {
            what: "cannot bind a loopback port for the child's proxy".to_owned(),
            remedy: "free a port on 127.0.0.1, or widen net.ipv4.ip_local_port_range".to_owned(),
            source: Some(Box::new(source)),
        }
    }

    /// Returns the error for an invalid setting.
    pub fn setting(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Setting { what: what.into(), remedy: remedy.into(), source: None }
    }
}
