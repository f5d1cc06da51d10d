//! Installs on a platform that assigns user and group IDs, with a KMS plugin as a sidecar.
//!
//! An admission policy stands in for OpenShift: like `restricted-v2`, it gives every Pod without a
//! user ID the same one, and an `fsGroup`.

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, PostParams};
use serde_json::{Value, json};
use test_harness::hosted::{Release, TestNodes, api_server_metrics, with_release_on};
use test_harness::{NetworkNamespace, eventually};

const ID: i64 = 1_000_680_000;
const PODS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(180);

async fn create(client: &kube::Client, kind: &str, plural: &str, spec: Value) {
    let kind = GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind);
    let resource = ApiResource::from_gvk_with_plural(&kind, plural);
    let object = DynamicObject::new("assign-ids", &resource).data(json!({"spec": spec}));
    Api::all_with(client.clone(), &resource).create(&PostParams::default(), &object).await.unwrap();
}

async fn assign_ids(client: &kube::Client) {
    let context = format!("Object.spec.securityContext{{runAsUser: {ID}, fsGroup: {ID}}}");
    let policy = json!({
        "matchConstraints": {"resourceRules": [
            {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]},
        ]},
        "matchConditions": [{
            "name": "unassigned",
            "expression": "request.namespace in ['tenant', 'default'] && !object.spec.?securityContext.runAsUser.hasValue()",
        }],
        "reinvocationPolicy": "Never",
        "mutations": [{
            "patchType": "ApplyConfiguration",
            "applyConfiguration": {"expression": format!("Object{{spec: Object.spec{{securityContext: {context}}}}}")},
        }],
    });
    create(client, "MutatingAdmissionPolicy", "mutatingadmissionpolicies", policy).await;

    let binding = json!({"policyName": "assign-ids"});
    create(client, "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings", binding).await;

    // The API server compiles policies in the background. A Pod that it admitted earlier would
    // never start, so wait until the policy applies to a dry run.
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let probe = json!({"metadata": {"name": "probe"}, "spec": {"containers": [{"name": "a", "image": "a"}]}});
    let probe: Pod = serde_json::from_value(probe).unwrap();
    eventually("the policy applies", TIMEOUT, async || {
        let dry_run = PostParams { dry_run: true, ..PostParams::default() };
        let admitted = pods.create(&dry_run, &probe).await.map_err(|error| error.to_string())?;
        admitted.spec.and_then(|spec| spec.security_context?.run_as_user).ok_or_else(|| "no ID".to_owned())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 3 minutes"]
async fn runs_with_assigned_ids_and_a_kms_sidecar() {
    let nodes = TestNodes::own("platform", |_| ()).await;
    assign_ids(&test_harness::client(&nodes.cluster.kubeconfig()).await).await;

    let sidecar = json!([{
        "name": "kms",
        "image": "pilothouse.test/kms-plugin-fake:1",
        "command": ["/plugin", "--socket=/run/kms/kms.sock"],
        "restartPolicy": "Always",
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "kms", "mountPath": "/run/kms"}],
    }]);
    let values = [
        &Release::values_file("values-small.yaml"),
        &Release::values_file("values-hardened.yaml"),
        "--set=platformAssignedIDs=true,konnectivity.enabled=false",
        "--set=apiServer.encryption.kms.mode=Encrypt,apiServer.encryption.resources={configmaps}",
        "--set=apiServer.anonymousIssuerDiscovery=true,certificateAuthority.serviceAccountAlgorithm=RS256",
        &format!("--set-json=apiServer.pod.initContainers={sidecar}"),
    ];

    with_release_on(nodes, &values, PODS, async |plane, tenant| {
        for pod in tenant.objects::<Pod>().list(&ListParams::default()).await.unwrap() {
            let context = pod.spec.unwrap().security_context.unwrap();
            let ids = (context.run_as_user, context.run_as_group, context.fs_group);
            assert_eq!(ids, (Some(ID), None, Some(ID)), "{:?}", pod.metadata.name);
        }

        plane.hosted.kubectl(1, &["create", "configmap", "kept", "--from-literal=a=b"]).await.unwrap();
        let configuration = plane.hosted.configuration().await;
        let metrics = NetworkNamespace::enter(plane.cluster, 1)
            .run(async move { api_server_metrics(&configuration.try_into().unwrap()).await })
            .await;
        let encrypted = ["\"to_storage\"", "resource=\"configmaps\"", "k8s:enc:kms:v2:kms:"];
        assert!(metrics.lines().any(|line| encrypted.iter().all(|part| line.contains(part))));

        let keys = plane.hosted.kubectl(1, &["get", "--raw=/openid/v1/jwks", "--as=system:anonymous"]).await;
        assert!(keys.unwrap().contains("RS256"));

        // The kubelet applies the fsGroup to the volume again, and the new sidecar must decrypt.
        plane.force_delete(Component::Etcd).await;
        plane.roll(Component::KubeApiserver, TIMEOUT).await;
        eventually("the ConfigMap is readable", TIMEOUT, async || {
            plane.hosted.kubectl(1, &["get", "configmap", "kept"]).await
        })
        .await;
        let test = plane.release.test().await;
        assert!(test.succeeded, "{}", test.errors);
    })
    .await;
}
