//! Writes the values file of each instance: the user's values, plus its identity, peers and state.
//!
//! Every instance gets all values, so a new setting needs no change here.

use std::time::Duration;

use base_fs::FileError;
use base_names::Component;
use serde_json::{Value, json};
use supervisor_runtime::config::{Document, ETCD_CLIENT, Scope, key_scopes};

use crate::local::manifest::Manifest;
use crate::local::paths::{SELF, StatePaths};
use crate::local::plan::{Instance, LOOPBACK, Plan, ShutdownTimings, shutdown_timings};
use crate::local::ports::PortUse;

/// Creates the instances' directories and files. `values` are those for the supervisors.
pub(crate) fn write(
    mut values: Document,
    manifest: &Manifest,
    plan: &Plan,
    paths: &StatePaths,
) -> Result<(), FileError> {
    add_wiring(&mut values, manifest, plan, paths);
    write_inline_files(&mut values, paths)?;
    write_audit_policy(&mut values, manifest, paths)?;
    add_data_source(&mut values, manifest);

    for instance in &plan.instances {
        let own = Value::Object(for_instance(values.clone(), instance, manifest, paths).0);
        base_fs::create_private_directory(&paths.instance(&instance.name))?;
        base_fs::write_private(&paths.values(&instance.name), format!("{own:#}\n").as_bytes())?;
    }
    Ok(())
}

/// Adds what the chart would derive from a release: the shared state, the peers and the API's addresses.
fn add_wiring(values: &mut Document, manifest: &Manifest, plan: &Plan, paths: &StatePaths) {
    let settings = &manifest.settings;
    values.set("clusterName", settings.config().cluster_name.as_deref().unwrap_or(manifest.name.as_str()));
    values.set("listenAddress", LOOPBACK.to_string());

    for (key, path) in [
        ("trust.path", paths.trust()),
        ("clusterRecord.path", paths.cluster_record()),
        ("versionRecord.path", paths.version_record()),
        ("settingsRecord.path", paths.settings_record()),
        ("restartLock.path", paths.restart_locks()),
        ("authority.directory", paths.authority()),
        ("authority.callersDirectory", paths.callers()),
        ("authority.desiredKeysFile", paths.desired_keys()),
        ("authority.kubeconfig", paths.kubeconfig()),
    ] {
        values.set(&format!("state.{key}"), path.to_string_lossy());
    }

    for instances in plan.instances.chunk_by(|one, next| one.component == next.component) {
        let replicas: Value = instances.iter().map(replica).collect();
        values.set(&format!("peers.{}.replicas", instances[0].component), replicas);
    }

    let block = manifest.port_block;
    let authority_port = block.port(Component::CertificateAuthority, 0, PortUse::Secure);
    values.set("peers.certificate-authority.url", loopback_url(authority_port));

    // With hibernation, a component that used the clients' address would keep the API servers awake.
    let sleeps = settings.config().hibernation.after.is_some();
    let api_port = if sleeps { block.internal_proxy_port() } else { settings.port() };
    values.set("peers.kube-apiserver.url", loopback_url(api_port));

    let names: Value = settings.certificate_names().iter().map(ToString::to_string).collect();
    values.set("apiServer.certSANs", names.clone());
    values.set("advertise.reservedNames", names);
    values.set("advertise.endpoints.port", settings.port());
    values.set("advertise.join.address", settings.advertised().map(|it| it.to_string()));
}

fn loopback_url(port: u16) -> String {
    format!("https://{LOOPBACK}:{port}")
}

/// Describes an instance to its peers.
fn replica(instance: &Instance) -> Value {
    let url = listener_url(instance, PortUse::Secure);
    let is_etcd = instance.component == Component::Etcd;
    let peer_url = if is_etcd { listener_url(instance, PortUse::EtcdPeer) } else { None };
    json!({"name": instance.name, "health": instance.health(), "url": url, "peerURL": peer_url})
}

/// Returns the URL of a listener, or `None` if the instance lacks it. `listener` gives port 0 then.
fn listener_url(instance: &Instance, port_use: PortUse) -> Option<String> {
    let address = instance.listener(port_use);
    if address.port() == 0 { None } else { Some(format!("https://{address}")) }
}

