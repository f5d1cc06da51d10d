//! Checks the values of a new control plane against the settings record in its backup
//! (`docs/design/backup.md#settings-record`). No I/O.
//!
//! The rules are those for a running cluster. The operator may have lost the values, so a rejection names all
//! differences at once, together with the values that remove them.

use base_names::Component;
use pki_certificates::sha256_hex;
use serde_json::{Value, json};
use supervisor_flags::flag_value;
use time::OffsetDateTime;

use super::format::{ApiServerSettings, NodeSettings, RecordedSettings};
use super::protections::{self, BACKUP_RETENTION, KEEP_STATE};
use super::rules::{RejectedChange, Setting, is_configured};
use crate::config::{Config, Document, Loss};

impl RecordedSettings {
    /// Combines the newest record of a backup with the one at the restored time.
    ///
    /// Nodes, tokens and the cloud do not go back in time, and the settings for storage can only be extended.
    /// Only the KMS plugin is therefore that of the restored time.
    pub(super) fn combine(mut newest: Self, at_target: Self) -> Self {
        match (&mut newest.api_server, &at_target.api_server) {
            (Some(current), Some(earlier)) => current.kms.clone_from(&earlier.kms),
            // `api_server` is never removed from a record. If only the earlier record has it, the
            // newest one was lost or damaged.
            (None, Some(_)) => newest = at_target,
            (_, None) => {}
        }

        if let Some(api_server) = &mut newest.api_server {
            api_server.restored = true;
        }
        // The new control plane has no backup yet, and a rehearsal never gets one.
        Self { backup_id: None, ..newest }
    }

    /// Checks the values of all components against this record from a backup. Returns the first record of
    /// the new control plane, which lacks what `acceptedChanges` ignores.
    pub fn check_restore(self, config: &Config, now: OffsetDateTime) -> Result<Self, RejectedChange> {
        let mut review = Review {
            record: self,
            config: config.clone(),
            differences: Vec::new(),
            entries: Vec::new(),
            values: Document::default(),
            remedies: Vec::new(),
        };

        // Together, these components receive all settings.
        for component in [Component::KubeApiserver, Component::ClusterBootstrap] {
            for setting in Setting::of(component, config) {
                review.note_setting(*setting, now);
            }
        }
        review.note_lost_addresses();
        review.note_lost_protections();
        review.finish()
    }
}

/// The state of one [`RecordedSettings::check_restore`].
struct Review {
    record: RecordedSettings,
    /// The given values, with the corrections that later checks depend on.
    config: Config,
    differences: Vec<String>,
    /// For each difference, the entry of `acceptedChanges` that ignores it.
    entries: Vec<String>,
    /// The values that remove the differences.
    values: Document,
    /// The remedies of the differences that `values` does not remove.
    remedies: Vec<String>,
}

/// A value that removes a difference.
struct Correction {
    /// The path of the value, such as `network.dnsDomain`.
    key: &'static str,
    value: Value,
}

impl Review {
    /// Notes a difference in `setting` together with its remedy, or changes the record if
    /// `acceptedChanges` ignores it.
    fn note_setting(&mut self, setting: Setting, now: OffsetDateTime) {
        let arguments = match setting {
            Setting::CloudClusterName => &self.config.cloud_controller_manager.extra_args,
            _ => &self.config.api_server.extra_args,
        };
        let Err(rejected) = self.record.check_setting(setting, &self.config, arguments, now) else { return };

        // The ID hashes the message, which contains the recorded value. An entry that stays in a
        // values file therefore cannot ignore a different value later.
        let id = format!("{}-{:.8}", name(setting), sha256_hex(rejected.message.as_bytes()));
        if self.config.accepted_changes.allows(Loss::RecordedSetting, &id) {
            self.ignore(setting);
            return;
        }

        self.entries.push(Loss::RecordedSetting.entry(&id));
        match self.correct(setting) {
            Some(Correction { key, value }) => {
                self.values.set(key, value);
            }
            None => self.remedies.push(rejected.remedy),
        }
        self.differences.push(rejected.message);
    }

