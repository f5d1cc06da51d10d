//! Tests of the snapshot check and the printed values. The e2e suite uses kubeadm's own output.

use std::collections::BTreeMap;

use proptest::prelude::*;
use prost::Message;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};

use crate::snapshot::ConfigMap;
use crate::{Rejection, check_snapshot, values_file};

const PLAIN: &str = "networking: {serviceSubnet: 10.96.0.0/12}";

/// Kubernetes' `runtime.Unknown`, with a ConfigMap in its `raw` field.
#[derive(Message)]
struct Envelope {
    #[prost(message, required, tag = "2")]
    object: ConfigMap,
}

fn certificate(key: &KeyPair) -> String {
    CertificateParams::default().self_signed(key).unwrap().pem()
}

struct Old {
    key: KeyPair,
    stored: BTreeMap<&'static str, Vec<u8>>,
    file: String,
}

impl Old {
    fn new(cluster: &str, kubelet: &str, proxy: &str) -> Self {
        let key = pki_certificates::generate_key().unwrap();
        let maps = [
            ("kubeadm-config", "ClusterConfiguration", cluster),
            ("kubelet-config", "kubelet", kubelet),
            ("kube-proxy", "config.conf", proxy),
            ("kube-root-ca.crt", "ca.crt", &certificate(&key)),
        ];
        let stored = maps.map(|(name, key, text)| {
            let object = ConfigMap { data: [(key.to_owned(), text.to_owned())].into() };
            (name, [b"k8s\0".to_vec(), Envelope { object }.encode_to_vec()].concat())
        });
        let items = maps.map(|(name, key, text)| json!({"metadata": {"name": name}, "data": {key: text}}));
        Self {
            key,
            stored: stored.into(),
            file: values_file(&json!({"items": items}).to_string(), "list").unwrap(),
        }
    }

    fn values(&self) -> Value {
        serde_saphyr::from_str(&self.file).unwrap()
    }

    /// The CA is a renewed one: another certificate with the same key.
    fn check(&self, values: &Value) -> Result<Vec<String>, Rejection> {
        check_snapshot(&self.stored, certificate(&self.key).as_bytes(), values)
    }
}

#[test]
fn values_of_a_customized_cluster() {
    let cluster = "
kubernetesVersion: v1.37.2
controlPlaneEndpoint: api.example.com
imageRepository: mirror.example.com
networking: {serviceSubnet: '10.96.0.0/12,fd00::/108', podSubnet: 10.32.0.0/12, dnsDomain: shop.local}
apiServer:
  certSANs: [127.0.0.1, 192.0.2.7]
  extraArgs:
    - {name: event-ttl, value: 2h}
    - {name: oidc-client-id, value: shop}
    - {name: audit-policy-file, value: /etc/audit.yaml}
  extraEnvs: [{name: TOKEN, value: private}]
controllerManager: {extraArgs: {node-cidr-mask-size: '23'}}";
    let kubelet = "{clusterDNS: [169.254.25.10], maxPods: 250, syncFrequency: 0s, failSwapOn: false,
 evictionHard: {memory.available: 1Gi}, kubeReserved: {cpu: '1'}}";
    let old =
        Old::new(cluster, kubelet, "{mode: nftables, portRange: '', conntrack: {maxPerCore: 0, min: null}}");

    let Err(Rejection::Changes { changes, .. }) =
        old.check(&json!({"addons": {"kubeProxy": {"enabled": true}}}))
    else {
        panic!("the changes were accepted");
    };

    insta::assert_snapshot!(format!("{}\n{}", old.file, changes.replace("; ", ";\n")));
}

#[test]
fn a_snapshot_needs_kubernetes_data_under_the_imported_ca() {
    let mut old = Old::new(PLAIN, "clusterDNS: [10.96.0.10]", "{}");
    let values = old.values();
    assert!(values["nodes"].is_null() && old.check(&values).is_ok());

    old.key = pki_certificates::generate_key().unwrap();
    assert_eq!(old.check(&values), Err(Rejection::OtherAuthority("kube-root-ca.crt")));

    old.stored.insert("kube-root-ca.crt", b"k8s:enc:aescbc:v1:key:data".to_vec());
    std::assert_matches!(old.check(&values), Err(Rejection::Unreadable(_)));

    old.stored.insert("kube-root-ca.crt", b"k8s:enc:kms:v2:vault:data".to_vec());
    assert!(old.check(&values).unwrap_err().to_string().contains("compare the CA yourself"));

    old.stored.clear();
    assert_eq!(old.check(&values), Err(Rejection::NoKubernetesData));
}

#[test]
fn a_rejection_with_many_changes_fits_into_a_response() {
    let fields: Value = (0..500).map(|number| (format!("field{number}"), "\"".repeat(30))).collect();
    let kubelet = json!({"evictionHard": fields}).to_string();
    let error = Old::new(PLAIN, &kubelet, "{}").check(&json!({})).unwrap_err().to_string();
    assert!(error.contains("505 in total") && json!(error).to_string().len() < 15 * 1024, "{error}");
}

