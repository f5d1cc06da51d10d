//! Follows docs/gitops.md with Argo CD's real controller and a real registry. The
//! values are in the Application, so a commit is a change of that object.

mod endpoint;

use base_names::Component;
use base_status::Reason;
use management_cluster::ManagementCluster;
use serde_json::{Value, json};
use test_harness::chart::read_chart_file;
use test_harness::hosted::gitops::ArgoCd;
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Release, Tenant, TestNodes, chart, helm_binary};
use test_harness::shell::Shell;
use test_harness::{Plane as _, Registry, SETTLE_TIMEOUT, eventually, manual_block, with_slow_polling};

const APPLICATION: &str = "application/tenant-demo";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn argo_cd_installs_a_release_and_reverts_a_bad_commit() {
    let nodes = TestNodes::own("argo-cd", |options| options.nodes = 1).await;
    let cluster = &nodes.cluster;
    let tenant = Tenant::new(&cluster.kubeconfig(), "tenant").await;
    let registry = Registry::start().await;
    let _controllers = ArgoCd::start(cluster, &registry.environment()).await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &[]);
    with_slow_polling(Box::pin(async {
        install(cluster, &tenant, &registry).await;
        release.wait().await.unwrap();
        let hosted = HostedApi::new(cluster, &tenant, &release, SETTLE_TIMEOUT).await;
        let plane =
            HostedPlane { cluster, release: &release, hosted: &hosted, pods: release.pods().await.len() };
        assert_add_ons_are_listed(&hosted).await;
        revert_a_bad_commit(&plane, &tenant).await;
        only_fixed_replica_counts_are_restored(cluster, &tenant).await;
        the_claim_template_follows_a_commit_and_its_revert(cluster, &tenant).await;
    }))
    .await;
}

/// Pushes the chart, and applies the guide's Application with the small preset.
async fn install(cluster: &ManagementCluster, tenant: &Tenant, registry: &Registry) {
    let example = manual_block("gitops-argo-cd");
    let mut application: Value = serde_saphyr::from_str(&example).unwrap();
    let values = &mut application["spec"]["source"]["helm"]["valuesObject"];
    *values = read_chart_file("charts/hosted-control-plane", "values-small.yaml").unwrap();
    values["apiServer"]["autoscaled"] = json!(true);
    values["scheduler"]["resources"]["limits"]["memory"] = json!("");
    let shell = Shell::new(tenant).with_environment(registry.environment());
    std::fs::write(shell.directory().join("application.json"), application.to_string()).unwrap();
    let commands = format!(
        "helm package {chart}
         helm push hosted-control-plane-*.tgz oci://$REGISTRY
         export KUBECONFIG={admin}
         kubectl -n argocd create secret generic registry --from-literal=type=helm \
           --from-literal=name=registry --from-literal=enableOCI=true --from-literal=url=$REGISTRY
         kubectl -n argocd label secret registry argocd.argoproj.io/secret-type=repository
         sed s,registry.example/team,$REGISTRY, application.json | kubectl apply -f -",
        chart = chart().display(),
        admin = cluster.kubeconfig().display(),
    );
    shell.run(&["sh", "-e"], &commands).await;
    until_synced(cluster, "Healthy").await;
    assert_eq!(field(tenant, "deployment/demo-kube-scheduler", "..containers[0].resources.limits").await, "");
}

/// The list for a mirror has the images that cluster-bootstrap has really chosen.
async fn assert_add_ons_are_listed(hosted: &HostedApi<'_>) {
    let listed = crate::chart::images::listed(&json!({})).unwrap();
    let workloads = ["deployment/coredns", "daemonset/kube-proxy", "daemonset/konnectivity-agent"];
    for workload in workloads {
        let get = ["-n=kube-system", "get", workload, "--output=jsonpath={..containers[0].image}"];
        let image =
            eventually("the add-on exists", SETTLE_TIMEOUT, async || hosted.kubectl(1, &get).await).await;
        assert!(listed.contains(&image), "{image} is not in {listed:?}");
    }
}

