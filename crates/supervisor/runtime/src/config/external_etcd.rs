//! The rules for a control plane that uses an existing etcd. No I/O.

use supervisor_flags::flag_value;

use crate::config::document::Document;
use crate::config::error::{ConfigError, ensure};
use crate::config::scalars::HostPort;
use crate::config::typed::Config;

const MAX_ENDPOINTS: usize = 9;
const MAX_PREFIX_LENGTH: usize = 128;

/// Checks `etcd.external` and the keys that conflict with it. These rules also hold in a process that
/// receives only some of the keys.
pub(crate) fn check(config: &Config) -> Result<(), ConfigError> {
    let external = &config.etcd.external;
    let key = "etcd.external.endpoints";
    if !external.is_enabled() {
        let is_unset = external.prefix.is_none() && external.secret_name.is_none();
        return ensure(is_unset, key, "missing; set it, or remove the other keys of this section");
    }

    let is_https = |url: &String| HostPort::from_https_url(url).is_some();
    let is_valid = external.endpoints.len() <= MAX_ENDPOINTS && external.endpoints.iter().all(is_https);
    ensure(is_valid, key, format_args!("list at most {MAX_ENDPOINTS} URLs, each as https://HOST:PORT"))?;

    let problem = "use one slash followed by letters, digits, hyphens and underscores, such as /tenant-a";
    ensure(is_valid_prefix(external.prefix()), "etcd.external.prefix", problem)?;

    reject_keys_of_own_etcd(config)?;

    let problem =
        "an uninstall would delete the keys but leave their data in the external etcd; set it to true";
    ensure(config.keep_state_on_uninstall, "keepStateOnUninstall", problem)
}

/// Returns whether `prefix` is a slash and one path segment. With one segment each, the keys of one
/// control plane never lie within the prefix of another.
fn is_valid_prefix(prefix: &str) -> bool {
    let Some(segment) = prefix.strip_prefix('/') else { return false };
    (1..MAX_PREFIX_LENGTH).contains(&segment.len())
        && segment.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
}

/// Rejects the keys that need an etcd that Pilothouse runs. The values that only size etcd are
/// allowed, because the chart's presets set them.
fn reject_keys_of_own_etcd(config: &Config) -> Result<(), ConfigError> {
    let Config { etcd, backup, restore, import, .. } = config;
    let default = Config::new(&Document::default())?.etcd;

    for (is_unset, key) in [
        (backup.url.is_none(), "backup.url"),
        (restore.url.is_none(), "restore.url"),
        (!import.await_snapshot, "import.awaitSnapshot"),
        (import.snapshot_file.is_none(), "import.snapshotFile"),
        (etcd.defragmentation == default.defragmentation, "etcd.defragmentation"),
        (etcd.update_settle_time == default.update_settle_time, "etcd.updateSettleTime"),
        (etcd.lost_volume_timeout == default.lost_volume_timeout, "etcd.lostVolumeTimeout"),
        (etcd.supervision == default.supervision, "etcd.supervision"),
        (etcd.extra_args.is_empty(), "etcd.extraArgs"),
    ] {
        let problem = "this needs an etcd that Pilothouse runs, but etcd.external.endpoints is set; \
                       remove the key, and use the tools of the external etcd";
        ensure(is_unset, key, problem)?;
    }
    Ok(())
}

/// Checks the keys of the API servers. `arguments` are all extra arguments of kube-apiserver.
pub(crate) fn check_client(config: &Config, arguments: &[String]) -> Result<(), ConfigError> {
    if !config.etcd.external.is_enabled() {
        return Ok(());
    }

    for flag in ["etcd-prefix", "etcd-servers-overrides"] {
        let problem = format!("--{flag} would store data outside etcd.external.prefix; remove the flag");
        ensure(flag_value(arguments, flag).is_none(), "apiServer.extraArgs", problem)?;
    }

    let has_certificate = config.etcd.external.secret_name.is_some() || config.has_etcd_client_files();
    let problem = "missing; outside the chart, set credentials.files.apiserver-etcd-client to a \
                   directory with tls.crt, tls.key and ca.crt instead";
    ensure(has_certificate, "etcd.external.secretName", problem)
}
