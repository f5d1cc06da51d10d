//! Checks that the first service account issuer signs tokens, and that the others are still
//! accepted.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_harness::hosted::HostedApi;

/// The kubectl arguments that create a token. The namespace follows.
const OWN: [&str; 4] = ["create", "token", "default", "--namespace"];

pub(crate) async fn token(hosted: &HostedApi<'_>, namespace: &str) -> String {
    hosted.kubectl(2, &[&OWN[..], &[namespace, "--duration=1h"]].concat()).await.unwrap().trim().to_owned()
}

/// `before` is a token from when the second issuer was the only one.
pub(crate) async fn check_issuers(hosted: &HostedApi<'_>, namespace: &str, issuers: [&str; 2], before: &str) {
    assert_eq!(claims(before)["iss"], issuers[1]);
    let now = token(hosted, namespace).await;
    assert_eq!(claims(&now)["iss"], issuers[0]);
    let discovery = hosted.kubectl(1, &["get", "--raw=/.well-known/openid-configuration"]).await.unwrap();
    assert_eq!(serde_json::from_str::<Value>(&discovery).unwrap()["issuer"], json!(issuers[0]));
    for token in [before, &now] {
        let account = hosted.kubeconfig_with(token);
        let whoami = ["auth", "whoami", "--output=jsonpath={.status.userInfo.username}"];
        let user = hosted.kubectl_as(1, &account, &whoami).await.unwrap();
        assert_eq!(user, format!("system:serviceaccount:{namespace}:default"));
    }
}

fn claims(token: &str) -> Value {
    let claims = token.split('.').nth(1).expect("three parts");
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap()
}