/// The commit has a flag that a new Pod rejects, and a node selector with which the preflight Job never ends.
async fn revert_a_bad_commit(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let serving =
        async || [plane.pods_of(Component::Etcd).await, plane.pods_of(Component::KubeApiserver).await];
    let (pods, job) = (serving().await, field(tenant, "jobs", ".items[*].metadata.name").await);
    let bad = json!({
        "apiServer": {"extraArgs": ["--no-such-flag=true"]},
        "etcd": {"pod": {"nodeSelector": {"pool": "mistyped"}}},
    });
    commit(plane.cluster, bad).await;
    until_synced(plane.cluster, "Progressing").await;
    eventually("the new Pod rejects the flag", SETTLE_TIMEOUT, async || {
        let verdict = plane.status().await.verdict;
        verdict.find(Reason::ChangeRejected, "no-such-flag").map(drop).ok_or_else(|| format!("{verdict:?}"))
    })
    .await;
    assert_ne!(field(tenant, "jobs", ".items[*].metadata.name").await, job);
    plane.hosted.kubectl(1, &["create", "configmap", "still-serving"]).await.unwrap();

    commit(plane.cluster, json!({"apiServer": {"extraArgs": null}, "etcd": {"pod": null}})).await;
    until_synced(plane.cluster, "Healthy").await;
    plane.until_healthy(SETTLE_TIMEOUT).await;
    assert_eq!(serving().await, pods);
    assert_eq!(field(tenant, "jobs", ".items[*].metadata.name").await, job, "the bad Job is pruned");
}

/// kubectl uses the `scale` subresource, like an autoscaler. The scheduler shows when Argo CD has acted.
async fn only_fixed_replica_counts_are_restored(cluster: &ManagementCluster, tenant: &Tenant) {
    let [servers, scheduler] = ["deployment/demo-kube-apiserver", "deployment/demo-kube-scheduler"];
    tenant.kubectl(&["scale", servers, scheduler, "--replicas=2"]).await.unwrap();
    tenant.kubectl(&["wait", scheduler, "--for=jsonpath={.spec.replicas}=1"]).await.unwrap();
    // Self-healing applies only the objects that differ. A commit applies all of them.
    commit(cluster, json!({"serviceAccountAnnotations": {"team": "a"}})).await;
    until_synced(cluster, "Healthy").await;
    assert_eq!(field(tenant, servers, ".spec.replicas").await, "2");
}

/// The first attempt of each sync fails, and has started the Job that lets the next one pass.
async fn the_claim_template_follows_a_commit_and_its_revert(cluster: &ManagementCluster, tenant: &Tenant) {
    let member = field(tenant, "pod/demo-etcd-0", ".metadata.uid").await;
    for size in ["4Gi", "2Gi"] {
        commit(cluster, json!({"etcd": {"storage": {"size": size}}})).await;
        until_synced(cluster, "Healthy").await;
        assert_eq!(
            field(tenant, "statefulset/demo-etcd", ".spec.volumeClaimTemplates[0]..storage").await,
            size
        );
    }
    assert_eq!(field(tenant, "pod/demo-etcd-0", ".metadata.uid").await, member);
}

async fn field(tenant: &Tenant, object: &str, path: &str) -> String {
    tenant.kubectl(&["get", object, &format!("--output=jsonpath={{{path}}}")]).await.unwrap()
}

/// Applies a JSON merge patch to the values.
async fn commit(cluster: &ManagementCluster, values: Value) {
    println!("changing the Application: {values}");
    let patch = format!("--patch={}", json!({"spec": {"source": {"helm": {"valuesObject": values}}}}));
    cluster.kubectl(["-n=argocd", "patch", APPLICATION, "--type=merge", &patch]).await.unwrap();
}

/// Waits until Argo CD has applied the current values, finds no difference, and reports `health`.
async fn until_synced(cluster: &ManagementCluster, health: &str) {
    eventually(&format!("the Application is Synced and {health}"), SETTLE_TIMEOUT, async || {
        let ran = cluster.kubectl(["-n=argocd", "get", APPLICATION, "--output=json"]).await.unwrap();
        let object: Value = serde_json::from_str(&ran.output).unwrap();
        let (source, status) = (&object["spec"]["source"], &object["status"]);
        let (sync, operation) = (&status["sync"], &status["operationState"]);
        let is_current =
            sync["comparedTo"]["source"] == *source && operation["syncResult"]["source"] == *source;
        let found = json!([operation["phase"], sync["status"], status["health"]["status"]]);
        if is_current && found == json!(["Succeeded", "Synced", health]) {
            return Ok(());
        }
        Err(format!("{found}: {} {}", operation["message"], status["conditions"]))
    })
    .await;
}
