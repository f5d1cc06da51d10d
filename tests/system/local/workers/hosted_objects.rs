//! cluster-bootstrap restores its objects in the hosted cluster after they are deleted or changed.

use std::time::Duration;

use base_names::files;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use kube::api::{Api, DeleteParams, PostParams};
use test_harness::{LocalPlane, SMALLEST, START_TIMEOUT, client, eventually};
use tokio::time::Instant;

/// The test replaces this binding with one for another role. `roleRef` is immutable, so
/// cluster-bootstrap has to recreate the binding.
const REPLACED: &str = "pilothouse:kubelet-clients";
/// This binding grants the administrators' permissions, which the test itself uses.
const DELETED: &str = "pilothouse:cluster-admins";
const EDITED: &str = "pilothouse:cloud-controller-manager";
/// cluster-bootstrap repairs an object within 5 s.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(15);
/// cluster-bootstrap stays ready for 30 s after its last successful round.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edited_replaced_and_deleted_rbac_objects_are_restored() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let client = client(&plane.kubeconfig()).await;
    let (roles, bindings) = (Api::<ClusterRole>::all(client.clone()), Api::<ClusterRoleBinding>::all(client));
    let wanted = Snapshot::now(&roles, &bindings).await.unwrap();

    let mut role = roles.get(EDITED).await.unwrap();
    role.rules = role.rules.map(|rules| rules.into_iter().skip(1).collect());
    roles.replace(EDITED, &PostParams::default(), &role).await.unwrap();

    let mut binding = bindings.get(REPLACED).await.unwrap();
    binding.metadata = kube::core::ObjectMeta { name: Some(REPLACED.to_owned()), ..Default::default() };
    binding.role_ref.name = "view".to_owned();
    // cluster-bootstrap may recreate the binding between the two requests.
    let replaced = eventually("another binding in its place", REPAIR_TIMEOUT, async || {
        let _gone = bindings.delete(REPLACED, &DeleteParams::default()).await;
        bindings.create(&PostParams::default(), &binding).await
    })
    .await;
    assert_eq!(replaced.role_ref.name, "view");

    bindings.delete(DELETED, &DeleteParams::default()).await.unwrap();
    let done = Instant::now();
    eventually("all objects are restored", REPAIR_TIMEOUT, async || {
        let found = Snapshot::now(&roles, &bindings).await.map_err(|error| error.to_string())?;
        if found == wanted { Ok(()) } else { Err(format!("{found:#?} instead of {wanted:#?}")) }
    })
    .await;
    println!("roles and bindings were back after {:?}", done.elapsed());
    let now = bindings.get(REPLACED).await.unwrap();
    assert_ne!(now.metadata.uid, replaced.metadata.uid, "the binding was recreated: {now:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_bootstrap_is_not_ready_before_it_can_authorize_administrators() {
    let mut plane = LocalPlane::ready(&SMALLEST).await;
    plane.stop().await;
    // The certificate authority cannot publish the file while a directory has its name.
    let generations = plane.state_directory().join(files::TRUST).join(files::GENERATIONS);
    std::fs::remove_file(&generations).unwrap();
    std::fs::create_dir(&generations).unwrap();
    plane.start();
    plane
        .until("cluster-bootstrap waits for the number", START_TIMEOUT, |status| {
            let bootstrap = status.iter().find(|it| it.name == "cluster-bootstrap-0");
            let seen = format!("{bootstrap:?}");
            assert!(!bootstrap.is_some_and(|it| it.ready), "{seen}");
            seen.contains("no admin kubeconfig number")
        })
        .await;
    std::fs::remove_dir(&generations).unwrap();
    plane.until_ready(START_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_bootstrap_is_not_ready_while_it_cannot_repair_the_admin_binding() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let bindings = Api::<ClusterRoleBinding>::all(client(&plane.kubeconfig()).await);
    let generations = plane.state_directory().join(files::TRUST).join(files::GENERATIONS);
    // The certificate authority may publish the file again between the two calls.
    eventually("a directory replaces the file", REPAIR_TIMEOUT, async || {
        std::fs::remove_file(&generations).and_then(|()| std::fs::create_dir(&generations))
    })
    .await;
    plane
        .until("cluster-bootstrap is not ready", UNREADY_TIMEOUT, |status| {
            let bootstrap = status.iter().find(|it| it.name == "cluster-bootstrap-0");
            bootstrap.is_some_and(|it| !it.ready && format!("{it:?}").contains("no admin kubeconfig number"))
        })
        .await;

    bindings.delete(DELETED, &DeleteParams::default()).await.unwrap();
    std::fs::remove_dir(&generations).unwrap();
    plane.until_ready(START_TIMEOUT).await;
    bindings.get(DELETED).await.expect("a ready control plane authorizes administrators");
}

/// The contents of the three objects.
#[derive(Debug, PartialEq)]
struct Snapshot {
    role: ClusterRole,
    bindings: [ClusterRoleBinding; 2],
}

impl Snapshot {
    async fn now(roles: &Api<ClusterRole>, bindings: &Api<ClusterRoleBinding>) -> Result<Self, kube::Error> {
        let mut role = roles.get(EDITED).await?;
        let mut bindings = [bindings.get(REPLACED).await?, bindings.get(DELETED).await?];
        let metadata = bindings.iter_mut().map(|binding| &mut binding.metadata).chain([&mut role.metadata]);
        for metadata in metadata {
            // These fields change when an object is recreated.
            metadata.uid = None;
            metadata.resource_version = None;
            metadata.creation_timestamp = None;
            metadata.managed_fields = None;
        }
        Ok(Self { role, bindings })
    }
}
