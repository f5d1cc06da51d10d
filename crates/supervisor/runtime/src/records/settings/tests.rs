//! Tests of the format and of the rules. `tests/system/chart/changes.yaml` has a case for each rejection.

use std::time::Duration;

use proptest::prelude::*;
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::*;
use crate::config::{AcceptedChanges, Config, Document, Loss};

const NOW: OffsetDateTime = OffsetDateTime::UNIX_EPOCH;
const IN_PODS: &str = "state: {settingsRecord: {object: demo-settings-record}}";

fn config(yaml: &str) -> Config {
    let mut document = Document::parse(IN_PODS, "test").unwrap();
    document.merge(Document::parse(yaml, "test").unwrap());
    Config::new(&document).unwrap()
}

/// The record of a control plane with nodes that runs with `config`.
fn record_of(config: &Config) -> RecordedSettings {
    let cloud = &config.cloud_controller_manager;
    let mut record = RecordedSettings {
        cloud_cluster_name: cloud_cluster_name(config, &cloud.extra_args).filter(|_| cloud.enabled),
        ..RecordedSettings::default()
    };
    record.assume_api_server(config, &config.api_server.extra_args);
    record.assume_nodes(config);
    record
}

fn check_all(record: &RecordedSettings, config: &Config) -> Result<(), RejectedChange> {
    Component::ALL.into_iter().try_for_each(|it| record.check(it, config, &config.child_arguments(it), NOW))
}