#[test]
fn only_the_rejected_settings_are_left_out() {
    let cluster = "
networking: {serviceSubnet: 'fd00::/108', podSubnet: 'fd01::/104'}
controllerManager: {extraArgs: {node-cidr-mask-size: '120'}}";
    let old = Old::new(cluster, "{maxPods: 250, vendorField: 1}", "{}");
    let mut values = old.values();

    assert_eq!(values["nodes"]["kubeletConfiguration"], json!({"maxPods": 250}));
    assert!(old.file.contains("# - nodes.kubeletConfiguration.vendorField") && old.check(&values).is_err());

    values["acceptedChanges"] = json!(["import/nodes.kubeletConfiguration.vendorField"]);
    old.check(&values).unwrap();
}

#[test]
fn a_reserved_flag_is_lost_only_if_it_differs_from_the_default() {
    let defaults = supervisor_runtime::config::Document::defaults().unwrap();
    let address = defaults.get("listenAddress").unwrap().as_str().unwrap();

    for (section, flag, same, other) in [
        ("apiServer", "bind-address", address, "192.0.2.7"),
        ("apiServer", "request-timeout", "1m0s", "5m"),
        ("controllerManager", "service-cluster-ip-range", "10.96.0.0/12", "10.96.0.0/16"),
        ("scheduler", "secure-port", "10259", "10257"),
        ("scheduler", "leader-elect", "True", "false"),
        ("scheduler", "leader-elect-resource-name", "kube-scheduler", "other"),
    ] {
        for (value, is_lost) in [(same, false), (other, true)] {
            let old =
                Old::new(&format!("{PLAIN}\n{section}: {{extraArgs: {{{flag}: '{value}'}}}}"), "{}", "{}");
            assert_eq!(old.file.contains(&format!("extraArgs.{flag}")), is_lost, "{}", old.file);
            assert_eq!(old.check(&old.values()).is_err(), is_lost, "{flag}={value}");
        }
    }
}

#[test]
fn a_url_path_is_not_taken_for_a_file() {
    let flags = "{authorization-always-allow-paths: '/healthz,/metrics', config: /etc/scheduler.yaml}";
    let values = Old::new(&format!("{PLAIN}\nscheduler: {{extraArgs: {flags}}}"), "{}", "{}").values();
    assert_eq!(
        values["scheduler"]["extraArgs"],
        json!(["--authorization-always-allow-paths=/healthz,/metrics"])
    );
}

fn with_api_server_flags(flags: &str) -> Old {
    Old::new(&format!("{PLAIN}\napiServer: {{extraArgs: {{{flags}}}}}"), "{}", "{}")
}

#[test]
fn users_and_groups_keep_their_names() {
    let provider = "oidc-issuer-url: 'https://a.example', oidc-client-id: shop";
    for (flags, expected) in [
        ("", json!({"username": {"claim": "sub", "prefix": "https://a.example#"}})),
        ("oidc-username-claim: email", json!({"username": {"claim": "email", "prefix": ""}})),
        (
            "oidc-username-prefix: '-', oidc-groups-claim: teams, oidc-required-claim: a=b",
            json!({"username": {"claim": "sub", "prefix": ""}, "groups": {"claim": "teams", "prefix": ""}}),
        ),
    ] {
        let old = with_api_server_flags(&format!("{provider}, {flags}"));
        let mut values = old.values();
        assert_eq!(values["apiServer"]["jwtAuthenticators"][0]["claimMappings"], expected);
        old.check(&values).unwrap();

        values["apiServer"]["jwtAuthenticators"][0]["claimMappings"]["username"]["prefix"] = "oidc:".into();
        assert!(old.check(&values).unwrap_err().to_string().contains("would rename"));
    }
}

#[test]
fn a_cipher_list_gets_suites_for_our_certificates_or_is_named() {
    let old = with_api_server_flags("tls-cipher-suites: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256");
    let flag =
        "--tls-cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    assert_eq!(old.values()["apiServer"]["extraArgs"], json!([flag]));

    let old = with_api_server_flags("tls-cipher-suites: TLS_RSA_WITH_AES_128_GCM_SHA256");
    assert!(
        old.values()["apiServer"]["extraArgs"].is_null() && old.file.contains("only suites for RSA keys")
    );
}

