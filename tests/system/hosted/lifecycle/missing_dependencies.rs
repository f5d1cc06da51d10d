//! Installs the chart with a missing storage class and missing images.
//!
//! The cause must be visible, the other Pods must wait without restarts, and `helm test` must fail.

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::ListParams;
use test_harness::eventually;
use test_harness::hosted::{Helm, PodView, Release, Tenant};

const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) async fn are_reported(tenant: &Tenant, helm: &Helm) {
    let small = Release::values_file("values-small.yaml");
    let release = Release::new(
        tenant,
        helm,
        "poor",
        &[
            &small,
            "--set=etcd.storage.className=missing",
            "--set=scheduler.image.repository=127.0.0.1:1/kube-scheduler",
            "--set=controllerManager.supervisorImage.repository=127.0.0.1:1/supervisor",
            "--set=test.timeout=20s",
        ],
    );
    invalid_values_are_rejected(tenant, helm, &small).await;

    release.install().await;
    missing_storage_class_is_reported(tenant).await;

    eventually("the image pulls fail", TIMEOUT, async || {
        let pods = release.pods().await;
        let waits = |component: Component| {
            let pod = pods.iter().find(|pod| pod.component == component.name());
            pod.is_some_and(|pod| pod.waiting.iter().any(|reason| reason.contains("ImagePull")))
        };
        let both = waits(Component::KubeScheduler) && waits(Component::KubeControllerManager);
        if both { Ok(()) } else { Err(pods) }
    })
    .await;

    let others = [Component::KubeApiserver, Component::ClusterBootstrap, Component::CertificateAuthority];
    let pods = eventually("all others run", TIMEOUT, async || {
        let pods = release.pods().await;
        let runs = |pod: &PodView| pod.waiting.is_empty() && pod.address.is_some();
        let others = pods.iter().filter(|pod| others.iter().any(|other| other.name() == pod.component));
        if others.clone().count() == 3 && others.clone().all(runs) { Ok(pods) } else { Err(pods) }
    })
    .await;
    for pod in &pods {
        assert_eq!(pod.restarts, 0, "a waiting Pod must not restart: {pod:?}");
    }

    let reported = release.test().await;
    assert!(!reported.succeeded, "helm test passes without an API: {}", reported.output);
    println!("helm test reports: {}", reported.errors.trim());

    release.uninstall().await;
}

/// Checks that an install reports all invalid values at once.
async fn invalid_values_are_rejected(tenant: &Tenant, helm: &Helm, small: &str) {
    let values = [small, "--set=etcd.quota=2Gi", "--set=network.podSubnets={10.96.0.0/17}"];
    let reported = Release::new(tenant, helm, "wrong", &values).install_rejected().await;
    for message in ["is too large for etcd.storage.size", "contains the Pod subnet 10.96.0.0/17"] {
        assert!(reported.contains(message), "{reported}");
    }
}

async fn missing_storage_class_is_reported(tenant: &Tenant) {
    let reason = eventually("the etcd Pod reports that it waits for its volume", TIMEOUT, async || {
        let pod = tenant.objects::<Pod>().get("poor-etcd-0").await.map_err(|error| error.to_string())?;
        let status = pod.status.unwrap_or_default();
        let scheduled =
            status.conditions.iter().flatten().find(|condition| condition.type_ == "PodScheduled");
        let message = scheduled.and_then(|condition| condition.message.clone()).unwrap_or_default();
        if status.phase.as_deref() == Some("Pending") && message.contains("PersistentVolumeClaim") {
            Ok(message)
        } else {
            Err(message)
        }
    })
    .await;
    println!("without the storage class, the Pod says: {reason}");

    let reported = eventually("the claim says which class is missing", TIMEOUT, async || {
        let of_claim = ListParams::default().fields("involvedObject.name=data-poor-etcd-0");
        let listed = tenant.objects::<Event>().list(&of_claim).await.map_err(|error| error.to_string())?;
        let messages: Vec<String> = listed.items.into_iter().filter_map(|event| event.message).collect();
        messages
            .iter()
            .find(|message| message.contains("\"missing\" not found"))
            .cloned()
            .ok_or(format!("{messages:?}"))
    })
    .await;
    println!("and its claim: {reported}");
}
