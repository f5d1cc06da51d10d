//! The chart's schema and the binaries accept the same strings, and read the same numbers from them.
//!
//! Helm is slow to start. So each test puts all its strings into a small chart, which has the real chart's
//! schema of each value and its helpers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, Result};
use pki_certificates::SubjectAltName;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xorshift::XorShiftRng;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use supervisor_flags::Release;
use supervisor_runtime::config::values::Network;
use supervisor_runtime::config::{Bytes, Config, Document, Period};
use test_harness::chart::{Rendered, read_chart_file};

use crate::chart::CHART;

const DURATIONS: &str = "10m0s 0s 0h0m 1d2h3m4s 08m 999999d 999999999s 500ms 1.5h 30 0 1s1m 1w";
const SIZES: &str = "0 010Mi 2Gi 500M 1k 1Ki 999999Ti 999999999G 999999999999999999 1.5Gi";
const CIDRS: &str = "10.96.0.0/16 255.249.199.0/32 0.0.0.0/0 fd00:96::/112 fd00:96::0:/112 ::/0 ::1/128 \
                     1:2:3:4:5:6:7:8/64 1:2:3::5:6:7:8/9 1:2:3:4:5:6:7::/119 FE::a:b/8 ::ffff:1.2.3.4/128";
const NAMES: &str = "a a-1.example.com *.example.com A.b 192.0.2.1 2001:db8::1";
const VERSIONS: &str = "1.37.2 1.38.0-rc.0 1.38.0-alpha.10 1.38.0-beta.1 v1.37.2 1.37 1.37.2+a";

/// Returns the examples, and variants in which one or two characters are added, removed or replaced.
fn variants(examples: &str, count: usize) -> Vec<String> {
    let mut random = XorShiftRng::seed_from_u64(1);
    let characters: Vec<_> = examples.chars().chain("+-".chars()).collect();
    let examples: Vec<_> = examples.split(' ').map(str::to_owned).collect();
    let mut all: BTreeSet<_> = examples.iter().cloned().collect();
    while all.len() < count {
        let mut text = examples.choose(&mut random).unwrap().clone();
        for _ in 0..random.random_range(1..=2) {
            let at = random.random_range(0..=text.len());
            if at < text.len() && random.random() {
                text.remove(at);
            }
            if text.is_empty() || random.random() {
                text.insert(at, *characters.choose(&mut random).unwrap());
            }
        }
        all.insert(text);
    }
    all.into_iter().collect()
}

fn parse<T: DeserializeOwned>(value: &Value) -> Option<T> {
    T::deserialize(value).ok()
}

fn first_address(cidrs: &Value) -> Option<IpAddr> {
    let network = json!({"serviceSubnets": cidrs, "podSubnets": [], "dnsDomain": "a"});
    Some(parse::<Network>(&network)?.service_subnets[0].addr())
}

/// A whole `Config` is slow to build, so the keys with many strings use only their type.
fn is_accepted_by_binaries(key: &str, value: &Value) -> bool {
    let mut document = Document::default();
    document.set(key, value.clone());
    match key {
        "nodes.outageGuard" => parse::<Period>(value).is_some(),
        "etcd.quota" => parse::<Bytes>(value).is_some(),
        "network.serviceSubnets" => first_address(value).is_some(),
        "apiServer.certSANs" => SubjectAltName::parse_with_wildcard(value[0].as_str().unwrap()).is_ok(),
        "emulatedVersion" => {
            Release::parse(value.as_str().unwrap()).is_ok_and(|it| json!(it.to_string()) == *value)
        }
        "nodes.kubeletConfiguration.syncFrequency" => document.check_upstream_fields().is_ok(),
        _ => Config::new(&document).is_ok_and(|it| it.validate().is_ok()),
    }
}

/// Renders a chart that has the given values and one more file.
fn render(values: &Value, name: &str, content: &str) -> Result<Rendered> {
    let chart = tempfile::tempdir()?;
    std::fs::create_dir(chart.path().join("templates"))?;
    let metadata = "{apiVersion: v2, name: formats, version: 1.0.0}";
    for (name, text) in [("Chart.yaml", metadata), ("values.yaml", &values.to_string()), (name, content)] {
        base_fs::write_public(&chart.path().join(name), text.as_bytes())?;
    }
    Rendered::of(&chart.path().to_string_lossy(), &[], &[])
}

