//! Tests the rules that hold only on one machine. `supervisor-runtime` tests the shared ones.

use proptest::prelude::*;
use supervisor_flags::Launcher;
use supervisor_runtime::config::ValueArguments;
use supervisor_runtime::load_config;

use super::*;

fn document(yaml: &str) -> Document {
    Document::parse(yaml, "test").unwrap()
}

fn values(yaml: &str) -> Values {
    Values::checked(document(yaml)).unwrap()
}

#[test]
fn a_value_that_cannot_be_applied_is_rejected_with_its_key() {
    for (yaml, key, remedy) in [
        ("logging: debug", "logging", "a map"),
        ("scheduler: {replicas: 5}", "scheduler.replicas", "at most 4"),
        ("listenAddress: '::'", "listenAddress", "--advertise-address"),
        ("instance: {ports: {health: 1}}", "instance", "remove it"),
        ("advertise: {endpoints: {addresses: ['::1']}}", "--advertise-address ::1", "`none`"),
        ("advertise: {endpoints: {addresses: [10.96.0.5]}}", "network.serviceSubnets", "10.96.0.5"),
        ("import: {secretName: pki}", "import.secretName", "import.directory"),
        ("import: {directory: /pki, awaitSnapshot: true}", "import.awaitSnapshot", "import.snapshotFile"),
        ("backup: {caBundle: a, caFile: /b}", "backup.caBundle", "null"),
        ("backup: {url: 'ftp://a', recipients: [b]}", "backup.url", "s3://"),
        ("backup: {url: /a, recipients: [b]}", "backup.recipients", "age"),
        ("apiServer: {externalAddresses: ['https://a']}", "apiServer.externalAddresses", "HOST:PORT"),
        ("etcd: {extraEnv: [{name: A, valueFrom: {}}]}", "etcd.extraEnv", "need a Pod"),
    ] {
        let error = Values::checked(document(yaml)).unwrap_err();
        assert!(error.key == key && error.problem.contains(remedy), "{yaml}: {error}");
    }
}

#[test]
fn keys_without_effect_are_named() {
    let given = values(
        "{konnectivity: {enabled: false}, podMonitor: {enabled: false}, import: {secretName: a, directory: /b},
          etcd: {quota: 1Gi, storage: {size: 5Gi}, extraEnv: [{name: A}]}, cloudControllerManager: {command: /c}}",
    );
    let expected = ["cloudControllerManager", "etcd.storage", "import.secretName", "konnectivity"];
    assert_eq!(given.without_effect(&given.saved).unwrap(), expected);
}

#[test]
fn null_selects_the_local_default() {
    let imported = values(
        "{import: {directory: /a, snapshotFile: /b}, addons: {coreDNS: {enabled: true}, kubeProxy: null}, logging: null}",
    );
    assert!(imported.config.addons.core_dns.enabled && !imported.config.addons.kube_proxy.enabled);
    assert_eq!(imported.for_supervisors().unwrap().get("logging.format").unwrap(), "text");
}

#[test]
fn only_paths_become_absolute() {
    let mut given = document(
        "{backup: {url: ./a, caFile: b, retention: 1d}, restore: {url: 's3://c', identityFile: /d}}",
    );
    make_paths_absolute(&mut given, Path::new("/x"));
    assert_eq!(
        given,
        document(
            "{backup: {url: /x/a, caFile: /x/b, retention: 1d}, restore: {url: 's3://c', identityFile: /d}}"
        )
    );
}

#[test]
fn the_number_of_members_is_fixed() {
    let first = values("{}");
    values("apiServer: {replicas: 3}").check_change(&first, "").unwrap();
    values("etcd: {replicas: 1}").check_change(&first, "").unwrap_err();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    fn valid_values_survive_a_restart(etcd in 0_u32..3, port in 1_u16.., prefix in 12_u8..=28) {
        let first = values(&json!({
            "etcd": {"replicas": 2 * etcd + 1},
            "apiServer": {"service": {"port": port}},
            "network": {"serviceSubnets": [format!("10.96.0.0/{prefix}")]},
        }).to_string());
        let stored: Values = serde_json::from_str(&serde_json::to_string(&first).unwrap()).unwrap();
        prop_assert!(first.check_change(&stored, "").is_ok());
        prop_assert_eq!(first, stored);
    }
}

/// Valid values for each key that replaces a reserved flag.
const ALTERNATIVES: &[&str] = &[
    "advertise: {endpoints: {addresses: [192.0.2.1]}}",
    "apiServer: {anonymousIssuerDiscovery: true}",
    "apiServer: {encryption: {resources: [secrets, configmaps]}}",
    "apiServer: {jwtAuthenticators: [{issuer: {url: 'https://a.example', audiences: [a]}}]}",
    "apiServer: {jwtAuthenticatorsFile: /jwt.json}",
    "apiServer: {service: {port: 7443}}",
    "apiServer: {serviceAccountIssuers: ['https://a.example']}",
    "apiServer: {shutdown: {delay: 7s, watchGracePeriod: 7s}}",
    "emulatedVersion: 1.36.3",
    "etcd: {extraArgs: [--snapshot-count=100]}",
    "etcd: {quota: 1Gi}",
    "instance: {addresses: [192.0.2.1]}",
    "instance: {dataDirectory: /data}",
    "instance: {ports: {secure: 7443}}",
    "listenAddress: '::'",
    "network: {podSubnets: [10.32.0.0/16]}",
    "network: {serviceSubnets: [10.33.0.0/16]}",
    "{etcd: {external: {endpoints: ['https://a.example:2379']}}, credentials: {files: {apiserver-etcd-client: /a}}}",
];

/// Follows the error of each reserved flag. `tests/system/chart` does the same for the chart.
#[test]
fn the_key_that_replaces_a_reserved_flag_is_accepted() {
    let sample = |key: &str| {
        let found = ALTERNATIVES.iter().copied().map(document).find(|it| it.get(key).is_some());
        found.unwrap_or_else(|| panic!("add a value for {key}"))
    };

    for component in Component::ALL {
        for (flag, reservation) in supervisor_flags::reserved_flags(component) {
            if let Some(key) = reservation.alternative(Launcher::Up) {
                let given = sample(key);
                let values =
                    Values::checked(given.clone()).unwrap_or_else(|error| panic!("--{flag}: {error}"));
                assert_eq!(values.without_effect(&given).unwrap(), [""; 0], "--{flag}");
            }

            if let Some(key) = reservation.alternative(Launcher::CustomChart) {
                let set_json = sample(key).0.iter().map(|(name, value)| format!("{name}={value}")).collect();
                let arguments = ValueArguments { set_json, ..ValueArguments::default() };
                load_config(component, &arguments, &[]).unwrap_or_else(|error| panic!("--{flag}: {error}"));
            }
        }
    }
}

#[test]
fn up_and_a_supervisor_each_name_their_own_alternative() {
    let from_up = Values::checked(document("etcd: {extraArgs: [--data-dir=/data]}")).unwrap_err();
    assert!(from_up.problem.ends_with("; remove it"), "{from_up}");

    let arguments = ["--data-dir=/data".to_owned()];
    let from_supervisor = values("{}").config.validate_arguments(Component::Etcd, &arguments).unwrap_err();
    assert!(from_supervisor.problem.ends_with("set instance.dataDirectory instead"), "{from_supervisor}");
}
