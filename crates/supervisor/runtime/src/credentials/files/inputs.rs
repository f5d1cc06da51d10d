//! Decides which credentials of a component come from files, and what they must contain. No I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use base_names::Component;
use base_names::files::{LEAF_CERTIFICATE, LEAF_KEY};
use pki_certificates::provided::Requirements;
use pki_certificates::{Authority, Changed, Profile, SharedKeySet, SubjectAltName, Usage, identities};

use crate::config::process::Replica;
use crate::config::{Config, ConfigError, HostPort, ensure};
use crate::context::Credentials;

const KEY: &str = "credentials.files";

/// One certificate, trust bundle or key set that comes from files.
#[derive(Debug, Clone)]
pub struct FileInput {
    /// The item of the runtime directory that the files fill.
    pub item: Changed,
    /// A certificate and its key, or a signing key and the files with other accepted keys, or one file.
    pub paths: Vec<PathBuf>,
    /// A further file, which is read if it exists.
    pub optional: Option<PathBuf>,
    /// What a certificate must allow.
    pub requirements: Requirements,
    /// Whether the trust bundle of the certificate's profile must verify the certificate.
    pub must_be_trusted: bool,
    /// The entries of `acceptedChanges`.
    pub accepted_changes: Vec<String>,
}

impl FileInput {
    /// Returns an input that requires only the usages of its profile.
    pub fn new(item: Changed, paths: Vec<PathBuf>) -> Self {
        let usages = if let Changed::Certificate(profile) = item { profile.row().usages } else { &[] };
        let is_ca = item == Changed::Keys(SharedKeySet::ClusterSigning);
        let requirements = Requirements { usages, is_ca, ..Requirements::default() };
        Self {
            item,
            paths,
            optional: None,
            requirements,
            must_be_trusted: false,
            accepted_changes: Vec::new(),
        }
    }
}

/// Returns the name of an item in `credentials.files`.
pub(crate) fn name(item: Changed) -> String {
    match item {
        Changed::Certificate(profile) => profile.name().to_owned(),
        Changed::Bundle(authority) => format!("ca-{authority}"),
        Changed::Keys(set) => set.name().to_owned(),
    }
}

/// Reads `credentials.files`. Every credential must have exactly one source.
pub(crate) fn from_config(
    config: &Config,
    credentials: &Credentials,
    instance: &str,
) -> Result<Vec<FileInput>, ConfigError> {
    reject_unknown_names(config, credentials)?;

    let mut inputs = Vec::new();
    for (item, _) in credentials.items() {
        if let Some(directory) = source_directory(item, config, credentials)? {
            inputs.push(input_in(directory, item, config, instance));
        }
    }
    Ok(inputs)
}

fn reject_unknown_names(config: &Config, credentials: &Credentials) -> Result<(), ConfigError> {
    let known: Vec<_> = credentials.items().map(|(item, _)| name(item)).collect();
    for name in config.credentials.files.keys() {
        ensure(
            known.contains(name),
            format_args!("{KEY}.{name}"),
            format_args!("unknown name; use {}", known.join(", ")),
        )?;
    }
    Ok(())
}

/// Returns the directory of an item, or `None` if it comes from the certificate authority.
fn source_directory<'a>(
    item: Changed,
    config: &'a Config,
    credentials: &Credentials,
) -> Result<Option<&'a PathBuf>, ConfigError> {
    let key = format!("{KEY}.{}", name(item));
    let directory = match item {
        Changed::Bundle(authority) => bundle_directory(authority, config, credentials),
        Changed::Certificate(_) | Changed::Keys(_) => config.credentials.files.get(&name(item)),
    };

    if directory.is_some() {
        let is_rotated = config.has_authority() && matches!(item, Changed::Keys(_));
        let problem =
            "the certificate authority rotates these keys; remove this key, and import them instead";
        ensure(!is_rotated, &key, problem)?;
        return Ok(directory);
    }

    let problem = "missing; set it to a directory, or set peers.certificate-authority.url";
    ensure(config.has_authority(), &key, problem)?;
    if let Changed::Certificate(profile) = item {
        let has_ca_files = bundle_directory(profile.authority(), config, credentials).is_some();
        ensure(!has_ca_files, &key, "missing; its CA comes from files, so set it to a directory too")?;
    }
    Ok(None)
}

