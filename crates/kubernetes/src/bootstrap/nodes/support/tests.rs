//! Tests of one round against a fake API server.

use base_names::Component;
use http::Method;
use net::http::Request;

use super::*;
use crate::bootstrap::fake_api_server::{against, rejection};

/// Runs one round in which writes to objects named `rejected` fail. Returns the error, and whether
/// the CA bundle counts as published.
async fn round_without(rejected: &'static str) -> (String, bool) {
    let directory = tempfile::tempdir().unwrap();
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (directory.path().join("tls.crt"), directory.path().join("tls.key"));
    base_fs::write_private(&certificate, own.cert.pem().as_bytes()).unwrap();
    base_fs::write_private(&key, own.signing_key.serialize_pem().as_bytes()).unwrap();
    let version = directory.path().join("version");
    base_fs::write_private(&version, b"1.37.2").unwrap();
    let identity = TlsFiles { authority: certificate.clone(), certificate, key };

    let answer = move |request: &Request| match request.path.rsplit('/').next().unwrap_or_default() {
        _ if request.method == Method::GET => rejection(404, "NotFound"),
        name if name == rejected => rejection(403, "rejected by a webhook"),
        name => (200, json!({"apiVersion": "v1", "kind": "Any", "metadata": {"name": name}})),
    };
    let (shared, mut warning) = (Shared::default(), String::new());
    Box::pin(against(answer, async |server, _client| {
        let address: HostPort = "localhost:6443".parse().unwrap();
        let support = NodeSupport {
            server: server.clone(),
            identity: identity.clone(),
            registry: StatusRegistry::new("cluster-bootstrap-0", Component::ClusterBootstrap, "0"),
            cluster_name: "demo".to_owned(),
            network: Network {
                service_subnets: vec!["10.96.0.0/16".parse().unwrap()],
                pod_subnets: Vec::new(),
                dns_domain: "cluster.local".to_owned(),
            },
            settings: Config::new(&supervisor_runtime::config::Document::default()).unwrap().into(),
            version_record: Some(VersionRecord::file(version)),
            join: Advertised::new(Some(address.clone())),
            tunnel: Advertised::default(),
            release: None,
            settings_record: None,
            reserved_names: Vec::new(),
        };
        let mut state = RoundState { verified_address: Some(address), ..RoundState::default() };
        let error = support.round(&Reconciler::new(server, identity), &shared, &mut state).await.unwrap_err();
        warning = error_chain(&error);
    }))
    .await;
    (warning, shared.published_bundle.take() == own.cert.pem())
}

/// Nodes count as moved to a new CA only once its bundle is published.
#[tokio::test]
async fn only_a_rejected_cluster_info_keeps_the_bundle_unpublished() {
    for (rejected, is_published) in [("coredns", true), (CLUSTER_INFO, false)] {
        let (warning, published) = round_without(rejected).await;
        assert!(warning.contains(rejected) && warning.contains("rejected by a webhook"), "{warning}");
        assert_eq!(published, is_published, "{rejected}");
    }
}
