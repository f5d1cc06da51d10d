//! Caller authentication: a token is accepted only if every one of its claims is valid.

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::{Api, DeleteParams};
use pki_certificates::{CertificateInfo, Profile};
use test_harness::fake_clock;
use tokio::time::Instant;

use super::authority::Authority;
use super::tenancy::{AUDIENCE, Tenancy};

pub(crate) async fn only_valid_tokens_are_accepted(tenancy: &Tenancy, authority: &Authority) {
    let pod = tenancy.pod("demo-etcd-0", "demo-etcd").await;
    let token = tenancy.token(&pod, AUDIENCE).await;
    let began = Instant::now();
    let pem = authority.issue(Profile::EtcdPeer, &token).await.unwrap();
    println!("a certificate for the right token: {:?}", began.elapsed());
    let bundle = tenancy.bundle("etcd-peer.crt").await;
    let info = CertificateInfo::parse(pem.as_bytes(), None, Some(bundle.as_bytes())).unwrap();
    assert!(info.issued_by.is_some());
    assert_eq!(info.contents.common_name, "demo-etcd-0");
    let names: Vec<String> = info.contents.names.iter().map(ToString::to_string).collect();
    for name in ["demo-etcd-0.demo-etcd-peers.tenants.svc", "demo-etcd.tenants.svc", "localhost", "::1"] {
        assert!(names.contains(&name.to_owned()), "{name} in {names:?}");
    }

    let rejected = async |what: &str, token: &str, wanted: &str| {
        let why = authority.issue(Profile::EtcdPeer, token).await.unwrap_err();
        assert!(why.contains("401") && why.contains(wanted), "{what}: {why}");
        println!("{what}: {why}");
    };
    let other_release = tenancy.token(&pod, &["pilothouse.tenants.other"]).await;
    rejected("audience of another release", &other_release, "audience").await;
    let both = tenancy.token(&pod, &["pilothouse.tenants.demo", "pilothouse.tenants.other"]).await;
    rejected("two audiences", &both, "audience").await;
    rejected("the API's own audience", &tenancy.token(&pod, &[]).await, "audience").await;
    rejected("not bound to a Pod", &tenancy.unbound_token("demo-etcd", AUDIENCE).await, "not bound to a Pod")
        .await;
    let other_pod = tenancy.pod("other-etcd-0", "other-etcd").await;
    let other = tenancy.token(&other_pod, AUDIENCE).await;
    rejected("a ServiceAccount of another release", &other, "does not belong to release").await;
    let stranger = tenancy.pod("stranger", "stranger").await;
    rejected(
        "an unrelated ServiceAccount",
        &tenancy.token(&stranger, AUDIENCE).await,
        "does not belong to release",
    )
    .await;
    let abroad = tenancy.elsewhere();
    let foreign = abroad.pod("demo-etcd-0", "demo-etcd").await;
    rejected("the same names elsewhere", &abroad.token(&foreign, AUDIENCE).await, "namespace").await;
    rejected("forged", &forged(&token), "signature is invalid").await;
    rejected("unsigned", &unsigned(&token), "neither RS256 nor ES256").await;
    rejected("no token at all", "secret", "expected a JWT").await;

    // A valid caller may only request its own profiles.
    let scheduler = tenancy.pod("demo-kube-scheduler-0", "demo-kube-scheduler").await;
    let scheduler = tenancy.token(&scheduler, AUDIENCE).await;
    let why = authority.issue(Profile::EtcdPeer, &scheduler).await.unwrap_err();
    assert!(why.contains("403") && why.contains("may not request"), "{why}");
    authority.issue(Profile::SchedulerClient, &scheduler).await.unwrap();

    // A terminating Pod may still renew. A deleted, finished or replaced Pod may not.
    tenancy.schedule(&pod).await;
    tenancy.start_deletion(&pod).await;
    authority.issue(Profile::EtcdPeer, &token).await.expect("a draining Pod may renew");
    tenancy.delete(&pod).await;
    rejected("replayed after the Pod's deletion", &token, "does not exist").await;
    let again = tenancy.pod("demo-etcd-0", "demo-etcd").await;
    rejected("replayed after another Pod took the name", &token, "was recreated").await;
    let token = tenancy.token(&again, AUDIENCE).await;
    authority.issue(Profile::EtcdPeer, &token).await.unwrap();
    tenancy.end(&again).await;
    rejected("a Pod that has terminated", &token, "has terminated").await;

    let accounts: Api<ServiceAccount> = Api::namespaced(tenancy.client.clone(), &tenancy.namespace);
    accounts.delete("demo-kube-scheduler", &DeleteParams::default()).await.unwrap();
    let why = authority.issue(Profile::SchedulerClient, &scheduler).await.unwrap_err();
    assert!(why.contains("ServiceAccount demo-kube-scheduler does not exist"), "{why}");
    tenancy.service_account("demo-kube-scheduler").await;
    let why = authority.issue(Profile::SchedulerClient, &scheduler).await.unwrap_err();
    assert!(why.contains("was recreated"), "{why}");

    let log = authority.process.log();
    for secret in [token, scheduler, foreign.metadata.uid.unwrap()] {
        assert!(!log.contains(&secret), "a token or its UID is in the log");
    }
}

