//! Reinstalls the control plane with Helm 3 and all options, alongside two other releases.

use management_cluster::ManagementCluster;
use serde_json::json;
use test_harness::hosted::{Helm, HostedApi, Release, Tenant, helm_3_binary, helm_binary};
use test_harness::remedy::offered_consent;
use tokio::time::Instant;

use super::gitops::Platform;
use super::identity_provider::IdentityProvider;
use super::{HA_PODS, KEPT, READY_TIMEOUT};
use super::{assert_no_denials, audit, custom_chart, gitops, missing_dependencies, tokens};
use crate::hosted::isolation;

/// The first issuer signs new tokens. The second is the default, which signed the earlier token.
const ISSUERS: [&str; 2] = ["https://issuer.example.com", "https://kubernetes.default.svc"];

/// `settings` and `token` are from the first install.
pub(crate) async fn with_all_options(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    helm: &Helm,
    settings: &[&str],
    token: &str,
) {
    let started = Instant::now();
    let provider = IdentityProvider::start(cluster, 1).await;
    let values = json!({
        "keepStateOnUninstall": false,
        // Mount the supervisor images as volumes.
        "images": {"supervisorDelivery": "ImageVolume"},
        "apiServer": {
            "serviceAccountIssuers": ISSUERS,
            "jwtAuthenticators": [provider.authenticator("harbour")],
            "audit": audit::values(),
        },
    });
    let file = tempfile::NamedTempFile::with_suffix(".json").unwrap();
    std::fs::write(file.path(), values.to_string()).unwrap();
    let mut settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
    settings.push(format!("--values={}", file.path().display()));

    let without_consent: Vec<&str> = settings.iter().map(String::as_str).collect();
    let rejection = Release::new(tenant, helm, "demo", &without_consent).install_rejected().await;
    settings.push(format!("--set=acceptedChanges={{{}}}", offered_consent(&rejection).join(",")));

    let borrowed: Vec<&str> = settings.iter().map(String::as_str).collect();
    let helm_3 = Helm::new(helm_3_binary(), tenant.kubeconfig());
    let release = Release::new(tenant, &helm_3, "demo", &borrowed);

    let platform = Platform::new(tenant, helm, &cluster.node_states()[0].address).await;
    let neighbor = Tenant::new(&cluster.kubeconfig(), "neighbor").await;
    let neighbor_helm = Helm::new(helm_binary(), neighbor.kubeconfig());
    let example = custom_chart::release(&neighbor, &neighbor_helm);

    release.install().await;
    platform.install().await;
    example.install().await;
    release.until_ready(HA_PODS, READY_TIMEOUT).await;
    println!("reinstalled alongside two other releases: all Pods were Ready after {:.1?}", started.elapsed());
    let hosted = HostedApi::new(cluster, tenant, &release, READY_TIMEOUT).await;
    let kept = hosted.kubectl(3, &["get", "namespace", KEPT, "--output=name"]).await;
    assert_eq!(kept.unwrap().trim(), format!("namespace/{KEPT}"), "the same cluster with the same data");
    provider.check_audience(&hosted, "harbour", "quay").await;

    gitops::may_take_over(tenant, helm, "demo", &settings).await;
    audit::follows_the_rules(tenant, &release, &hosted).await;
    tokens::check_issuers(&hosted, KEPT, ISSUERS, token).await;
    platform.works(cluster).await;
    example.until_ready(custom_chart::PODS, READY_TIMEOUT).await;
    // Check this before the isolation test causes denials with these Pods' tokens.
    for release in [&platform.release(), &example] {
        assert_no_denials(cluster, release);
    }
    // Two share a namespace, the third has its own.
    let all = [(tenant, &release), (tenant, &platform.release()), (&neighbor, &example)];
    isolation::check(cluster, &all).await;
    custom_chart::its_api_works(cluster, &neighbor, &example).await;
    missing_dependencies::are_reported(&neighbor, &neighbor_helm).await;
    for pod in release.pods().await {
        assert_eq!(pod.restarts, 0, "the reinstall must not restart a container: {pod:?}");
    }

    platform.remove().await;
    release.uninstall().await;
    println!("{:.1?}: uninstalled", started.elapsed());
}
