//! Reads the supervisor's settings from the flags of an existing API server. No I/O.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use pki_certificates::Changed::{self, Bundle, Certificate, Keys};
use pki_certificates::{Authority, Profile, SharedKeySet};
use supervisor_flags::{flag_value, parse_flags};
use supervisor_runtime::config::{Config, ConfigError, Period, ensure, parse, required};
use supervisor_runtime::lifecycle::Configuration;
use supervisor_runtime::{FileInput, Paths};

use crate::apiserver::configuration::{SHUTDOWN_DELAY, policy};

const SHUTDOWN_DELAY_FLAG: &str = "shutdown-delay-duration";
const WATCH_GRACE_PERIOD_FLAG: &str = "shutdown-watch-termination-grace-period";
/// The flag for the keys that verify service account tokens. Its value can be a list, and it can be
/// repeated.
const VERIFICATION_KEYS_FLAG: &str = "service-account-key-file";
const SIGNING_KEY_FLAG: &str = "service-account-signing-key-file";
/// Flags that get a copy only if they name the same file as one of [`CREDENTIAL_FLAGS`].
const SHARED_BUNDLE_FLAGS: [&str; 2] = ["kubelet-certificate-authority", "peer-ca-file"];

/// The flags that name the files of one credential.
struct CredentialFlags {
    item: Changed,
    /// In the order of [`Paths::files`].
    flags: &'static [&'static str],
}

/// The credentials whose files are checked and copied.
const CREDENTIAL_FLAGS: [CredentialFlags; 8] = [
    CredentialFlags { item: Bundle(Authority::Cluster), flags: &["client-ca-file"] },
    CredentialFlags { item: Bundle(Authority::Etcd), flags: &["etcd-cafile"] },
    CredentialFlags { item: Bundle(Authority::FrontProxy), flags: &["requestheader-client-ca-file"] },
    CredentialFlags {
        item: Certificate(Profile::ApiserverServing),
        flags: &["tls-cert-file", "tls-private-key-file"],
    },
    CredentialFlags {
        item: Certificate(Profile::ApiserverEtcdClient),
        flags: &["etcd-certfile", "etcd-keyfile"],
    },
    CredentialFlags {
        item: Certificate(Profile::ApiserverFrontProxyClient),
        flags: &["proxy-client-cert-file", "proxy-client-key-file"],
    },
    CredentialFlags {
        item: Certificate(Profile::ApiserverKubeletClient),
        flags: &["kubelet-client-certificate", "kubelet-client-key"],
    },
    CredentialFlags {
        item: Keys(SharedKeySet::ServiceAccount),
        flags: &[VERIFICATION_KEYS_FLAG, SIGNING_KEY_FLAG],
    },
];

/// One flag, without its dashes.
#[derive(Debug)]
struct Flag {
    name: String,
    value: Option<String>,
}

/// The API server's flags, in the order in which they were given.
#[derive(Debug)]
struct Flags(Vec<Flag>);

impl Flags {
    /// Parses `apiServer.extraArgs`, and adds the shutdown flags that are missing. Without those, every
    /// restart fails requests.
    fn with_shutdown_defaults(config: &Config) -> Result<Self, ConfigError> {
        let mut arguments = config.api_server.extra_args.clone();
        let watch_grace_period = config.api_server.shutdown.watch_grace_period.0;
        let defaults = [(SHUTDOWN_DELAY_FLAG, SHUTDOWN_DELAY), (WATCH_GRACE_PERIOD_FLAG, watch_grace_period)];
        for (name, default) in defaults {
            if flag_value(&arguments, name).is_none() {
                arguments.push(format!("--{name}={}s", default.as_secs()));
            }
        }

        let parsed = parse_flags(&arguments).map_err(|error| ConfigError::new("kube-apiserver", error))?;
        Ok(Self(parsed.into_iter().map(|it| Flag { name: it.name, value: it.value }).collect()))
    }

    /// Returns the last value of a flag. An empty value counts as missing.
    fn value(&self, name: &str) -> Option<&str> {
        let flag = self.0.iter().rfind(|flag| flag.name == name)?;
        flag.value.as_deref().filter(|value| !value.is_empty())
    }