    /// Returns a value that the record accepts, or `None` if the operator has to supply it. If
    /// later checks depend on the value, it is also applied to `self.config`.
    fn correct(&mut self, setting: Setting) -> Option<Correction> {
        let api_server = self.record.api_server.as_ref();
        let nodes = self.record.nodes.as_ref();
        let given = &mut self.config.api_server;

        Some(match setting {
            Setting::ServiceSubnets => {
                let subnets = &api_server?.service_subnets;
                self.config.network.service_subnets.clone_from(subnets);
                Correction { key: "network.serviceSubnets", value: json!(subnets) }
            }
            Setting::DnsDomain => Correction { key: "network.dnsDomain", value: json!(nodes?.dns_domain) },
            Setting::PodSubnets => {
                Correction { key: "network.podSubnets", value: json!(nodes?.configured_pod_subnets) }
            }
            Setting::CloudClusterName => {
                // The flag overrides the value. The provider's other arguments may hold credentials.
                if flag_value(&self.config.cloud_controller_manager.extra_args, "cluster-name").is_some() {
                    return None;
                }
                Correction { key: "clusterName", value: json!(self.record.cloud_cluster_name) }
            }
            Setting::EtcdPrefix => set_flag(&mut given.extra_args, "etcd-prefix", &api_server?.etcd_prefix)?,
            // The other etcd is not part of the backup, and its URLs are not recorded.
            Setting::OtherEtcd => return None,
            Setting::Issuers => {
                given.service_account_issuers =
                    with_recorded_issuers(api_server?, &given.service_account_issuers);
                Correction {
                    key: "apiServer.serviceAccountIssuers",
                    value: json!(given.service_account_issuers),
                }
            }
            Setting::Audiences => {
                set_flag(&mut given.extra_args, "api-audiences", &api_server?.token_audiences.join(","))?
            }
            Setting::Kms => {
                let kms = api_server?.kms.as_ref()?;
                let mut resources = kms.resources.clone();
                resources.extend(given.encryption.resources.iter().map(|resource| resource.0.to_string()));
                let plugin = json!({"mode": "Encrypt", "name": kms.name});
                Correction {
                    key: "apiServer.encryption",
                    value: json!({"kms": plugin, "resources": resources}),
                }
            }
        })
    }

    /// Changes the record so that it accepts the given value of `setting`.
    fn ignore(&mut self, setting: Setting) {
        let given = ApiServerSettings::of(&self.config, &self.config.api_server.extra_args);
        match (setting, &mut self.record.api_server, &mut self.record.nodes) {
            (Setting::CloudClusterName, ..) => self.record.cloud_cluster_name = None,
            (Setting::DnsDomain, _, Some(nodes)) => {
                nodes.dns_domain.clone_from(&self.config.network.dns_domain);
            }
            // An empty list of subnets in use accepts any subnets.
            (Setting::PodSubnets, _, Some(nodes)) => nodes.pod_subnets.clear(),
            (Setting::ServiceSubnets, Some(recorded), _) => recorded.service_subnets.clear(),
            (Setting::EtcdPrefix, Some(recorded), _) => recorded.etcd_prefix = given.etcd_prefix,
            (Setting::OtherEtcd, Some(recorded), _) => {
                recorded.resources_in_other_etcd = given.resources_in_other_etcd;
            }
            (Setting::Issuers, Some(recorded), _) => {
                recorded.token_issuer = given.token_issuer;
                recorded.retiring_issuers.clear();
                // The default audiences are the issuers.
                recorded.token_audiences = given.token_audiences;
            }
            (Setting::Audiences, Some(recorded), _) => recorded.token_audiences = given.token_audiences,
            (Setting::Kms, Some(recorded), _) => recorded.kms = None,
            // A part that is not recorded rejects nothing.
            _ => {}
        }
    }

    /// Notes a difference for each address that nodes use and the values do not name. A running
    /// control plane would keep serving at such an address, but a new one has no Service or route
    /// for it.
    fn note_lost_addresses(&mut self) {
        let Some(nodes) = &mut self.record.nodes else { return };
        let given = &self.config.api_server;
        let offered = self.config.api_addresses();
        let names: Vec<String> = given.cert_sans.iter().map(|name| name.0.to_string()).collect();
        let is_lost = |address: &String| !offered.contains(address) && !is_configured(address, &names);

        // Forget a lost join address, or cluster-bootstrap would give it to each Node that has no
        // address annotation.
        nodes.join_address.take_if(|address| is_lost(address));

        let mut external = given.external_addresses.clone();
        for address in nodes.addresses.clone().into_iter().filter(is_lost) {
            if self.config.accepted_changes.allows(Loss::RecordedSetting, &address) {
                forget_address(nodes, &address);
            } else {
                self.differences
                    .push(format!("nodes reach the API at {address}, which the values do not name"));
                self.entries.push(Loss::RecordedSetting.entry(&address));
                external.push(address);
                self.values.set("apiServer.externalAddresses", external.clone());
            }
        }
    }

