//! Fuzzes the parsing and verification of `ServiceAccount` tokens, and of the published keys.
//!
//! The first byte selects how the input is used: as a token, as the header and claims of a correctly
//! signed token, or as the management cluster's key set.
#![no_main]
#![allow(clippy::unwrap_used, missing_docs, reason = "a panic is how a fuzz target reports a defect")]

#[path = "../../crates/pki/authority/src/authn/service_account"]
#[allow(
    dead_code,
    unreachable_pub,
    unfulfilled_lint_expectations,
    reason = "the private modules are compiled a second time here"
)]
mod service_account {
    mod decision;
    mod error;
    mod issuers;
    mod jwt;
    mod timing;

    pub(crate) use error::TokenError;

    /// Does what the certificate authority does with a token before it reads the Pod. Returns
    /// whether the signature is valid.
    pub(crate) fn authenticate(token: &str, keys: &[u8]) -> bool {
        let Ok(token) = jwt::UnverifiedToken::parse(token) else { return false };
        let now = time::OffsetDateTime::from_unix_timestamp(1500).unwrap();
        let issuers = issuers::Issuers::of("old".to_owned()).observe("issuer".to_owned(), now);
        let objects = base_names::ReleaseObjects::of("demo");
        let expected =
            decision::Expected { issuers: &issuers, audience: "ours", namespace: "ns", objects: &objects };
        let _decision =
            decision::check_claims(&token.claims, &expected, now).map_err(|error| error.to_string());
        let key = serde_json::from_slice(keys).ok().and_then(|keys| jwt::find_key(&keys, &token.key_id));
        key.is_some_and(|key| token.verify(&key).is_ok())
    }
}
mod support;

use std::sync::LazyLock;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;
use service_account::authenticate;

const RAW: u8 = 0;
const SIGNED: u8 = 1;
const KEY_SET: u8 = 2;

const HEADER: &str = r#"{"alg":"ES256","kid":"one"}"#;
const CLAIMS: &str = r#"{"iss":"issuer","sub":"system:serviceaccount:ns:demo-etcd","aud":["ours"],"exp":2000,"nbf":1000,
"kubernetes.io":{"namespace":"ns","serviceaccount":{"name":"demo-etcd","uid":"1"},"pod":{"name":"p","uid":"2"}}}"#;

/// The key of the management cluster, and its published form.
static CLUSTER: LazyLock<(EcdsaKeyPair, Vec<u8>)> = LazyLock::new(generate);
/// A token that a key outside every key set has signed.
static FORGED: LazyLock<String> = LazyLock::new(|| sign(&generate().0, HEADER.as_bytes(), CLAIMS.as_bytes()));

fn generate() -> (EcdsaKeyPair, Vec<u8>) {
    let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let [x, y] = [x, y].map(|coordinate| URL_SAFE_NO_PAD.encode(coordinate));
    let published = json!({ "keys": [
        { "kty": "EC", "kid": "one", "use": "sig", "alg": "ES256", "crv": "P-256", "x": x, "y": y },
        { "kty": "RSA", "kid": "two", "n": URL_SAFE_NO_PAD.encode([0xc5; 256]), "e": "AQAB" },
    ] });
    (key, published.to_string().into_bytes())
}

fn sign(key: &EcdsaKeyPair, header: &[u8], claims: &[u8]) -> String {
    let signed = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
    let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn seed() {
    let (key, published) = &*CLUSTER;
    assert!(authenticate(&sign(key, HEADER.as_bytes(), CLAIMS.as_bytes()), published));
    support::write_seed("raw", RAW, FORGED.as_bytes());
    support::write_seed("es256", SIGNED, format!("{HEADER}\n{CLAIMS}").as_bytes());
    support::write_seed(
        "rs256",
        SIGNED,
        format!("{}\n{CLAIMS}", r#"{"alg":"RS256","kid":"two"}"#).as_bytes(),
    );
    support::write_seed("keys", KEY_SET, published);
}

fn check(mode: u8, input: &[u8]) {
    let (key, published) = &*CLUSTER;
    match mode {
        RAW => assert!(!authenticate(&String::from_utf8_lossy(input), published), "a forgery was accepted"),
        SIGNED => {
            let (header, claims) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(0));
            if authenticate(&sign(key, header, claims), published) {
                let header = jsonwebtoken::decode_header(sign(key, header, claims)).unwrap();
                assert_eq!(
                    header.alg,
                    jsonwebtoken::Algorithm::ES256,
                    "the key was used with another algorithm"
                );
            }
        }
        KEY_SET => assert!(!authenticate(&FORGED, input), "a key set verified a token of another key"),
        _ => {}
    }
}

libfuzzer_sys::fuzz_target!(init: seed(), |data: &[u8]| {
    if let Some((mode, input)) = data.split_first() {
        check(*mode, input);
    }
});
