//! Describes a local control plane for the checks of an import. No I/O.

use base_names::Component;
use pki_authority::ServedNames;
use pki_certificates::{NamingSettings, Requester, SubjectAltName};
use serde_json::{Value, json};

use crate::plan::{RunOptions, count};
use crate::settings::Settings;

const DNS_DOMAIN: &str = "cluster.local";

fn certificate_names(settings: &Settings) -> Vec<String> {
    let advertised = settings.advertise_address.map(|it| it.to_string());
    settings.certificate_names.iter().cloned().chain(advertised).collect()
}

/// The names that an imported CA must allow.
pub(crate) fn served_names(settings: &Settings) -> ServedNames {
    let naming = NamingSettings {
        service_subnets: settings.service_subnets.clone(),
        cluster_domain: DNS_DOMAIN.to_owned(),
        extra_names: certificate_names(settings)
            .iter()
            .flat_map(|it| SubjectAltName::parse_with_wildcard(it))
            .collect(),
        konnectivity_names: Vec::new(),
    };
    let mut names = ServedNames::default();
    for component in Component::ALL {
        for ordinal in 0..count(settings, component) {
            names.add(component, Requester { instance: &component.instance(ordinal), names: &[] }, &naming);
        }
    }
    names
}

/// The settings as chart values, for `etcd-supervisor --import-values`.
pub(crate) fn values(settings: &Settings, options: &RunOptions) -> Value {
    let mut values = settings.parsed_node_settings();
    values["import"] = json!({"acceptedChanges": settings.accepted_changes});
    values["network"] = json!({
        "serviceSubnets": settings.service_subnets,
        "podSubnets": settings.pod_subnets,
        "dnsDomain": DNS_DOMAIN,
    });
    values["apiServer"] = json!({
        "certSANs": certificate_names(settings),
        "serviceAccountIssuers": settings.api.service_account_issuers,
    });
    for (section, component) in [
        ("apiServer", Component::KubeApiserver),
        ("controllerManager", Component::KubeControllerManager),
        ("scheduler", Component::KubeScheduler),
        ("etcd", Component::Etcd),
    ] {
        let own = options.arguments.iter().filter(|(it, _)| *it == component);
        values[section]["extraArgs"] = own.filter_map(|(_, argument)| argument.split('=').next()).collect();
    }
    values
}
