//! Derives the settings that all supervisors and services share from the configuration.

use base_names::{Component, is_dns_label, ports};

use crate::config::process::{Location, Replica};
use crate::config::{Config, ConfigError, ensure, required};
use crate::context::Credentials;
use crate::context::error::RuntimeError;
use crate::context::replicas::Replicas;
use crate::credentials::files::inputs::{self, FileInput};
use crate::lifecycle::Configuration;

/// The validated identity and peers of a process.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) component: Component,
    pub(crate) instance: String,
    /// `None` if all credentials come from files.
    pub(crate) authority: Option<AuthoritySettings>,
    pub(crate) files: Vec<FileInput>,
    pub(crate) replicas: Replicas,
}

/// Where a process finds the certificate authority.
#[derive(Debug)]
pub(crate) struct AuthoritySettings {
    pub(crate) url: String,
    /// The location of its trust bundles.
    pub(crate) trust: Location,
}

impl Settings {
    /// Validates the shared settings. `files` replaces `credentials.files` if the child's flags name
    /// the credentials.
    pub(crate) fn new(
        component: Component,
        config: &Config,
        credentials: &Credentials,
        files: Option<Vec<FileInput>>,
    ) -> Result<Self, RuntimeError> {
        let instance = instance_name(config)?;
        let replicas = other_replicas(component, config, &instance)?;
        let authority = certificate_authority(config)?;
        let files = match files {
            Some(files) => files,
            None => inputs::from_config(config, credentials, &instance)?,
        };
        Ok(Self { component, instance, authority, files, replicas })
    }
}

/// Returns where `instance` finds the other replicas of its component.
fn other_replicas(component: Component, config: &Config, instance: &str) -> Result<Replicas, ConfigError> {
    let peer = config.peer(component);
    if !peer.single
        && let Some(service) = peer.service_at(ports::HEALTH)
    {
        let own = config.instance.addresses.clone();
        ensure(!own.is_empty(), "instance.addresses", "missing; set it to the Pod's status.podIPs")?;
        return Ok(Replicas::Service { service: service.into(), own });
    }

    // Without a list, the instance counts as alone. An adopted API server later sends the replicas that
    // it discovers through this channel.
    if peer.replicas.is_empty() {
        return Ok(Replicas::Discovered(tokio::sync::watch::Sender::new(Some(Vec::new()))));
    }

    let others = peer.replicas.iter().filter(|it| it.name != instance);
    Ok(Replicas::Listed(others.filter_map(Replica::health_url).collect()))
}

/// Returns the URL of the certificate authority and the location of its trust bundles. Each of the
/// two keys needs the other.
fn certificate_authority(config: &Config) -> Result<Option<AuthoritySettings>, ConfigError> {
    if !config.has_authority() && config.state.trust.is_none() {
        return Ok(None);
    }

    let url = config.url_of(Component::CertificateAuthority)?;
    let trust = required(config.state.trust.clone(), "state.trust", "the location of the trust bundles")?;
    Ok(Some(AuthoritySettings { url, trust }))
}

/// Returns `instance.name` or the hostname. It must be a DNS label, because it appears in
/// certificates and Leases.
pub fn instance_name(config: &Config) -> Result<String, RuntimeError> {
    let name = match &config.instance.name {
        Some(name) => name.clone(),
        None => nix::unistd::gethostname()
            .map_err(|errno| RuntimeError::Process(errno.into()))?
            .to_string_lossy()
            .into_owned(),
    };
    let problem =
        format!("`{name}` is not a DNS label; use 1 to 63 lowercase letters, digits and inner hyphens");
    ensure(is_dns_label(&name), "instance.name", problem)?;
    Ok(name)
}

/// Overrides a component's default timings with its `supervision` keys, and sets the path of the
/// termination message.
pub(crate) fn with_configured_timings(
    mut policy: Configuration,
    component: Component,
    config: &Config,
) -> Configuration {
    let given = config.supervision(component);
    let timings = &mut policy.timings;
    for (timing, period) in [
        (&mut timings.shutdown_timeout, given.shutdown_timeout),
        (&mut timings.max_shutdown_delay, given.max_shutdown_delay),
        (&mut timings.liveness_timeout, given.liveness_timeout),
        (&mut timings.startup_timeout, given.startup_timeout),
        (&mut timings.crash_window, given.crash_window),
    ] {
        if let Some(period) = period {
            *timing = period.0;
        }
    }
    timings.max_crashes = given.max_crashes.unwrap_or(timings.max_crashes);

    policy.termination_message = Some(config.instance.termination_message_path.clone());
    policy
}
