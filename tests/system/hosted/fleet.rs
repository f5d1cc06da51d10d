//! Follows docs/fleet.md with the files in charts/examples/fleet, a real Git repository, and the real
//! controllers of Argo CD or Flux. The shared values stay as they are, except for addresses and credentials.

mod deploy;
mod objects;
mod progress;
mod revert;
mod revision;
mod setup;
mod size;
mod suspension;

use base_status::Reason;
use serde_json::json;
use test_harness::hosted::TestNodes;
use test_harness::hosted::cluster_api::ClusterApi;
use test_harness::hosted::gitops::{Fleet, Tool};
use test_harness::{CHANGE_TIMEOUT, Health, SETTLE_TIMEOUT, eventually, manual_block, with_slow_polling};

/// The tenants of the example, in the order of their waves.
const TENANTS: [&str; 3] = ["staging", "acme", "globex"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: changes three control planes in turn"]
async fn argo_cd_runs_three_tenants() {
    with_slow_polling(Box::pin(follow_the_guide(Tool::ArgoCd))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: builds Flux"]
async fn flux_runs_three_tenants() {
    with_slow_polling(Box::pin(follow_the_guide(Tool::Flux))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: builds Flux"]
async fn flux_reverts_a_wave_of_ten_that_fails_slowly() {
    with_slow_polling(Box::pin(revert::interrupts_a_wave_of_ten())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: builds the External Secrets Operator"]
async fn argo_cd_grows_a_tenant() {
    with_slow_polling(Box::pin(size::grows_in_one_commit(Tool::ArgoCd))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: builds Flux"]
async fn flux_grows_a_tenant() {
    with_slow_polling(Box::pin(size::grows_in_one_commit(Tool::Flux))).await;
}

async fn follow_the_guide(tool: Tool) {
    let nodes = TestNodes::own(&format!("fleet-{tool}"), |_| ()).await;
    let _cluster_api = ClusterApi::start_providers(&nodes.cluster).await;
    let fleet = &Box::pin(Fleet::start(&nodes.cluster, tool)).await;

    objects::add(fleet);
    Box::pin(setup::install(fleet)).await;
    Box::pin(objects::an_add_on_goes_through_the_waves(fleet)).await;
    Box::pin(objects::unhealthy_objects_hold_up_no_wave(fleet)).await;
    Box::pin(revision::a_wait_job_fails_without_its_change(fleet)).await;
    Box::pin(suspension::outlasts_a_commit(fleet)).await;
    Box::pin(objects::a_lost_entry_deletes_no_machine(fleet)).await;
    Box::pin(deploy::into_a_tenant(fleet)).await;
    Box::pin(one_consent_covers_all_tenants(fleet)).await;
    Box::pin(a_rejected_change_stays_in_the_first_wave(fleet)).await;
    Box::pin(a_wave_waits_for_its_change_only(fleet)).await;
    Box::pin(mistakes_in_git_stop_nothing(fleet)).await;
    Box::pin(a_paused_tenant_holds_up_no_wave(fleet)).await;
    Box::pin(remove_a_tenant(fleet)).await;
}

async fn until_finished(fleet: &Fleet<'_>, commit: &str) {
    fleet.until_finished(commit, CHANGE_TIMEOUT * 3).await;
}

async fn one_consent_covers_all_tenants(fleet: &Fleet<'_>) {
    let change = json!({"backup": {"retention": "3d"}, "acceptedChanges": ["backup.retention=3d"]});
    fleet.edit("values.yaml", json!({"values": change}));
    until_finished(fleet, &fleet.commit("Shorten the retention").await).await;

    for tenant in TENANTS {
        let record = format!("configmap/{tenant}-settings-record");
        let record = fleet.field(tenant, &record, r".data.settings\.json").await;
        let record: serde_json::Value = serde_json::from_str(&record).unwrap();
        assert_eq!(record["protections"]["backup.retention"]["value"], 3 * 86_400, "{record}");
    }
}

async fn a_rejected_change_stays_in_the_first_wave(fleet: &Fleet<'_>) {
    let generations = async || {
        let path = ".items[*].metadata.generation";
        [fleet.field("acme", "deployments", path).await, fleet.field("globex", "deployments", path).await]
    };
    let before = generations().await;

    // The tool's status of the first tenant stays that of the previous commit, which has succeeded.
    progress::freeze(fleet, "staging", true).await;
    fleet.edit("values.yaml", json!({"values": {"apiServer": {"extraArgs": ["--no-such-flag=true"]}}}));
    let commit = fleet.commit("Add a flag that does not exist").await;
    progress::until_first_wave_is_awaited(fleet, &commit).await;
    assert_eq!(generations().await, before);

    progress::freeze(fleet, "staging", false).await;
    progress::until_first_wave_has_failed(fleet).await;
    let job = fleet.newest_wait_job("staging").await;
    let log = fleet.kubectl(&["-n=tenant-staging", "logs", &format!("job/{}", job.name)]).await.unwrap();
    assert!(log.contains("ChangeRejected") && log.contains("no-such-flag"), "{log}");
    fleet.in_tenant("staging", &["create", "configmap", "still-serving"]).await;

    let commit = fleet.revert().await;
    until_finished(fleet, &commit).await;
    assert_eq!(generations().await, before);
}

/// The first tenant has a dead worker and begins a rotation of 25 hours. The second one sleeps. Neither tool
/// waits for a change of etcd by itself.
async fn a_wave_waits_for_its_change_only(fleet: &Fleet<'_>) {
    const FLAG: &str = "--snapshot-count=500";
    add_a_dead_worker(fleet).await;
    fleet.edit("tenants/acme.yaml", json!({"values": {"hibernation": {"after": "10s"}}}));
    let commit = fleet.commit("Let a tenant hibernate").await;
    until_finished(fleet, &commit).await;
    eventually("the tenant sleeps", SETTLE_TIMEOUT, async || fleet.status("acme").await.check_asleep()).await;

    let rotation = json!({"certificateAuthority": {"rotation": {"serviceAccountKey": 2}}});
    fleet.edit("tenants/staging.yaml", json!({"values": rotation}));
    fleet.edit(
        "values.yaml",
        json!({"chart": {"version": "0.1.1"}, "values": {"etcd": {"extraArgs": [FLAG]}}}),
    );
    let commit = fleet.commit("Upgrade the chart, change etcd and rotate a key").await;
    until_finished(fleet, &commit).await;

    assert_finished_in_turn(fleet).await;
    for tenant in TENANTS {
        let job = fleet.newest_wait_job(tenant).await;
        assert!(job.chart.starts_with("hosted-control-plane-0.1.1"), "{job:?}");

        for ordinal in 0..3 {
            let member = format!("pod/{tenant}-etcd-{ordinal}");
            assert!(fleet.field(tenant, &member, ".spec.containers").await.contains(FLAG), "{member}");

            let ready = r#".status.conditions[?(@.type=="Ready")].lastTransitionTime"#;
            let ready = fleet.field(tenant, &member, ready).await;
            assert!(
                job.created < ready && ready <= job.completed,
                "{member} is ready since {ready}: {job:?}"
            );
        }
    }

    let verdict = fleet.status("staging").await.verdict;
    assert_eq!(verdict.health, Health::Degraded, "{verdict:?}");
    assert!(verdict.find(Reason::RotationInProgress, "").is_some(), "{verdict:?}");
}

/// Registers a fake Node whose kubelet has stopped reporting.
async fn add_a_dead_worker(fleet: &Fleet<'_>) {
    let ready = json!({"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "dead"}});
    fleet.api("staging").await.apply(1, &node).await;
    let patch = format!("--patch={}", json!({"status": {"conditions": [ready]}}));
    fleet.in_tenant("staging", &["patch", "node/dead", "--subresource=status", &patch]).await;

    eventually("the dead worker degrades the tenant", SETTLE_TIMEOUT, async || {
        let verdict = fleet.status("staging").await.verdict;
        let reasons = [Reason::NodesNotReady, Reason::NodesUnreachable];
        if reasons.iter().any(|it| verdict.is_degraded_by(*it, "")) { Ok(()) } else { Err(verdict) }
    })
    .await;
}

async fn mistakes_in_git_stop_nothing(fleet: &Fleet<'_>) {
    let members = async || {
        let selector = "--selector=app.kubernetes.io/component=etcd";
        let columns =
            "--output=custom-columns=NAME:.metadata.name,UID:.metadata.uid,END:.metadata.deletionTimestamp";
        fleet.kubectl(&["get", "pods", "--all-namespaces", selector, columns]).await.unwrap()
    };
    let before = members().await;

    for mistake in [
        "git mv fleet/tenants/acme.yaml fleet/tenants/renamed.yaml",
        "git rm fleet/tenants/acme.yaml",
        "git rm -r fleet/tenants",
    ] {
        fleet.run(mistake).await;
        let commit = fleet.commit(mistake).await;
        progress::until_pruned(fleet, &commit).await;
        assert_eq!(members().await, before, "{mistake}");

        let commit = fleet.revert().await;
        until_finished(fleet, &commit).await;
        assert_eq!(members().await, before, "{mistake}");
    }

    for tenant in TENANTS {
        // One tenant may have to wake.
        let api = fleet.api(tenant).await;
        let read = async || api.kubectl(1, &["get", "configmap", "data"]).await;
        eventually("the tenant has its data", SETTLE_TIMEOUT, read).await;
    }
}

/// This also shows that the tool manages the tenants again after the mistakes.
async fn a_paused_tenant_holds_up_no_wave(fleet: &Fleet<'_>) {
    fleet.edit("tenants/staging.yaml", json!({"values": {"paused": true}}));
    fleet.edit("values.yaml", json!({"values": {"serviceAccountAnnotations": {"team": "platform"}}}));
    let commit = fleet.commit("Pause a tenant, and change all").await;
    until_finished(fleet, &commit).await;

    assert_finished_in_turn(fleet).await;
    assert_eq!(fleet.status("staging").await.verdict.health, Health::Paused);
    let annotation = fleet.field("globex", "serviceaccount/globex-etcd", ".metadata.annotations.team").await;
    assert_eq!(annotation, "platform");
}

async fn remove_a_tenant(fleet: &Fleet<'_>) {
    fleet.run("git rm fleet/tenants/globex.yaml").await;
    let commit = fleet.commit("Remove a tenant").await;
    progress::until_pruned(fleet, &commit).await;

    let remove = if fleet.tool == Tool::ArgoCd {
        manual_block("fleet-remove-argo-cd")
    } else {
        manual_block("fleet-remove-flux")
    };
    fleet.run(&remove).await;
    assert_eq!(fleet.field("globex", "pvc", ".items[*].status.phase").await, "Bound Bound Bound");
    fleet.run(&manual_block("fleet-delete-namespace")).await;

    // Its exit code depends on the health of the remaining tenants.
    let listed = fleet.run(&format!("{} || true", manual_block("fleet-list").trim())).await;
    assert!(listed.contains("tenant-acme") && !listed.contains("globex"), "{listed}");
}

/// Asserts that the last change has reached each tenant only after the previous tenant had completed it.
async fn assert_finished_in_turn(fleet: &Fleet<'_>) {
    let mut previous = String::new();
    for tenant in TENANTS {
        let job = fleet.newest_wait_job(tenant).await;
        println!("{job:?}");
        assert!(previous <= job.created && job.created <= job.completed, "after {previous}: {job:?}");
        previous = job.completed;
    }
}