#[test]
fn the_schema_and_the_binaries_accept_the_same_strings() -> Result<()> {
    let strings = |examples, count| variants(examples, count).into_iter().map(Value::from).collect();
    let lists = |examples, count| variants(examples, count).into_iter().map(|it| json!([it])).collect();
    let mut cases: BTreeMap<&str, Vec<Value>> = BTreeMap::from([
        ("nodes.outageGuard", strings(DURATIONS, 500)),
        ("backup.maxUploadDelay", strings(DURATIONS, 20)),
        ("etcd.supervision.startupTimeout", strings(DURATIONS, 20)),
        ("nodes.kubeletConfiguration.syncFrequency", strings(DURATIONS, 20)),
        ("etcd.quota", strings(SIZES, 200)),
        ("emulatedVersion", strings(VERSIONS, 200)),
        ("network.dnsDomain", strings(NAMES, 20)),
        ("apiServer.certSANs", lists(NAMES, 100)),
        ("network.serviceSubnets", lists(CIDRS, 1000)),
    ]);
    // These values have the same formats. A few strings show that each value has the right one.
    #[rustfmt::skip]
    let durations = [
        "etcd.lostVolumeTimeout", "etcd.supervision.livenessTimeout", "etcd.supervision.crashWindow",
        "apiServer.encryption.kms.timeout", "apiServer.shutdown.delay", "apiServer.shutdown.watchGracePeriod",
        "apiServer.minRestartDelay", "hibernation.after", "hibernation.freezeFor",
        "backup.retention", "backup.baseInterval", "backup.verifyInterval",
        "certificateAuthority.rotation.serviceAccountKeyNotice",
        "certificateAuthority.rotation.serviceAccountKeyOverlap",
        "certificateAuthority.rotation.encryptionKeyRetention",
        "certificateAuthority.rotation.certificateAuthorityOverlap",
    ];
    cases.extend(
        durations
            .map(|key| (key, vec![json!("10m0s"), json!("0s"), json!("0m"), json!("6m"), json!("1500ms")])),
    );

    let mut schema = read_chart_file(CHART, "values.schema.json")?;
    let (mut properties, mut values) = (Map::new(), Map::new());
    for (key, candidates) in &cases {
        // Each candidate is checked in its section, because fields of upstream types share their schemas.
        let (section, field) = key.rsplit_once('.').unwrap_or(("", key));
        let section = section.split_terminator('.').fold(&schema, |schema, it| &schema["properties"][it]);
        let item = match section["properties"].get(field) {
            Some(own) => json!({"properties": {field: own}}),
            None => section.clone(),
        };
        properties.insert((*key).to_owned(), json!({"items": item}));
        values.insert((*key).to_owned(), candidates.iter().map(|it| json!({field: it})).collect());
    }
    (schema["properties"], schema["required"]) = (properties.into(), json!([]));
    let errors =
        render(&values.into(), "values.schema.json", &schema.to_string()).err().context("no error")?;
    let errors = errors.to_string();
    assert!(!errors.contains("1500ms"), "Helm prints a rejected string, which may be a secret");

    let mut differences = Vec::new();
    for (key, candidates) in cases {
        let mut results = BTreeSet::new();
        for (index, value) in candidates.iter().enumerate() {
            let by_chart = !errors.contains(&format!("at '/{key}/{index}/"));
            results.insert(by_chart);
            if by_chart != is_accepted_by_binaries(key, value) {
                differences.push(format!("{key}={value}: accepted by the chart: {by_chart}"));
            }
        }
        assert_eq!(results.len(), 2, "{key} needs valid and invalid strings: {errors}");
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}

#[test]
fn the_templates_and_the_binaries_read_the_same_numbers() -> Result<()> {
    let read = |examples, number: fn(&str) -> Option<String>| -> Value {
        let valid = variants(examples, 150).into_iter().filter_map(|it| Some((it.clone(), number(&it)?)));
        valid.collect()
    };
    let expected = json!({
        "seconds": read(DURATIONS, |it| Some(parse::<Period>(&json!(it))?.0.as_secs().to_string())),
        "bytes": read(SIZES, |it| Some(parse::<Bytes>(&json!(it))?.0.to_string())),
        "addressBits": read(CIDRS, |it| Some(match first_address(&json!([it]))? {
            IpAddr::V4(address) => format!("{:032b}", address.to_bits()),
            IpAddr::V6(address) => format!("{:0128b}", address.to_bits()),
        })),
    });
    assert_eq!(expected["seconds"]["10m0s"], "600");

    let mut template = r#"
kind: Numbers
metadata: {name: read}
results:
  {{- range $helper, $texts := .Values }}
  {{ $helper }}:
    {{- range keys $texts }}
    {{ quote . }}: {{ include (print "pilothouse." $helper) . | quote }}
    {{- end }}
  {{- end }}
"#
    .to_owned();
    let templates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(CHART).join("templates");
    for file in ["_quantities.tpl", "validation/_cidr.tpl"] {
        template += &std::fs::read_to_string(templates.join(file))?;
    }
    let rendered = render(&expected, "templates/numbers.yaml", &template)?;
    assert_eq!(rendered.object("Numbers", "read")?["results"], expected);
    Ok(())
}
