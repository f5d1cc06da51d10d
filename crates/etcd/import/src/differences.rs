//! The defaults of Pilothouse that differ from those of kubeadm, and that an import does not keep
//! (`docs/reference/kubeadm-differences.md`). No I/O.

use serde_json::Value;

use crate::kubeadm::extra_arguments;
use crate::setting::{printable, text};

/// A flag, its effective value under kubeadm, and ours. A flag in `extraArgs` keeps the old value.
type Flag = (&'static str, &'static str, &'static str);

/// By the section of the values.
const FLAGS: [(&str, &[Flag]); 4] = [
    ("apiServer", &[("enable-aggregator-routing", "false", "true"), PROFILING]),
    (
        "controllerManager",
        &[
            ("node-monitor-grace-period", "50s", "60s"),
            ("kube-api-qps", "20", "100"),
            ("kube-api-burst", "30", "200"),
            PROFILING,
        ],
    ),
    ("scheduler", &[("kube-api-qps", "50", "100"), ("kube-api-burst", "100", "200"), PROFILING]),
    (
        "etcd",
        &[
            ("snapshot-count", "10000", "1024"),
            ("snapshot-catchup-entries", "5000", "1024"),
            ("watch-progress-notify-interval", "5s", "60s"),
        ],
    ),
];
const PROFILING: Flag = ("profiling", "true", "false");

/// A section and a flag with which the old cluster has chosen for itself, and the change without that flag.
const UNLESS_SET: [(&str, &str, &str); 6] = [
    (
        "etcd",
        "quota-backend-bytes",
        "etcd is full at 1Gi instead of 2Gi (--quota-backend-bytes). To keep that, set etcd.quota: 2Gi and \
         etcd.resources.limits.memory: 8Gi.",
    ),
    (
        "apiServer",
        "anonymous-auth",
        "Anonymous clients reach only the health checks and cluster-info. Other paths, such as /version, answer 401 \
         (--authentication-config).",
    ),
    (
        "apiServer",
        "tls-cipher-suites",
        "TLS 1.2 has no CBC ciphers. To keep them, add --tls-cipher-suites= to the extraArgs of apiServer, \
         controllerManager and scheduler.",
    ),
    (
        "apiServer",
        "goaway-chance",
        "One request in 1,000 makes its client reconnect (--goaway-chance). To keep none, set apiServer.goawayChance: 0.",
    ),
    (
        "apiServer",
        "encryption-provider-config",
        "Secrets are encrypted in etcd, so a snapshot needs its keys (--encryption-provider-config).",
    ),
    (
        "apiServer",
        "service-account-jwks-uri",
        "The issuer's discovery document names ISSUER/openid/v1/jwks instead of an API server's address. To change \
         that, add --service-account-jwks-uri to apiServer.extraArgs.",
    ),
];

/// The changes of every import.
const ALWAYS: [&str; 8] = [
    "Webhooks, logs and exec use a tunnel, which needs a running agent (--egress-selector-config-file). To connect \
     directly, set konnectivity.enabled: false.",
    "The kubernetes Service leads to the exposed address, and not to each API server (--endpoint-reconciler-type).",
    "An API server serves for 8 to 30 s after it is told to stop, instead of 0 s (--shutdown-delay-duration). See \
     apiServer.shutdown.",
    "A new leader of the schedulers first fills its caches (delayCacheUntilActive in --config).",
    "etcd compares its members' data after each compaction, and not at startup. To keep that, add \
     --feature-gates=CompactHashCheck=false,InitialCorruptCheck=true to etcd.extraArgs.",
    "The components have memory limits instead of none. Check each resources.limits.memory against the old usage.",
    "Nodes stay ready while the API's address fails. To let them become unready, set nodes.outageGuard: 0s.",
    "etcd is defragmented automatically. To turn that off, set etcd.defragmentation.enabled: false.",
];

/// Describes each difference for the `ClusterConfiguration` of the old cluster.
pub(crate) fn describe(cluster: &Value) -> Vec<String> {
    let value_of = |section: &str, name: &str| {
        let section = if section == "etcd" { &cluster["etcd"]["local"] } else { &cluster[section] };
        extra_arguments(&section["extraArgs"]).into_iter().rfind(|(flag, _)| *flag == name).map(|(_, it)| it)
    };

    let mut found = Vec::from_iter(key_type(cluster));
    found.extend(side_effects(|flag| value_of("apiServer", flag)));
    for (section, flag, change) in UNLESS_SET {
        if value_of(section, flag).is_none() {
            found.push(change.to_owned());
        }
    }
    found.extend(ALWAYS.map(str::to_owned));

    for (section, flags) in FLAGS {
        for (flag, old, new) in flags.iter().filter(|(flag, ..)| value_of(section, flag).is_none()) {
            found.push(format!(
                "{section} gets --{flag}={new}. To keep --{flag}={old}, add it to its extraArgs."
            ));
        }
    }
    found
}

/// The change of the certificates' key type, unless the old cluster has the same.
fn key_type(cluster: &Value) -> Option<String> {
    let old = match text(&cluster["encryptionAlgorithm"]) {
        "ECDSA-P256" => return None,
        "" => "RSA-2048",
        other => other,
    };
    Some(printable(&format!(
        "Certificates have ECDSA-P256 keys instead of {old}, so a client with TLS 1.2 needs an ECDSA cipher suite. The \
         values add one for each RSA suite in a list. The CA and the ServiceAccount key stay."
    )))
}

/// The changes that come with a flag of the old API server.
fn side_effects<'a>(value_of: impl Fn(&str) -> Option<&'a str>) -> Vec<String> {
    let has_node_restriction =
        |flag| value_of(flag).map(|it| it.split(',').any(|name| name == "NodeRestriction"));
    let mut found = Vec::new();

    // Under kubeadm, the flag replaces the default list.
    let lacks_node_restriction = has_node_restriction("enable-admission-plugins") == Some(false);
    if lacks_node_restriction && has_node_restriction("disable-admission-plugins") != Some(true) {
        found.push(
            "The admission plugin NodeRestriction is on. To keep it off, add \
             --disable-admission-plugins=NodeRestriction to apiServer.extraArgs.",
        );
    }

    if value_of("oidc-issuer-url").is_some() {
        found.push("OIDC tokens may have any asymmetric signing algorithm, and not only those in --oidc-signing-algs.");
    }
    found.into_iter().map(str::to_owned).collect()
}
