//! Tokens of service accounts are of the issuer that the values name first, and those of further ones are accepted.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hosted_tests::Hosted;
use serde_json::{Value, json};

/// In a namespace of the hosted cluster.
const OWN: [&str; 4] = ["create", "token", "default", "--namespace"];

pub(crate) async fn token(hosted: &Hosted<'_>, namespace: &str) -> String {
    hosted.kubectl(2, &[&OWN[..], &[namespace, "--duration=1h"]].concat()).await.unwrap().trim().to_owned()
}

/// `before` was made when the second of these issuers was the only one.
pub(crate) async fn have_their_issuer(
    hosted: &Hosted<'_>,
    namespace: &str,
    issuers: [&str; 2],
    before: &str,
) {
    assert_eq!(claims(before)["iss"], issuers[1]);
    let now = token(hosted, namespace).await;
    assert_eq!(claims(&now)["iss"], issuers[0]);
    let discovery = hosted.kubectl(1, &["get", "--raw=/.well-known/openid-configuration"]).await.unwrap();
    assert_eq!(serde_json::from_str::<Value>(&discovery).unwrap()["issuer"], json!(issuers[0]));
    for token in [before, &now] {
        let account = hosted.kubeconfig_with(token);
        let who = ["auth", "whoami", "--output=jsonpath={.status.userInfo.username}"];
        let who = hosted.kubectl_as(1, &account, &who).await.unwrap();
        assert_eq!(who, format!("system:serviceaccount:{namespace}:default"));
    }
}

fn claims(token: &str) -> Value {
    let claims = token.split('.').nth(1).expect("three parts");
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap()
}
