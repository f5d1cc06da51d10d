//! The same control plane installed again, by Helm 3 and with whatever can be asked for, while others come beside it by other ways,
//! and then taken away with nothing kept. What takes a minute without doing anything, something else goes on beside.

use std::collections::BTreeSet;

use hosted_tests::{Helm, Hosted, Release, Tenant, chart, helm_3_binary, helm_binary};
use management_cluster::ManagementCluster;
use serde_json::json;
use tokio::time::Instant;

use crate::gitops::Platform;
use crate::identity_provider::IdentityProvider;
use crate::{HIGHLY_AVAILABLE, KEPT, READY_LIMIT};
use crate::{audit, bad_days, custom_chart, gitops, isolation, monitoring, nobody_is_refused, tokens};

/// The first one signs; the other is the default, by which tokens were made before.
const ISSUERS: [&str; 2] = ["https://issuer.example.com", "https://kubernetes.default.svc"];

/// `settings` are those of the first time, `token` is one of then.
pub(crate) async fn with_everything_that_can_be_asked_for(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    helm: &Helm,
    settings: &[&str],
    token: &str,
) {
    let began = Instant::now();
    let provider = IdentityProvider::start(cluster, 1).await;
    monitoring::operator_is_installed(cluster, tenant).await;
    let values = json!({
        "keepStateOnUninstall": false,
        // Our images are mounted themselves.
        "images": {"supervisors": "ImageVolume"},
        "apiServer": {
            "serviceAccountIssuers": ISSUERS,
            "jwtAuthenticators": [provider.authenticator("harbour")],
            "audit": audit::values(),
        },
    });
    let files = [values, monitoring::values()].map(|values| {
        let file = tempfile::NamedTempFile::with_suffix(".json").unwrap();
        std::fs::write(file.path(), values.to_string()).unwrap();
        file
    });
    let mut settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
    settings.extend(files.iter().map(|file| format!("--values={}", file.path().display())));
    let borrowed: Vec<&str> = settings.iter().map(String::as_str).collect();
    let helm_3 = Helm::new(helm_3_binary(), tenant.kubeconfig());
    let release = Release::new(tenant, &helm_3, "demo", &borrowed);
    let platform = Platform::new(tenant, helm, &cluster.node_states()[0].address).await;
    let neighbour = Tenant::new(&cluster.kubeconfig(), "neighbour").await;
    let neighbours_helm = Helm::new(helm_binary(), neighbour.kubeconfig());
    let example = custom_chart::release(&neighbour, &neighbours_helm);

    release.install().await;
    platform.install().await;
    example.install().await;
    release.until_ready(HIGHLY_AVAILABLE, READY_LIMIT).await;
    println!("installed once more, beside two others: all Pods were Ready after {:.1?}", began.elapsed());
    let hosted = Hosted::new(cluster, tenant, &release, READY_LIMIT).await;
    let kept = hosted.kubectl(3, &["get", "namespace", KEPT, "--output=name"]).await;
    assert_eq!(kept.unwrap().trim(), format!("namespace/{KEPT}"), "the same cluster with the same data");
    provider.is_believed(&hosted, "harbour", "quay").await;
    let pods = uids(&release).await;
    let changed = json!([provider.authenticator("quay")]);
    release.upgrade(&chart(), &[&format!("--set-json=apiServer.jwtAuthenticators={changed}")]).await;
    println!("{:.1?}: the provider is believed, and another audience is asked for", began.elapsed());

    let meanwhile = async {
        gitops::may_take_over(tenant, helm, "demo", &settings).await;
        audit::tells_who_made_a_namespace(tenant, &release, &hosted).await;
        tokens::have_their_issuer(&hosted, KEPT, ISSUERS, token).await;
        monitoring::scrapes_everything(cluster, tenant, &release, &hosted).await;
        platform.works(cluster).await;
        example.until_ready(custom_chart::PODS, READY_LIMIT).await;
        // Before others try what they may not with the tokens of these Pods.
        for release in [&platform.release(), &example] {
            nobody_is_refused(cluster, release);
        }
        // Two share a namespace, the third has its own.
        let all = [(tenant, &release), (tenant, &platform.release()), (&neighbour, &example)];
        isolation::nobody_gets_anything_of_another(cluster, &all).await;
        custom_chart::its_api_works(cluster, &neighbour, &example).await;
        bad_days::people_see_what_is_missing(&neighbour, &neighbours_helm).await;
        println!("{:.1?}: all else was looked at", began.elapsed());
    };
    Box::pin(async { tokio::join!(provider.is_believed(&hosted, "quay", "harbour"), meanwhile) }).await;
    println!("{:.1?}: the other audience counts, and the first one no more", began.elapsed());
    assert_eq!(uids(&release).await, pods, "other authenticators replace nobody");
    for pod in release.pods().await {
        assert_eq!(
            pod.restarts, 0,
            "a reinstallation restarts nothing, nor do other authenticators: {pod:?}"
        );
    }

    platform.remove().await;
    release.uninstall().await;
    println!("{:.1?}: uninstalled", began.elapsed());
}

async fn uids(release: &Release<'_>) -> BTreeSet<String> {
    release.pods().await.into_iter().map(|pod| pod.uid).collect()
}
