//! Tests of the file source without a child. The e2e module `standalone` has real ones.

use base_names::Component;
use net::health::AuthorityInUse;
use net::health::ReloadBehavior::{NeedsRestart, Reloads};
use pki_certificates::provided::{token_public_key, trust_anchor};
use pki_certificates::{Profile, RequiredKeys, SharedKeySet};
use proptest::prelude::*;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use super::*;
use crate::config::{Config, ConfigError, ValueArguments};

const PEER: Credentials = Credentials {
    certificates: &[(Profile::EtcdPeer, Reloads)],
    shared_keys: &[],
    bundles: &[(Authority::EtcdPeer, NeedsRestart)],
};

fn configured(set: &str, credentials: &Credentials) -> Result<Vec<FileInput>, ConfigError> {
    let values = ValueArguments { set: vec![set.to_owned()], ..ValueArguments::default() };
    inputs::from_config(&Config::new(&values.document()?)?, credentials, "a")
}

/// Returns `ca.crt`, `tls.crt` and `tls.key` from a new CA.
fn secret() -> [String; 3] {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
    [ca.pem(), leaf.pem(), key.serialize_pem()]
}

fn start(root: &Path) -> FileSource {
    RuntimeDirectory::new(root).create().unwrap();
    let inputs = configured(&format!("credentials.files.etcd-peer={}", root.display()), &PEER).unwrap();
    FileSource::new(inputs, &PEER, root, StatusRegistry::new("a", Component::Etcd, "1"))
}

/// Replaces the files, and returns the copies.
fn offer(source: &mut FileSource, files: &[String; 3]) -> Vec<String> {
    for (name, text) in ["ca.crt", "tls.crt", "tls.key"].iter().zip(files) {
        write_public(&source.paths.runtime_directory().join(name), text.as_bytes()).unwrap();
    }
    source.poll(false);
    source.inputs.iter().flat_map(|it| source.copies(it.input.item)).collect()
}

/// Pretends that a child has started with the copies.
fn become_ready(source: &FileSource) -> String {
    let bundle = source.copies(Changed::Bundle(Authority::EtcdPeer)).concat();
    let trusted = bundle_fingerprints(bundle.as_bytes()).unwrap();
    source.registry.authority("files/etcd-peer", AuthorityInUse { trusted, signed_by: Vec::new() });
    source.registry.readiness(Ok(()));
    bundle
}

