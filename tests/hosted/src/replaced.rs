//! Waiting until keys or CAs were replaced, as an operator does who looks at `pilothouse status`.
//! Refuses to begin it: that is a value of the chart.

use std::time::Duration;

use base_names::Component;
use pki_certificates::Rotated;
use serde_json::json;
use test_harness::eventually;

use crate::hosted::Hosted;
use crate::scene::Scene;
use crate::status::Status;
use crate::tenant::Tenant;

/// So many, each written anew with a new encryption key.
const SECRETS: usize = 50;

/// Makes Secrets in the hosted cluster, which has none of its own: without any, a new encryption key has nothing to do.
pub async fn make_secrets(hosted: &Hosted<'_>) {
    let secret = |name| {
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "default"},
            "stringData": {"word": name},
        })
    };
    let secrets: Vec<_> = secret_names().iter().map(secret).collect();
    hosted.apply(1, &json!({"apiVersion": "v1", "kind": "List", "items": secrets})).await;
}

/// Reads each of them as it is in etcd. One that still needs a key that is gone is an error.
pub async fn read_secrets(hosted: &Hosted<'_>) {
    let names = secret_names();
    // By their names: a list would come from what API servers remember (k8s.io/apiserver `pkg/storage/cacher/delegator.go`).
    let line: Vec<&str> =
        ["get", "secrets", "--output=name"].into_iter().chain(names.iter().map(String::as_str)).collect();
    let read = hosted.kubectl(1, &line).await.unwrap();
    assert_eq!(read.lines().count(), SECRETS, "{read}");
}

fn secret_names() -> Vec<String> {
    (0..SECRETS).map(|number| format!("secret-{number}")).collect()
}

/// The value of the chart that is raised for it.
#[must_use]
pub fn value_to_raise(what: Rotated) -> &'static str {
    match what {
        Rotated::ServiceAccount => "certificateAuthority.rotation.serviceAccountKey",
        Rotated::Encryption => "certificateAuthority.rotation.encryptionKey",
        Rotated::CertificateAuthorities => "certificateAuthority.rotation.certificateAuthorities",
    }
}

/// The number of the key, or of the CAs, in use.
pub async fn key_in_use(scene: &Scene<'_>, tenant: &Tenant, what: Rotated) -> Option<u64> {
    let mut told = Status::of(scene.release, tenant.kubeconfig()).await.rotations();
    told.remove(what.name()).map(|told| told.key)
}

/// Waits until there is none but number `key`. Clients get the kubeconfig of each moment.
pub async fn until_replaced(scene: &Scene<'_>, tenant: &Tenant, what: Rotated, key: u64, limit: Duration) {
    eventually(&format!("{} {key} alone", what.name()), limit, async || {
        scene.hosted.fetch_again(tenant, scene.release).await;
        // Asked first: `pilothouse status` forwards a port of every Pod, which would take the processors from the clients.
        for authority in scene.pods_of(Component::CertificateAuthority).await {
            let told =
                scene.document(&authority).await.map(|document| document.rotations).unwrap_or_default();
            if let Some(told) =
                told.iter().find(|it| it.key_set == what.name() && (it.key != key || it.under_way))
            {
                return Err(format!("{told:?}"));
            }
        }
        match Status::of(scene.release, tenant.kubeconfig()).await.rotations().remove(what.name()) {
            Some(told) if told.key == key && !told.under_way => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}