#[test]
fn format_1_is_stable_and_a_newer_format_is_rejected() {
    let sample = json!({
        "apiServer": {
            "serviceSubnets": ["10.96.0.0/16"], "unverified": true, "etcdPrefix": "/registry",
            "resourcesInOtherEtcd": ["/pods"], "tokenIssuer": "a", "retiringIssuers": {"b": 1_800_000_000},
            "tokenAudiences": ["a", "b"],
            "kms": {"name": "vault", "resources": ["configmaps"], "encrypts": true},
        },
        "nodes": {
            "dnsDomain": "cluster.local", "podSubnets": ["10.244.0.0/23"], "addresses": ["a.example:443"],
            "joinAddress": "b.example:443",
            "inventory": {
                "epoch": 7, "joined": {"a": null}, "awaited": {"b": "a.example:443"},
                "isTruncated": true, "awaitsUnnamed": false,
            },
        },
        "cloudClusterName": "demo", "backupID": "1800000000",
    });
    for sample in [sample, json!({})] {
        let record = RecordedSettings::parse(sample.to_string().as_bytes()).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&record.render().unwrap()).unwrap(), sample);
    }
    assert!(matches!(RecordedSettings::parse(br#"{"formatVersion": 2}"#), Err(NotSettings::Newer(2))));
}

#[test]
fn the_documented_steps_are_accepted() {
    let kms = |mode: &str| format!("apiServer: {{encryption: {{kms: {{mode: {mode}}}}}}}");
    let steps = [
        "{}",
        &kms("DecryptOnly"),
        &kms("Encrypt"),
        &kms("DecryptOnly"),
        "apiServer: {serviceAccountIssuers: [new, https://kubernetes.default.svc]}",
        "apiServer: {serviceAccountIssuers: [new], extraArgs: ['--etcd-servers-overrides=/events#https://a']}",
        "apiServer: {serviceAccountIssuers: [https://kubernetes.default.svc, new], extraArgs: [--etcd-prefix=registry/]}",
        "network: {serviceSubnets: [10.96.0.0/16, 'fd00::/112'], podSubnets: [10.244.0.0/15, 'fd01::/56']}",
        "network: {serviceSubnets: [10.96.0.0/16, 'fd00::/112'], podSubnets: []}",
    ];
    for pair in steps.windows(2) {
        assert_eq!(check_all(&record_of(&config(pair[0])), &config(pair[1])), Ok(()), "{pair:?}");
    }
}

#[test]
fn a_replaced_issuer_stays_until_its_tokens_are_renewed() {
    let with = |issuers: &str| config(&format!("apiServer: {{serviceAccountIssuers: {issuers}}}"));
    let after = |hours| NOW + Duration::from_hours(hours);
    let mut record = record_of(&with("[old]"));
    // The second replica records the same values later.
    for hours in [0, 1] {
        record.record_api_server(ApiServerSettings::of(&with("[new, old]"), &[]), after(hours));
    }
    let check = |hours| record.check(Component::KubeApiserver, &with("[new]"), &[], after(hours));
    assert_eq!(
        check(2).unwrap_err().remedy,
        "append old to apiServer.serviceAccountIssuers. Remove it in 23 h"
    );
    check(25).unwrap();
}

fn any_values() -> impl Strategy<Value = Config> {
    let pick = |choices: &'static [&'static str]| prop::sample::select(choices);
    let network = (pick(&["10.96.0.0/16", "10.100.0.0/16"]), pick(&["10.244.0.0/16", "10.32.0.0/12"]));
    let kms = (pick(&["Disabled", "DecryptOnly", "Encrypt"]), pick(&["a", "b"]), pick(&["[]", "[pods]"]));
    (network, kms, pick(&["[a]", "[a, b]", "[b, a]"])).prop_map(|(network, kms, issuers)| {
        let ((services, pods), (mode, name, resources)) = (network, kms);
        config(&format!(
            "{{network: {{serviceSubnets: [{services}], podSubnets: [{pods}]}}, apiServer: {{
             serviceAccountIssuers: {issuers},
             encryption: {{resources: {resources}, kms: {{mode: {mode}, name: {name}}}}}}}}}"
        ))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Each step turns the backup on or off, and may accept the end of the recorded backup. No entry
    /// ever leaves `acceptedChanges`.
    #[test]
    fn each_end_of_a_backup_needs_its_own_consent(steps in prop::collection::vec(any::<(bool, bool)>(), 1..12)) {
        let (mut on, mut off) = (config("backup: {recipients: [age1]}"), config("{}"));
        let (mut record, mut accepted) = (RecordedSettings::default(), AcceptedChanges::default());
        let mut expects_backup = false;
        for (minute, (has_backup, consents)) in (0..).zip(steps) {
            if consents {
                accepted.0.extend(record.backup_id.iter().map(|id| Loss::Backup.entry(id)));
            }
            expects_backup = has_backup || (expects_backup && !consents);
            let values = if has_backup { &mut on } else { &mut off };
            values.accepted_changes = accepted.clone();
            prop_assert_eq!(record.check_backup(values).is_err(), expects_backup && !has_backup);
            record = record.without_backup(&accepted).unwrap_or(record);
            if has_backup {
                record = record.clone().with_backup(NOW + Duration::from_mins(minute)).unwrap_or(record);
            }
        }
    }

    /// A replacement of a running Pod must always start, and so must the first Pod of a new cluster.
    #[test]
    fn the_running_values_and_the_first_values_are_accepted(values in any_values()) {
        prop_assert_eq!(check_all(&record_of(&values), &values), Ok(()));
        prop_assert_eq!(check_all(&RecordedSettings::default(), &values), Ok(()));
    }

    #[test]
    fn old_and_new_api_servers_can_read_what_the_other_encrypts(old in any_values(), mut new in any_values()) {
        new.network = old.network.clone();
        if record_of(&old).check(Component::KubeApiserver, &new, &[], NOW).is_ok() {
            for (writer, reader) in [(&old, &new), (&new, &old)] {
                let (written, read) = (&writer.api_server.encryption, &reader.api_server.encryption);
                if written.kms.mode == crate::config::values::KmsMode::Encrypt {
                    prop_assert_eq!(read.plugin().map(|kms| &kms.name), Some(&written.kms.name));
                    prop_assert!(written.resources.iter().all(|name| read.resources.contains(name)));
                }
            }
        }
    }
}