#[tokio::test(start_paused = true)]
async fn an_unrelated_ca_is_accepted_only_while_no_child_works() {
    let (root, first, second) = (tempfile::tempdir().unwrap(), secret(), secret());
    let mut source = start(root.path());
    assert_eq!(offer(&mut source, &first), first);
    assert_eq!(offer(&mut source, &second), second);
    become_ready(&source);
    assert_eq!(offer(&mut source, &first), second);
    let mut source = start(root.path());
    assert!(matches!(source.check().await, CheckResult::Met(())));
    assert_eq!(offer(&mut source, &first), second, "the next container has the same protection");
    tokio::time::advance(PROTECTED_FOR).await;
    assert_eq!(offer(&mut source, &first), first);
    assert!(source.registry.document().rejected_files.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_unrelated_key_stays_rejected_during_a_long_outage() {
    const KEYS: Credentials = Credentials {
        certificates: &[],
        shared_keys: &[RequiredKeys::all_of(SharedKeySet::ServiceAccount, NeedsRestart)],
        bundles: &[],
    };
    let (root, first, second) = (tempfile::tempdir().unwrap(), secret(), secret());
    RuntimeDirectory::new(root.path()).create().unwrap();
    let inputs =
        configured(&format!("credentials.files.service-account={}", root.path().display()), &KEYS).unwrap();
    let mut source =
        FileSource::new(inputs, &KEYS, root.path(), StatusRegistry::new("a", Component::KubeApiserver, "1"));
    source.registry.readiness(Ok(()));
    assert!(offer(&mut source, &first).contains(&first[2]));
    source.registry.readiness(Err("etcd is down".to_owned()));
    tokio::time::advance(PROTECTED_FOR).await;
    assert!(offer(&mut source, &second).contains(&first[2]));
}

#[test]
fn new_shared_keys_must_keep_old_data_readable() {
    let accepts = |set, in_use: &str, texts: &[String]| {
        let (in_use, now) = (vec![in_use.to_owned()], OffsetDateTime::now_utc());
        let current =
            Current { in_use, bundle: String::new(), bundle_is_loaded: true, certificates: Vec::new(), now };
        accept(&FileInput::new(Changed::Keys(set), Vec::new()), texts, &current).is_ok()
    };
    let ([_, certificate, old], [_, other, new]) = (secret(), secret());
    for public in [certificate, token_public_key(&old).unwrap(), old.clone()] {
        assert!(accepts(SharedKeySet::ServiceAccount, &old, &[new.clone(), public]));
    }
    assert!(!accepts(SharedKeySet::ServiceAccount, &old, &[new, other]));
    let keys = |names: &str| {
        let keys: Vec<_> =
            names.chars().map(|it| format!(r#"{{"name":"{it}","secret":"{}="}}"#, "A".repeat(43))).collect();
        format!("[{}]", keys.join(","))
    };
    for (old, new, is_safe) in
        [("a", "ab", true), ("ab", "ba", true), ("a", "ba", false), ("ab", "b", false), ("a", "", false)]
    {
        assert_eq!(accepts(SharedKeySet::Encryption, &keys(old), &[keys(new)]), is_safe, "{old} to {new}");
    }
}

#[test]
fn every_credential_has_exactly_one_source() {
    const NEEDED: Credentials = Credentials {
        certificates: &[
            (Profile::EtcdPeer, Reloads),
            (Profile::EtcdServer, Reloads),
            (Profile::EtcdMemberClient, Reloads),
        ],
        shared_keys: &[RequiredKeys::all_of(SharedKeySet::Encryption, Reloads)],
        bundles: &[(Authority::Etcd, NeedsRestart), (Authority::EtcdPeer, NeedsRestart)],
    };
    let mixed = |name| {
        configured(
            &format!("peers.certificate-authority.url=https://a:1,credentials.files.{name}=/d"),
            &NEEDED,
        )
    };
    assert_eq!(
        mixed("etcd-peer").unwrap().iter().map(|it| name(it.item)).collect::<Vec<_>>(),
        ["etcd-peer", "ca-etcd-peer"]
    );
    for (result, expected) in [
        (mixed("scheduler-client"), "scheduler-client: unknown name; use etcd-peer, "),
        (mixed("etcd-server"), "etcd-member-client: missing; its CA"),
        (mixed("encryption"), "encryption: the certificate authority rotates"),
        (configured("credentials.files.etcd-peer=/d", &NEEDED), "etcd-server: missing"),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.starts_with(&format!("credentials.files.{expected}")), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_working_child_always_has_consistent_copies(
        steps in prop::collection::vec((prop::array::uniform4(0..2_usize), 0..9_usize, 0..1200_usize, any::<bool>()), 1..10),
    ) {
        let (root, secrets) = (tempfile::tempdir().unwrap(), [secret(), secret()]);
        let mut source = start(root.path());
        offer(&mut source, &secrets[0]);
        let mut loaded = become_ready(&source);
        for ([one, other, leaf, key], damaged, length, restarts) in steps {
            let mut files = [secrets[one][0].clone() + &secrets[other][0], secrets[leaf][1].clone(), secrets[key][2].clone()];
            if let Some(file) = files.get_mut(damaged) {
                file.truncate(length);
            }
            let copies = offer(&mut source, &files);
            prop_assert!(secrets.iter().any(|it| it[1].trim() == copies[1].trim() && it[2].trim() == copies[2].trim()));
            for bundle in [&copies[0], &loaded] {
                prop_assert!(trust_anchor(&copies[1], bundle, OffsetDateTime::now_utc()).is_some());
            }
            if restarts {
                loaded = become_ready(&source);
            }
        }
    }
}