/// Returns the directory of a trust bundle: its own, or else that of a certificate from its CA.
fn bundle_directory<'a>(
    authority: Authority,
    config: &'a Config,
    credentials: &Credentials,
) -> Option<&'a PathBuf> {
    let given = &config.credentials.files;
    if let Some(own) = given.get(&name(Changed::Bundle(authority))) {
        return Some(own);
    }

    let profiles = credentials.certificates.iter().map(|(profile, _)| *profile);
    profiles.filter(|it| it.authority() == authority).find_map(|it| given.get(it.name()))
}

/// Returns the files of an item in `directory`, and what they must contain.
fn input_in(directory: &Path, item: Changed, config: &Config, instance: &str) -> FileInput {
    let files: &[&str] = match item {
        Changed::Bundle(_) => &["ca.crt"],
        Changed::Keys(SharedKeySet::ServiceAccount) => &[LEAF_KEY],
        Changed::Keys(set) => set.files(),
        Changed::Certificate(_) => &[LEAF_CERTIFICATE, LEAF_KEY],
    };
    let mut input = FileInput::new(item, files.iter().map(|file| directory.join(file)).collect());
    input.accepted_changes.clone_from(&config.accepted_changes.0);
    if item == Changed::Keys(SharedKeySet::ServiceAccount) {
        input.optional = Some(directory.join(SharedKeySet::VERIFY));
    }

    if let Changed::Certificate(profile) = item {
        input.requirements.names = verified_names(profile, config, instance);
        let is_front_proxy = profile == Profile::ApiserverFrontProxyClient;
        if is_front_proxy {
            input.requirements.common_names.push(identities::FRONT_PROXY_USER.to_owned());
        }

        // The supervisor's own probes use these certificates with the local trust bundle. Other
        // client certificates may have another CA, because a remote server verifies them.
        input.must_be_trusted = is_front_proxy
            || profile == Profile::EtcdMemberClient
            || profile.row().usages.contains(&Usage::Server);
    }
    input
}

/// Returns the names for which the supervisor and its peers verify a certificate.
fn verified_names(profile: Profile, config: &Config, instance: &str) -> Vec<SubjectAltName> {
    let mut names = Vec::new();
    match profile {
        Profile::EtcdServer => {
            let member_host = etcd_member_host(config, instance, |member| member.url);
            let host_for_clients = config.peer(Component::Etcd).url.as_deref().and_then(host_of);
            names.extend(member_host);
            names.extend(host_for_clients);
        }
        Profile::EtcdPeer => names.extend(etcd_member_host(config, instance, |member| member.peer_url)),
        Profile::ApiserverServing => {
            names.extend(config.api_server.cert_sans.iter().map(|it| it.0.clone()));
            names.push(SubjectAltName::Dns("kubernetes.default.svc".to_owned()));
        }
        Profile::KonnectivityTunnelServing => names.push(SubjectAltName::Dns("localhost".to_owned())),
        _ => {}
    }

    if needs_probe_address(profile) {
        names.push(SubjectAltName::Ip(probe_address(config.listen_address)));
    }
    names
}

/// Returns the host of the etcd member `instance`: its name in etcd's headless Service, or else the
/// host of the URL that `url_of` selects from its entry in the list of replicas.
fn etcd_member_host(
    config: &Config,
    instance: &str,
    url_of: fn(Replica) -> Option<String>,
) -> Option<SubjectAltName> {
    let etcd = config.peer(Component::Etcd);
    if let Some(service) = etcd.service {
        return Some(SubjectAltName::Dns(format!("{instance}.{}", service.0)));
    }

    let member = etcd.replicas.into_iter().find(|it| it.name == instance)?;
    host_of(&url_of(member)?)
}

fn host_of(url: &str) -> Option<SubjectAltName> {
    Some(HostPort::from_https_url(url)?.host)
}

/// Returns whether a certificate must also name the [`probe_address`].
fn needs_probe_address(profile: Profile) -> bool {
    matches!(
        profile,
        Profile::EtcdServer
            | Profile::EtcdPeer
            | Profile::ApiserverServing
            | Profile::ControllerManagerServing
            | Profile::SchedulerServing
            | Profile::CloudControllerManagerServing
    )
}

/// Returns the address at which the supervisor probes a child that listens on `listen_address`.
fn probe_address(listen_address: IpAddr) -> IpAddr {
    match listen_address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        address => address,
    }
}