/// Writes inline content to files, and puts their paths into `values`. Supervisors take these
/// values only as files, which the chart mounts.
fn write_inline_files(values: &mut Document, paths: &StatePaths) -> Result<(), FileError> {
    for (key, scope) in key_scopes() {
        let Scope::FileContent { path_key } = scope else { continue };
        let content = match values.remove(key) {
            Some(Value::String(text)) if !text.is_empty() => text,
            Some(Value::Array(list)) if !list.is_empty() => json!(list).to_string(),
            _ => continue,
        };
        values.set(path_key, write_file_for(key, &content, paths)?);
    }
    Ok(())
}

/// Replaces the audit values with a policy file, and flags that send the audit log to stdout.
fn write_audit_policy(
    values: &mut Document,
    manifest: &Manifest,
    paths: &StatePaths,
) -> Result<(), FileError> {
    let api = &manifest.settings.config().api_server;
    let given = values.remove("apiServer.audit");
    if given.is_none() || !api.audit.enabled {
        return Ok(());
    }

    let policy = json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": api.audit.omit_stages,
        "rules": api.audit.rules,
    });
    let policy_file = write_file_for("apiServer.audit", &policy.to_string(), paths)?;

    let audit_flags = [format!("--audit-policy-file={policy_file}"), "--audit-log-path=-".to_owned()];
    values.set("apiServer.extraArgs", [&audit_flags[..], &api.extra_args].concat());
    Ok(())
}

/// Writes the content of the value `key` to a file of that name, and returns its path.
fn write_file_for(key: &str, content: &str, paths: &StatePaths) -> Result<String, FileError> {
    let path = paths.instance(SELF).join(key);
    base_fs::write_private(&path, content.as_bytes())?;
    Ok(path.display().to_string())
}

/// Adds the values that make etcd start from a backup or a snapshot, if one is configured. `up` has
/// already staged the data, so the user's `restore` and `import` values are replaced. etcd's
/// supervisor only compares the data with `restore.expect`, and never starts empty.
fn add_data_source(values: &mut Document, manifest: &Manifest) {
    let config = manifest.settings.config();
    let prefix = supervisor_flags::etcd_prefix(&config.api_server.extra_args);

    let is_restore = config.restore.url.is_some();
    let is_import = !is_restore && config.import.snapshot_file.is_some();
    if is_restore || is_import {
        // A snapshot has no settings record, so etcd's supervisor compares the values with its data.
        let compared = if is_import { Some(compared_by_import(values, manifest).0) } else { None };
        let encryption = &config.api_server.encryption;
        let encrypted: Value = encryption.resources.iter().map(|it| it.0.to_string()).collect();

        values.remove("restore");
        values.set("restore.required", true);
        values.set("restore.expect.serviceSubnet", json!(config.network.service_subnets.first()));
        values.set("restore.expect.kmsName", encryption.plugin().map(|it| it.name.as_str()));
        values.set("restore.expect.values", compared);
        values.set("restore.expect.kmsResources", encrypted);
        values.set("restore.expect.etcdPrefix", prefix);
    } else if prefix != base_names::DEFAULT_ETCD_PREFIX {
        // etcd's supervisor is given a custom prefix directly, because the settings record has it
        // only after an API server has been ready.
        values.set("restore.expect.etcdPrefix", prefix);
    }

    values.remove("import");
}

/// Returns the values that an import compares with the settings of the old cluster. That check reads
/// some keys literally, so their defaults are filled in here.
fn compared_by_import(values: &Document, manifest: &Manifest) -> Document {
    let config = manifest.settings.config();
    let join_address = config.nodes.join_address.clone().or(manifest.settings.advertised());

    let mut compared = values.clone();
    compared.set("network.serviceSubnets", json!(config.network.service_subnets));
    compared.set("network.podSubnets", json!(config.network.pod_subnets));
    compared.set("network.dnsDomain", config.network.dns_domain.as_str());
    compared.set("apiServer.jwtAuthenticators", config.api_server.jwt_authenticators.clone());
    compared.set("nodes.joinAddress", join_address.map(|it| it.to_string()));
    compared
}