/// Another test compares that page with the manifests of kubeadm.
#[test]
fn every_flag_that_differs_from_kubeadm_is_kept_or_named() {
    // The values keep the first four. The others accompany a named flag, or no client or node notices them.
    #[rustfmt::skip]
    let exempt = [
        "--service-account-issuer", "--service-cluster-ip-range", "--allocate-node-cidrs", "--cluster-cidr",
        "--kubelet-certificate-authority", "--encryption-provider-config-automatic-reload",
        "--shutdown-watch-termination-grace-period", "--bind-address", "--tls-cert-file", "--tls-private-key-file",
        "--listen-client-http-urls", "--enable-grpc-gateway", "--peer-skip-client-san-verification",
        "--listen-metrics-urls", "--etcd-cafile", "--etcd-certfile", "--etcd-keyfile",
    ];
    let printed = Old::new(PLAIN, "{}", "{}").file;
    let page = include_str!("../../../../docs/reference/kubeadm-differences.md");

    let mut checked = 0;
    for row in page
        .lines()
        .filter(|line| line.starts_with("| `"))
        .map(|line| line.split('|').collect::<Vec<_>>())
        .filter(|row| row.len() == 7)
    {
        let flags = |column: usize| row[column].split('`').filter(|it| it.starts_with("--"));
        for flag in flags(2).chain(flags(5)) {
            let name = flag.split('=').next().unwrap();
            // Where a flag is the way back, both values are printed.
            let expected = if flags(5).count() > 0 && name != "--feature-gates" { flag } else { name };
            assert!(exempt.contains(&name) || printed.contains(expected), "{flag}\n{printed}");
            checked += 1;
        }
    }
    assert!(checked > 40, "{checked}");

    let chosen = with_api_server_flags(
        "enable-aggregator-routing: 'false', enable-admission-plugins: AlwaysPullImages",
    );
    assert!(
        !chosen.file.contains("--enable-aggregator-routing=true") && chosen.file.contains("NodeRestriction")
    );
}

#[test]
fn single_config_maps_are_read_and_a_syntax_error_has_its_line() {
    let single = format!("metadata: {{name: kubeadm-config}}\ndata: {{ClusterConfiguration: '{PLAIN}'}}\n");
    assert!(values_file(&format!("---\n{single}---\n"), "list").unwrap().contains("10.96.0.0/12"));

    let error = values_file(&format!("{single}a: b: c"), "list").unwrap_err().to_string();
    assert!(error.starts_with("list: invalid YAML") && error.contains("line 3"), "{error}");
}

proptest! {
    #[test]
    fn every_kubelet_field_is_kept_or_named(
        fields in prop::collection::btree_map("x[a-z.]{1,6}", "[a-f0-9#:' \n]{0,8}", 1..5),
        max_pods: i32,
        fail_swap_on: bool,
    ) {
        let kubelet = json!({"evictionHard": fields, "maxPods": max_pods, "failSwapOn": fail_swap_on});
        let old = Old::new(PLAIN, &kubelet.to_string(), "{}");
        prop_assert_eq!(old.check(&old.values()).map(|it| it.len()), Ok(1));

        let nested = fields.keys().map(|it| format!("evictionHard/{it}"));
        for field in nested.chain(["maxPods", "failSwapOn"].map(str::to_owned)) {
            let pointer = format!("/nodes/kubeletConfiguration/{field}");
            let (mut values, name) = (old.values(), pointer[1..].replace('/', "."));
            values.pointer_mut(&pointer).unwrap().take();
            prop_assert!(old.check(&values).unwrap_err().to_string().contains(&name));
            values["acceptedChanges"] = json!([format!("import/{name}")]);
            prop_assert!(old.check(&values).unwrap()[1].starts_with(&name));
        }
    }
}

#[test]
fn flags_that_relied_on_a_replaced_part_are_not_proposed() {
    for (section, flag, value, remedy) in [
        ("apiServer", "etcd-compaction-interval", "0s", "add --auto-compaction-retention"),
        ("apiServer", "audit-log-path", "/var/log/audit.log", "set apiServer.audit.enabled"),
        ("apiServer", "audit-log-maxage", "30", "log collector"),
        ("apiServer", "peer-advertise-ip", "192.0.2.1", "its own Pod"),
        ("controllerManager", "cluster-signing-kubelet-client-key-file", "/a", "certificate authority"),
        ("etcd", "peer-cert-allowed-cn", "old", "other names"),
    ] {
        let flags = json!({"extraArgs": {flag: value}});
        let fields = if section == "etcd" { json!({"local": flags}) } else { flags };
        let old = Old::new(&format!("{PLAIN}\n{section}: {fields}"), "{}", "{}");

        assert!(old.values()[section]["extraArgs"].is_null(), "{}", old.file);
        assert!(old.file.lines().any(|line| line.contains(flag) && line.contains(remedy)), "{}", old.file);
    }
}

#[test]
fn an_etcd_that_compacted_itself_keeps_doing_so() {
    let flags = "apiServer: {extraArgs: {etcd-compaction-interval: 0s}}
etcd: {local: {extraArgs: {auto-compaction-retention: 1h}}}";
    let values = Old::new(&format!("{PLAIN}\n{flags}"), "{}", "{}").values();
    assert_eq!(values["apiServer"]["extraArgs"], json!(["--etcd-compaction-interval=0s"]));
    assert_eq!(values["etcd"]["extraArgs"], json!(["--auto-compaction-retention=1h"]));
}
