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

const DELAY: &str = "shutdown-delay-duration";
const WATCH_GRACE_PERIOD: &str = "shutdown-watch-termination-grace-period";

/// The flags whose files are checked and copied, in the order of [`Paths::files`].
#[rustfmt::skip]
const FILES: [(Changed, &[&str]); 8] = [
    (Bundle(Authority::Cluster), &["client-ca-file"]),
    (Bundle(Authority::Etcd), &["etcd-cafile"]),
    (Bundle(Authority::FrontProxy), &["requestheader-client-ca-file"]),
    (Certificate(Profile::ApiserverServing), &["tls-cert-file", "tls-private-key-file"]),
    (Certificate(Profile::ApiserverEtcdClient), &["etcd-certfile", "etcd-keyfile"]),
    (Certificate(Profile::ApiserverFrontProxyClient), &["proxy-client-cert-file", "proxy-client-key-file"]),
    (Certificate(Profile::ApiserverKubeletClient), &["kubelet-client-certificate", "kubelet-client-key"]),
    (Keys(SharedKeySet::ServiceAccount), &["service-account-key-file", "service-account-signing-key-file"]),
];

/// The flags of an adopted API server.
#[derive(Debug)]
pub struct OwnFlags {
    flags: Vec<(String, Option<String>)>,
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
        let api = &config.api_server;
        let mut arguments = api.extra_args.clone();
        // Without these two, every restart fails requests.
        for (flag, default) in
            [(DELAY, SHUTDOWN_DELAY), (WATCH_GRACE_PERIOD, api.shutdown.watch_grace_period.0)]
        {
            if flag_value(&arguments, flag).is_none() {
                arguments.push(format!("--{flag}={}s", default.as_secs()));
            }
        }
        let flags = parse_flags(&arguments).map_err(|error| ConfigError::new("kube-apiserver", error))?;
        let given = |flag: &str| flag_value(&arguments, flag).filter(|it| !it.is_empty());
        let or = |flag: &str, default: &str| given(flag).unwrap_or_else(|| default.to_owned());
        let list = |flag: &str| -> Vec<String> {
            let values =
                flags.iter().filter(|(name, _)| name == flag).filter_map(|(_, value)| value.as_deref());
            values.flat_map(|it| it.split(',')).filter(|it| !it.is_empty()).map(str::to_owned).collect()
        };
        let duration = |flag: &str| match or(flag, "1m").as_str() {
            "0" => Ok(Duration::ZERO),
            text => Period::try_from(serde_json::Value::from(text))
                .map(|it| it.0)
                .map_err(|error| ConfigError::new(format!("--{flag}"), error)),
        };
        let etcd_endpoints = list("etcd-servers");
        let uses_tls =
            etcd_endpoints.iter().all(|it| it.starts_with("https://")) && !etcd_endpoints.is_empty();
        let has_files = given("etcd-cafile").and(given("etcd-certfile")).is_some();
        ensure(
            uses_tls && has_files,
            "--etcd-servers",
            "use https:// URLs, with --etcd-cafile and --etcd-certfile",
        )?;
        let mut files = Vec::new();
        for (item, names) in FILES.into_iter().filter(|(_, names)| names.iter().any(|it| given(it).is_some()))
        {
            let path = |flag: &&str| required(given(flag).map(PathBuf::from), format!("--{flag}"), "a file");
            let mut input = FileInput::new(item, names.iter().map(path).collect::<Result<_, _>>()?);
            match item {
                Certificate(Profile::ApiserverServing) => {
                    input.requirements.names = api.cert_sans.iter().map(|it| it.0.clone()).collect();
                }
                Certificate(Profile::ApiserverFrontProxyClient) => {
                    input.requirements.common_names = list("requestheader-allowed-names");
                }
                Keys(_) => {
                    input.paths = given(names[1]).into_iter().chain(list(names[0])).map(Into::into).collect();
                }
                _ => {}
            }
            files.push(input);
        }
        let mut probe_identities = vec![Profile::ApiserverFrontProxyClient, Profile::ApiserverKubeletClient];
        probe_identities.retain(|profile| files.iter().any(|it| it.item == Certificate(*profile)));
        let problem = "the supervisor cannot read /readyz; add --proxy-client-cert-file or --kubelet-client-certificate";
        ensure(
            or("anonymous-auth", "true") != "false" || !probe_identities.is_empty(),
            "--anonymous-auth",
            problem,
        )?;
        let shutdown_delay = duration(DELAY)?;
        let drain = shutdown_delay + duration("request-timeout")?.max(duration(WATCH_GRACE_PERIOD)?);
        let address = parse("--bind-address", &or("bind-address", "0.0.0.0"))?;
        Ok(Self {
            policy: policy(api, drain, false),
            etcd_prefix: format!("/{}", or("etcd-prefix", "registry").trim_matches('/')),
            listen_address: SocketAddr::new(address, parse("--secure-port", &or("secure-port", "6443"))?),
            flags,
            files,
            etcd_endpoints,
            shutdown_delay,
            probe_identities,
        })
    }

    /// Returns the flags, with the paths of the copies in place of the operator's files.
    pub(super) fn arguments(&self, paths: &Paths) -> Vec<String> {
        let copy = |flag: &str, value: &str| {
            if matches!(flag, "kubelet-certificate-authority" | "peer-ca-file") {
                let same = self.files.iter().find(|it| it.paths == [PathBuf::from(value)])?;
                return paths.files(same.item).pop();
            }
            let mut copies = FILES.into_iter().flat_map(|(item, names)| names.iter().zip(paths.files(item)));
            copies.find(|(name, _)| **name == flag && !value.is_empty()).map(|(_, path)| path)
        };
        let mut arguments = Vec::new();
        for (flag, value) in &self.flags {
            let copy = value.as_ref().and_then(|it| copy(flag, it)).map(|it| it.display().to_string());
            let argument =
                copy.as_ref().or(value.as_ref()).map_or(format!("--{flag}"), |it| format!("--{flag}={it}"));
            // One copy holds the keys of every --service-account-key-file.
            if copy.is_none() || !arguments.contains(&argument) {
                arguments.push(argument);
            }
        }
        arguments
    }
}

#[cfg(test)]
mod tests {
    use supervisor_runtime::config::Document;

    use super::*;

    const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/examples/existing-api-server");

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
    fn the_example_adds_at_most_25_lines_and_no_permissions() {
        let [before, after] =
            ["before", "after"].map(|it| std::fs::read_to_string(format!("{EXAMPLE}/{it}.yaml")).unwrap());
        // A changed line counts as added.
        let mut added: Vec<_> = after.lines().collect();
        for line in before.lines() {
            if let Some(index) = added.iter().position(|it| *it == line) {
                added.remove(index);
            }
        }
        assert!(added.len() <= 25, "{added:#?}");
        assert!(
            added.iter().all(|it| it.len() <= 80 && !it.contains(" {") && !it.contains("kind:")),
            "{added:#?}"
        );
        assert!(after.contains("automountServiceAccountToken: false") && !after.contains("serviceAccount"));
    }
}