/// Polls skip the check of the Pod, so they must never return keys.
pub(crate) async fn a_deleted_pod_can_only_poll(tenancy: &Tenancy, authority: &Authority) {
    let pod = tenancy.pod("demo-kube-apiserver-9", "demo-kube-apiserver").await;
    let token = tenancy.token(&pod, AUDIENCE).await;
    tenancy.delete(&pod).await;
    for (path, token, wanted) in [
        ("/v1/certificates/apiserver-serving", &token, 200),
        ("/v1/shared-keys/encryption?known=1", &token, 304),
        ("/v1/shared-keys/encryption?known=1", &forged(&token), 401),
        ("/v1/shared-keys/encryption?known=0", &token, 401),
        ("/v1/shared-keys/encryption", &token, 401),
        ("/v1/shared-keys/cluster-signing?known=1", &token, 403),
    ] {
        let (status, body) = authority.get(path, token).await;
        assert_eq!(status, wanted, "{path}: {body}");
    }
}

pub(crate) async fn one_pod_is_rate_limited(tenancy: &Tenancy, authority: &Authority) {
    let noisy = tenancy.pod("demo-cloud-controller-manager-0", "demo-cloud-controller-manager").await;
    let quiet = tenancy.pod("demo-cluster-bootstrap-0", "demo-cluster-bootstrap").await;
    let (noisy, quiet) = tokio::join!(tenancy.token(&noisy, AUDIENCE), tenancy.token(&quiet, AUDIENCE));
    let client = authority.http_client().await;
    let path = "/v1/certificates/cloud-controller-manager-client";
    let mut answers = std::collections::BTreeMap::new();
    let ask = async || authority.get_by(&client, path, &noisy).await.0;
    for _round in 0..40 {
        // Send concurrently: on a slow machine, sequential requests may stay below the rate limit.
        for answer in <[u16; 4]>::from(tokio::join!(ask(), ask(), ask(), ask())) {
            *answers.entry(answer).or_insert(0) += 1;
        }
    }
    println!("answers to a flood: {answers:?}");
    let rejected = answers.remove(&429).unwrap_or_default();
    assert!(rejected > 0 && answers.values().sum::<u32>() >= 60, "{rejected} throttled, others: {answers:?}");
    assert_eq!(authority.get("/v1/certificates/cluster-bootstrap-client", &quiet).await.0, 200);
    let huge = "x".repeat(65 * 1024);
    assert_eq!(
        authority.post_by(&client, "/v1/certificates/cluster-bootstrap-client", &quiet, huge).await.0,
        413
    );
}

/// Tokens are valid for one hour, and this authority's clock is two hours ahead.
pub(crate) async fn expired_tokens_are_rejected(tenancy: &Tenancy) {
    let pod = tenancy.pod("demo-etcd-1", "demo-etcd").await;
    let token = tenancy.token(&pod, AUDIENCE).await;
    let library = fake_clock();
    let environment = [
        ("LD_PRELOAD", library.to_str().unwrap()),
        ("FAKETIME", "+2h"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    let late = tenancy.authority_with(2, &[], &environment).await;
    late.until("the authority is ready", |document| document.ready).await;
    let why = late.issue_unchecked(Profile::EtcdPeer, &token).await.unwrap_err();
    assert!(why.contains("401") && why.contains("expired"), "{why}");
    println!("expired: {why}");
    tenancy.delete(&pod).await;
}

pub(super) fn forged(token: &str) -> String {
    let (signed, signature) = token.rsplit_once('.').unwrap();
    let other = if signature.starts_with('A') { 'B' } else { 'A' };
    format!("{signed}.{other}{}", &signature[1..])
}

fn unsigned(token: &str) -> String {
    let claims = token.split('.').nth(1).unwrap();
    // {"alg":"none","kid":"x"}
    format!("eyJhbGciOiJub25lIiwia2lkIjoieCJ9.{claims}.")
}