    /// Returns the comma-separated items of all occurrences of a flag.
    fn list(&self, name: &str) -> Vec<String> {
        let occurrences = self.0.iter().filter(|flag| flag.name == name);
        let values = occurrences.filter_map(|flag| flag.value.as_deref());
        let items = values.flat_map(|value| value.split(','));
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// Parses a duration. A missing flag counts as one minute, the default of `--request-timeout`.
    fn duration(&self, name: &str) -> Result<Duration, ConfigError> {
        let text = self.value(name).unwrap_or("1m");
        if text == "0" {
            return Ok(Duration::ZERO);
        }
        let invalid =
            || ConfigError::new(format!("--{name}"), "expected a duration with a unit, such as 90s");
        Period::of_flag(text).map(|it| it.0).ok_or_else(invalid)
    }

    fn path(&self, name: &str) -> Result<PathBuf, ConfigError> {
        required(self.value(name).map(PathBuf::from), format!("--{name}"), "a file")
    }
}

/// The flags of an adopted API server.
#[derive(Debug)]
pub struct OwnFlags {
    flags: Flags,
    pub(crate) files: Vec<FileInput>,
    pub(crate) policy: Configuration,
    pub(super) etcd_endpoints: Vec<String>,
    pub(super) etcd_prefix: String,
    pub(super) listen_address: SocketAddr,
    pub(super) shutdown_delay: Duration,
    /// The client certificates that the API server may accept from a probe.
    pub(super) probe_identities: Vec<Profile>,
}

impl OwnFlags {
    pub(crate) fn read(config: &Config) -> Result<Self, ConfigError> {
        let flags = Flags::with_shutdown_defaults(config)?;
        let etcd_endpoints = etcd_endpoints(&flags)?;
        let files = credential_files(&flags, config)?;
        let probe_identities = probe_identities(&flags, &files)?;

        let shutdown_delay = flags.duration(SHUTDOWN_DELAY_FLAG)?;
        let request_timeout = flags.duration("request-timeout")?;
        let watch_grace_period = flags.duration(WATCH_GRACE_PERIOD_FLAG)?;
        let drain_time = shutdown_delay + request_timeout.max(watch_grace_period);

        let address = parse("--bind-address", flags.value("bind-address").unwrap_or("0.0.0.0"))?;
        let port = parse("--secure-port", flags.value("secure-port").unwrap_or("6443"))?;
        // An adopted API server always gets the restart delay of one that has other replicas.
        let is_single = false;
        Ok(Self {
            policy: policy(&config.api_server, drain_time, is_single),
            etcd_prefix: supervisor_flags::etcd_prefix(&config.api_server.extra_args),
            listen_address: SocketAddr::new(address, port),
            flags,
            files,
            etcd_endpoints,
            shutdown_delay,
            probe_identities,
        })
    }

    /// Returns the flags, with the paths of the copies in place of the operator's files.
    pub(super) fn arguments(&self, paths: &Paths) -> Vec<String> {
        let mut arguments = Vec::new();
        for Flag { name, value } in &self.flags.0 {
            let Some(value) = value else {
                arguments.push(format!("--{name}"));
                continue;
            };
            let Some(copy) = self.copy_of(name, value, paths) else {
                arguments.push(format!("--{name}={value}"));
                continue;
            };

            // One copy holds the keys of every --service-account-key-file.
            let argument = format!("--{name}={}", copy.display());
            if !arguments.contains(&argument) {
                arguments.push(argument);
            }
        }
        arguments
    }