    /// Notes a difference for each protection that the values reduce, because the restored data
    /// must not be served with fewer protections than it had. One entry of `acceptedChanges` covers
    /// all.
    fn note_lost_protections(&mut self) {
        // The new control plane has no state yet that an uninstall could delete.
        self.record.protections.remove(KEEP_STATE);
        let mut given = protections::given(&self.config);
        // etcd-backup keeps the longer time, so this value need not delay the restore.
        given.remove(BACKUP_RETENTION);

        let mut keys = Vec::new();
        let mut losses = Vec::new();
        let mut times = Vec::new();
        for (key, new) in given {
            if let Some(loss) = self.record.lost_protection(key, new) {
                keys.push(key);
                losses.push(loss);
                times.push(self.record.protections[key].since);
            }
        }
        if keys.is_empty() {
            return;
        }

        // The ID covers when each protection was recorded, so an old entry cannot accept a later loss.
        let id = format!("protections-{:.8}", sha256_hex(json!([losses, times]).to_string().as_bytes()));

        if self.config.accepted_changes.allows(Loss::RecordedSetting, &id) {
            self.record.protections.retain(|key, _| !keys.contains(&key.as_str()));
        } else {
            self.entries.push(Loss::RecordedSetting.entry(&id));
            self.remedies.push(format!("use the earlier settings of {}", keys.join(", ")));
            self.differences.extend(losses);
        }
    }

    fn finish(mut self) -> Result<RecordedSettings, RejectedChange> {
        if self.differences.is_empty() {
            return Ok(self.record);
        }

        // JSON is valid YAML, and stays valid in a status or log that has only one line.
        if !self.values.0.is_empty() {
            self.remedies.push(format!(
                "save {} as a file, and pass it with --values after your other values",
                json!(self.values)
            ));
        }

        let correction = self.remedies.join(". Also ");
        Err(RejectedChange {
            message: format!("the values do not fit the backup: {}", self.differences.join("; ")),
            remedy: format!(
                "{correction}. To drop an address or protections, or to override a wrong record, put only \
                 its entry into acceptedChanges: {}",
                self.entries.join(" ")
            ),
        })
    }
}

/// Returns the recorded issuer, then the retiring ones, then the `given` ones, each only once.
fn with_recorded_issuers(recorded: &ApiServerSettings, given: &[String]) -> Vec<String> {
    let mut issuers = vec![recorded.token_issuer.clone()];
    for issuer in recorded.retiring_issuers.keys().chain(given) {
        if !issuers.contains(issuer) {
            issuers.push(issuer.clone());
        }
    }
    issuers
}

/// Removes `address` from the record. The nodes that used it stay, with an unknown address.
fn forget_address(nodes: &mut NodeSettings, address: &str) {
    nodes.addresses.remove(address);
    for used in nodes.inventory.joined.values_mut().chain(nodes.inventory.awaited.values_mut()) {
        used.take_if(|it| it.as_str() == address);
    }
}

/// Returns the name of a setting in `acceptedChanges`.
fn name(setting: Setting) -> &'static str {
    match setting {
        Setting::ServiceSubnets => "serviceSubnets",
        Setting::DnsDomain => "dnsDomain",
        Setting::PodSubnets => "podSubnets",
        Setting::CloudClusterName => "clusterName",
        Setting::EtcdPrefix => "etcd-prefix",
        Setting::OtherEtcd => "etcd-servers-overrides",
        Setting::Issuers => "serviceAccountIssuers",
        Setting::Audiences => "api-audiences",
        Setting::Kms => "encryption",
    }
}

/// Sets a flag of the API server. Returns all of its arguments, because a values file replaces a whole list.
///
/// Returns `None` if the operator has other arguments. They may hold credentials, and a long list would not
/// fit into a status message.
fn set_flag(arguments: &mut Vec<String>, flag: &str, value: &str) -> Option<Correction> {
    let sets = |argument: &str, flag: &str| argument.starts_with(&format!("--{flag}="));
    if !arguments.iter().all(|argument| sets(argument, "etcd-prefix") || sets(argument, "api-audiences")) {
        return None;
    }
    arguments.retain(|argument| !sets(argument, flag));
    arguments.push(format!("--{flag}={value}"));
    Some(Correction { key: "apiServer.extraArgs", value: json!(arguments) })
}
