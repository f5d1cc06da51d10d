//! Converts the `--oidc-*` flags of kube-apiserver into an authenticator that gives every user and group
//! the same name. With other names, the imported role bindings would match nobody. No I/O.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// The flags that [`authenticator`] converts. An authenticator accepts every asymmetric signing algorithm.
pub(crate) const CONVERTED_FLAGS: [&str; 8] = [
    "oidc-issuer-url",
    "oidc-client-id",
    "oidc-username-claim",
    "oidc-username-prefix",
    "oidc-groups-claim",
    "oidc-groups-prefix",
    "oidc-required-claim",
    "oidc-signing-algs",
];

/// Returns an entry of `apiServer.jwtAuthenticators`, or `None` unless `flags` turn OIDC on. The rules are
/// those of `pkg/kubeapiserver/options/authentication.go`.
pub(crate) fn authenticator(flags: &[(&str, &str)]) -> Option<Value> {
    let last = |name| flags.iter().rfind(|(flag, _)| *flag == name).map(|(_, value)| *value);
    let given = |name| last(name).filter(|value| !value.is_empty());
    let url = given("oidc-issuer-url")?;
    let client = given("oidc-client-id")?;

    let claim = given("oidc-username-claim").unwrap_or("sub");
    let prefix = match given("oidc-username-prefix") {
        Some("-") => String::new(),
        Some(prefix) => prefix.to_owned(),
        None if claim == "email" => String::new(),
        None => format!("{url}#"),
    };
    let mut authenticator = json!({
        "issuer": {"url": url, "audiences": [client]},
        "claimMappings": {"username": {"claim": claim, "prefix": prefix}},
    });

    if let Some(claim) = given("oidc-groups-claim") {
        let prefix = last("oidc-groups-prefix").unwrap_or_default();
        authenticator["claimMappings"]["groups"] = json!({"claim": claim, "prefix": prefix});
    }

    // The flag is a map, in which the last value of a claim wins.
    let pairs = flags
        .iter()
        .filter(|(flag, _)| *flag == "oidc-required-claim")
        .filter_map(|(_, it)| it.split_once('='));
    let required: BTreeMap<_, _> = pairs.map(|(claim, value)| (claim.trim(), value.trim())).collect();
    let rules: Vec<Value> =
        required.iter().map(|(claim, value)| json!({"claim": claim, "requiredValue": value})).collect();
    if !rules.is_empty() {
        authenticator["claimValidationRules"] = rules.into();
    }
    Some(authenticator)
}