    /// Returns the path of the copy, if the flag names a file that is copied.
    fn copy_of(&self, name: &str, value: &str, paths: &Paths) -> Option<PathBuf> {
        if SHARED_BUNDLE_FLAGS.contains(&name) {
            let same_file = self.files.iter().find(|input| input.paths == [PathBuf::from(value)])?;
            return paths.files(same_file.item).pop();
        }

        if value.is_empty() {
            return None;
        }

        CREDENTIAL_FLAGS.iter().find_map(|credential| {
            let position = credential.flags.iter().position(|flag| *flag == name)?;
            paths.files(credential.item).into_iter().nth(position)
        })
    }
}

/// Returns etcd's URLs. The supervisor's own clients need mutual TLS.
fn etcd_endpoints(flags: &Flags) -> Result<Vec<String>, ConfigError> {
    let endpoints = flags.list("etcd-servers");
    let uses_tls = !endpoints.is_empty() && endpoints.iter().all(|url| url.starts_with("https://"));
    let has_files = flags.value("etcd-cafile").is_some() && flags.value("etcd-certfile").is_some();
    let problem = "use https:// URLs, with --etcd-cafile and --etcd-certfile";
    ensure(uses_tls && has_files, "--etcd-servers", problem)?;
    Ok(endpoints)
}

/// Returns the files of each credential that has at least one of its flags.
fn credential_files(flags: &Flags, config: &Config) -> Result<Vec<FileInput>, ConfigError> {
    CREDENTIAL_FLAGS
        .iter()
        .filter(|credential| credential.flags.iter().any(|name| flags.value(name).is_some()))
        .map(|credential| file_input(credential, flags, config))
        .collect()
}

/// Returns the files of one credential, and what they must contain. Fails if one of its flags is
/// missing.
fn file_input(
    credential: &CredentialFlags,
    flags: &Flags,
    config: &Config,
) -> Result<FileInput, ConfigError> {
    let paths = credential.flags.iter().map(|name| flags.path(name)).collect::<Result<_, _>>()?;
    let mut input = FileInput::new(credential.item, paths);

    match credential.item {
        Certificate(Profile::ApiserverServing) => {
            input.requirements.names =
                config.api_server.cert_sans.iter().map(|name| name.0.clone()).collect();
        }
        Certificate(Profile::ApiserverFrontProxyClient) => {
            input.requirements.common_names = flags.list("requestheader-allowed-names");
        }
        // The signing key comes first, followed by any number of verification keys.
        Keys(_) => {
            input.paths = vec![flags.path(SIGNING_KEY_FLAG)?];
            input.paths.extend(flags.list(VERIFICATION_KEYS_FLAG).into_iter().map(PathBuf::from));
        }
        _ => {}
    }
    Ok(input)
}

/// Returns the client certificates for probes. Fails if there is none, and a probe needs one.
fn probe_identities(flags: &Flags, files: &[FileInput]) -> Result<Vec<Profile>, ConfigError> {
    let mut identities = vec![Profile::ApiserverFrontProxyClient, Profile::ApiserverKubeletClient];
    identities.retain(|profile| files.iter().any(|input| input.item == Certificate(*profile)));

    let allows_anonymous = flags.value("anonymous-auth") != Some("false");
    let problem =
        "the supervisor cannot read /readyz; add --proxy-client-cert-file or --kubelet-client-certificate";
    ensure(allows_anonymous || !identities.is_empty(), "--anonymous-auth", problem)?;
    Ok(identities)
}

#[cfg(test)]
mod tests {
    use supervisor_runtime::config::Document;

    use super::*;

    const EXAMPLE: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../../charts/examples/existing-api-server");

    fn read(flags: &str) -> Result<OwnFlags, ConfigError> {
        let mut config = Config::new(&Document::default()).unwrap();
        let all = format!(
            "--etcd-servers=https://e:1 --etcd-cafile=/a --etcd-certfile=/b --etcd-keyfile=/c {flags}"
        );
        config.api_server.extra_args = all.split(' ').map(str::to_owned).collect();
        OwnFlags::read(&config)
    }

    #[test]
    fn only_credential_paths_and_missing_shutdown_flags_change() {
        let own = read(
            "--encryption-provider-config /e --profiling --shutdown-delay-duration=1m10s --client-ca-file=/ca \
             --kubelet-certificate-authority=/ca --service-account-key-file=/old --service-account-key-file=/new \
             --service-account-signing-key-file=/key",
        )
        .unwrap();

        assert_eq!(
            own.arguments(&Paths::new("/r".into()))[4..].join(" "),
            "--encryption-provider-config=/e --profiling --shutdown-delay-duration=1m10s \
             --client-ca-file=/r/trust/cluster.crt --kubelet-certificate-authority=/r/trust/cluster.crt \
             --service-account-key-file=/r/keys/service-account/verify.pub \
             --service-account-signing-key-file=/r/keys/service-account/signing.key \
             --shutdown-watch-termination-grace-period=25s"
        );
        assert_eq!(own.files.last().unwrap().paths, ["/key", "/old", "/new"].map(PathBuf::from));
        assert_eq!(own.policy.timings.shutdown_timeout, Duration::from_secs(135));
    }

    #[test]
    fn errors_name_the_flag() {
        for flag in
            ["--etcd-servers=http://e:1", "--anonymous-auth=false", "--secure-port=x", "--etcd-keyfile="]
        {
            assert!(flag.starts_with(&read(flag).unwrap_err().key), "{flag}");
        }
    }

    #[test]
    fn the_example_adds_at_most_27_lines_and_no_permissions() {
        let [before, after] = ["before", "after"]
            .map(|name| std::fs::read_to_string(format!("{EXAMPLE}/{name}.yaml")).unwrap());

        // A changed line counts as added.
        let mut added: Vec<_> = after.lines().collect();
        for line in before.lines() {
            if let Some(index) = added.iter().position(|candidate| *candidate == line) {
                added.remove(index);
            }
        }

        assert!(added.len() <= 27, "{added:#?}");
        assert!(
            added.iter().all(|line| line.len() <= 80 && !line.contains(" {") && !line.contains("kind:")),
            "{added:#?}"
        );
        assert!(after.contains("automountServiceAccountToken: false") && !after.contains("serviceAccount"));
    }
}