/// Turns the shared values into those of one instance.
fn for_instance(
    mut values: Document,
    instance: &Instance,
    manifest: &Manifest,
    paths: &StatePaths,
) -> Document {
    let Instance { name, component, ordinal, .. } = instance;
    let block = manifest.port_block;

    // Only API servers get the client certificate for an external etcd.
    if *component != Component::KubeApiserver {
        values.remove(ETCD_CLIENT);
    }
    if *component == Component::EtcdBackup {
        // As in the chart, backups are stored under the control plane's own name, even if the user's
        // `clusterName` gives the cluster another name in a cloud.
        values.set("clusterName", manifest.name.as_str());
    }

    values.set("instance", json!({"name": name, "addresses": [LOOPBACK]}));
    for (key, port_use) in
        [("health", PortUse::Health), ("secure", PortUse::Secure), ("etcdHTTP", PortUse::EtcdHttp)]
    {
        values.set(&format!("instance.ports.{key}"), block.port(*component, *ordinal, port_use));
    }
    values.set("instance.ports.wake", block.wake_port(*ordinal));

    for (key, path) in [
        ("instance.runtimeDirectory", paths.runtime(name)),
        ("instance.dataDirectory", paths.data(name)),
        ("instance.terminationMessagePath", paths.termination_message(name)),
        ("credentials.tokenFile", paths.caller_token(name)),
    ] {
        values.set(key, path.to_string_lossy());
    }

    let config = manifest.settings.config();
    // `lowPower` slows a failover down. As in the chart, a component with several replicas therefore
    // does not get it. etcd's supervisor counts the members itself.
    if *component != Component::Etcd && manifest.settings.values.replicas(*component) > 1 {
        values.remove("lowPower");
    }

    if let Some(section) = config.section(*component) {
        let ShutdownTimings { delay, timeout } = shutdown_timings(config, *component);
        let text = |time: Duration| format!("{}s", time.as_secs());
        values.set(
            &format!("{}.supervision", section.key),
            json!({"maxShutdownDelay": delay.map(text), "shutdownTimeout": text(timeout)}),
        );
    }
    values
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use supervisor_runtime::config::{Config, ValueArguments};

    use super::*;
    use crate::local::values::Values;

    /// Returns the configuration of the last instance, after validating each like its supervisor does.
    fn written(yaml: &str, directory: &tempfile::TempDir) -> Config {
        let (manifest, paths) = (Manifest::with_values(yaml), StatePaths::new(directory.path().to_owned()));
        let values = Values::checked(manifest.settings.values.saved.clone()).unwrap();
        let mut plan = Plan::recorded(&manifest, &paths);
        plan.instances.retain(|it| it.ordinal == 0);
        base_fs::create_private_directory(&paths.instance(SELF)).unwrap();
        write(values.for_supervisors().unwrap(), &manifest, &plan, &paths).unwrap();

        let mut last = None;
        for instance in &plan.instances {
            let arguments =
                ValueArguments { values: vec![paths.values(&instance.name)], ..Default::default() };
            let document = arguments.document().unwrap();
            assert_eq!(document.pod_only_keys().unwrap(), [""; 0]);
            last.insert(Config::new(&document).unwrap()).validate_for(instance.component, &[]).unwrap();
        }
        last.unwrap()
    }

    #[test]
    fn supervisors_accept_the_presets_of_the_chart() {
        for preset in ["", "-small", "-ha", "-large", "-hardened"] {
            let yaml =
                std::fs::read_to_string(format!("../../charts/hosted-control-plane/values{preset}.yaml"));
            assert_eq!(written(&yaml.unwrap(), &tempfile::tempdir().unwrap()).listen_address, LOOPBACK);
        }
    }

    #[test]
    fn inline_values_become_files_and_an_import_becomes_a_check() {
        let directory = tempfile::tempdir().unwrap();
        let config = written(
            "{apiServer: {jwtAuthenticators: [{issuer: {url: a}}], externalAddresses: [api.example.com], service: {port: 7443}},
              backup: {caBundle: PEM}, import: {directory: /pki, snapshotFile: /db}, acceptedChanges: [import/b]}",
            &directory,
        );

        let read = |path: Option<PathBuf>| std::fs::read_to_string(path.unwrap()).unwrap();
        assert_eq!(read(config.api_server.jwt_authenticators_file), r#"[{"issuer":{"url":"a"}}]"#);
        assert_eq!(read(config.backup.ca_file), "PEM");
        assert_eq!(config.advertise.join.address.unwrap().to_string(), "api.example.com:7443");
        let compared = config.restore.expect.values.unwrap();
        assert_eq!(compared["apiServer"]["certSANs"], json!(["api.example.com"]));
        assert_eq!(compared["acceptedChanges"], json!(["import/b"]));
        assert!(config.restore.required);
    }
}
