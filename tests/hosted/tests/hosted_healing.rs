//! A hosted control plane is hurt in every way that a management cluster knows, while clients work and check. Nothing
//! acknowledged is lost, no event is missed, and how long clients stood without an answer is printed.
#![allow(
    clippy::expect_used,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

#[path = "hosted_healing/darkness.rs"]
mod darkness;

use std::time::Duration;

use base_names::Component;
use hosted_tests::{
    COMPONENTS, Load, PodView, Release, Scene, Status, StatusRow, Tenant, node_of, nothing_failed,
    on_three_nodes,
};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams};
use test_harness::eventually;
use test_load::Report;
use tokio::time::Instant;

const HIGHLY_AVAILABLE: usize = 12;
const READY_LIMIT: Duration = Duration::from_secs(240);
/// How long the management cluster's API server is away while nothing else happens, and then until a container of each
/// upstream component has been started again.
const API_SERVER_AWAY: Duration = Duration::from_secs(120);
/// How long the controllers may pause when a node dies that their leaders are not on, in seconds.
const LONGEST_PAUSE: f64 = 10.0;
/// Longer than tests let controllers pause, and not so long that the leader gives up (10 s).
const FROZEN: Duration = Duration::from_secs(7);
/// etcd's own metrics, as `etcd.metricsPort` opens them.
const ETCD_METRICS: u16 = 2382;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes ten minutes; cargo xtask test --step hosted-faults"]
async fn nothing_acknowledged_is_lost_whatever_happens_to_pods_nodes_and_the_management_cluster() {
    let values = Release::values_file("values-ha.yaml");
    let metrics = format!("--set=etcd.metricsPort={ETCD_METRICS}");
    on_three_nodes("healing", &[&values, &metrics], HIGHLY_AVAILABLE, async |scene, tenant| {
        Box::pin(everything_is_hurt(scene, tenant)).await;
    })
    .await;
}

async fn everything_is_hurt(scene: &Scene<'_>, tenant: &Tenant) {
    timed("pause", Box::pin(a_pause_that_outlasts_the_load_is_measured(scene))).await;
    timed("volume", Box::pin(a_member_loses_its_volume(scene, tenant))).await;
    timed("pods", Box::pin(pods_are_deleted(scene, tenant))).await;
    timed("processes", Box::pin(processes_are_killed(scene))).await;
    let revived = timed("node", Box::pin(a_node_dies(scene, tenant))).await;
    timed("drain", Box::pin(a_node_is_drained(scene))).await;
    // After a minute without it, kubelets and kube-proxies ask for it every 30 to 60 s only (client-go's reflector.go): whoever
    // leaves a Service just after its return is still sent clients. Nodes that start anew ask at once.
    timed("management", Box::pin(the_management_cluster_is_away(scene, revived))).await;
    timed("darkness", Box::pin(darkness::all_nodes_die(scene))).await;
}

async fn timed<T>(what: &str, step: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let outcome = step.await;
    println!("[{what} took {:.0?}]", began.elapsed());
    outcome
}

/// Load from `node` before, while and after `hurt`, which returns when all is whole again.
async fn under_load(scene: &Scene<'_>, what: &str, node: u8, hurt: impl AsyncFnOnce()) -> Report {
    let load = Load::start(scene.cluster, node, scene.hosted).await;
    load.mark(what);
    let began = Instant::now();
    hurt().await;
    let what = format!("{what} (whole after {:.1?})", began.elapsed());
    load.end(&what).await
}

/// Of the tests themselves: many end their load as soon as Pods are Ready, and would not see a lease that is left to run out.
async fn a_pause_that_outlasts_the_load_is_measured(scene: &Scene<'_>) {
    let leader = scene.leader(1, Component::KubeScheduler).await;
    let load = Load::start(scene.cluster, 1, scene.hosted).await;
    let frozen = scene.freeze_upstream(&leader, FROZEN);
    let ((), report) = tokio::join!(biased; frozen, load.end("the leading scheduler frozen"));
    // A renewal may have been on its way.
    assert!(report.longest_controller_pause() >= FROZEN.as_secs_f64() - 1.0, "{}", report.text());
}

async fn pods_are_deleted(scene: &Scene<'_>, tenant: &Tenant) {
    let pods = tenant.objects::<Pod>();
    for component in COMPONENTS {
        let leads = matches!(component, Component::KubeControllerManager | Component::KubeScheduler);
        let victim =
            if leads { scene.leader(1, component).await } else { scene.pods_of(component).await.remove(0) };
        let what = if leads { "leading Pod deleted" } else { "Pod deleted" };
        let report = under_load(scene, &format!("{what}: {component}"), 1, async || {
            pods.delete(&victim.name, &DeleteParams::default()).await.unwrap();
            scene.until_gone(&victim, READY_LIMIT).await;
            scene.until_whole(READY_LIMIT).await;
        })
        .await;
        // Where leadership of etcd moves, a write may fail.
        if component != Component::Etcd {
            nothing_failed(&report);
        }
    }
}

async fn processes_are_killed(scene: &Scene<'_>) {
    for component in COMPONENTS {
        let pods = scene.pods_of(component).await;
        under_load(scene, &format!("every process killed once: {component}"), 1, async || {
            for pod in &pods {
                if scene.kill_child(pod).await {
                    let now = view(scene, pod).await;
                    assert_eq!(now.restarts, pod.restarts, "started again in place: {now:?}");
                }
                scene.kill_container(pod).await;
                until_restart_is_told(scene, pod).await;
                scene.until_whole(READY_LIMIT).await;
            }
        })
        .await;
    }
}

async fn until_restart_is_told(scene: &Scene<'_>, before: &PodView) {
    eventually("the kubelet tells of the restart", READY_LIMIT, async || {
        let now = view(scene, before).await;
        if now.restarts == before.restarts + 1 { Ok(()) } else { Err(now) }
    })
    .await;
}

async fn view(scene: &Scene<'_>, pod: &PodView) -> PodView {
    let now = scene.release.pods().await;
    now.into_iter().find(|view| view.uid == pod.uid).expect("the same Pod")
}

async fn a_member_loses_its_volume(scene: &Scene<'_>, tenant: &Tenant) {
    let members = scene.pods_of(Component::Etcd).await;
    let victim = &members[1];
    let claim = format!("data-{}", victim.name);
    let claims = tenant.objects::<PersistentVolumeClaim>();
    let before = claims.get(&claim).await.unwrap().metadata.uid;
    under_load(scene, "Pod of etcd deleted with its volume", 1, async || {
        claims.delete(&claim, &DeleteParams::default()).await.unwrap();
        tenant.objects::<Pod>().delete(&victim.name, &DeleteParams::default()).await.unwrap();
        eventually("another claim is there", READY_LIMIT, async || {
            let now = claims.get_opt(&claim).await.unwrap().and_then(|claim| claim.metadata.uid);
            if now.is_some() && now != before { Ok(()) } else { Err(now) }
        })
        .await;
        scene.until_whole(READY_LIMIT).await;
    })
    .await;
    let members = scene.pods_of(Component::Etcd).await;
    let mut keys = Vec::new();
    for member in &members {
        let metrics = scene.get(member, ETCD_METRICS, "/metrics").await.unwrap();
        let value = |name: &str| {
            let line = metrics.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
            line.and_then(|value| value.parse::<f64>().ok()).expect("etcd tells it")
        };
        assert!(value("etcd_server_is_learner") < 0.5, "{} votes", member.name);
        keys.push(value("etcd_debugging_mvcc_keys_total"));
    }
    println!("keys of the members: {keys:?}");
    // They were not asked at the same moment, and leases go on being renewed: keys hardly change by it.
    assert!(keys.iter().all(|count| *count > 100.0 && (count - keys[0]).abs() < 50.0), "{keys:?}");
}

/// Clients are on the node that was `revived`. Another one remembers its connections to the API server that died for up to five minutes
/// (conntrack), and sends a new one there that happens to get the port of one of those.
async fn the_management_cluster_is_away(scene: &Scene<'_>, revived: u8) {
    let mut victims = Vec::new();
    for component in COMPONENTS.into_iter().filter(|component| component.has_child()) {
        victims.push(scene.pods_of(component).await.remove(0));
    }
    let report = under_load(scene, "management cluster's API server away", revived, async || {
        scene.cluster.stop_api_server().await.unwrap();
        // Nothing can be waited for: this is how long nothing may happen.
        tokio::time::sleep(API_SERVER_AWAY).await;
    })
    .await;
    assert_eq!(
        (report.failed_reads(), report.failed_writes(), report.watch_breaks()),
        (0, 0, 0),
        "{}",
        report.text()
    );
    for victim in &victims {
        under_load(scene, &format!("container killed meanwhile: {}", victim.component), 1, async || {
            scene.kill_container(victim).await;
        })
        .await;
    }
    scene.cluster.start_api_server().await.unwrap();
    for victim in &victims {
        until_restart_is_told(scene, victim).await;
    }
    scene.until_whole(READY_LIMIT).await;
}

async fn a_node_is_drained(scene: &Scene<'_>) {
    let node = node_of(&scene.pods_of(Component::KubeApiserver).await[0]);
    let name = format!("node-{node}");
    under_load(scene, &format!("{name} drained"), another_node(node), async || {
        println!("the drain took {:.1?}", scene.drain(node).await);
        scene.until_whole(READY_LIMIT).await;
    })
    .await;
}

fn another_node(node: u8) -> u8 {
    node % 3 + 1
}

/// Gives which one.
async fn a_node_dies(scene: &Scene<'_>, tenant: &Tenant) -> u8 {
    // What clients feel is the loss of an API server; the leaders are to be elsewhere.
    let victim = node_of(&scene.pods_of(Component::KubeApiserver).await[0]);
    for component in [Component::KubeControllerManager, Component::KubeScheduler] {
        eventually("the leader is elsewhere", READY_LIMIT, async || {
            let leader = scene.leader(1, component).await;
            if node_of(&leader) != victim {
                return Ok(());
            }
            tenant.objects::<Pod>().delete(&leader.name, &DeleteParams::default()).await.unwrap();
            scene.until_gone(&leader, READY_LIMIT).await;
            scene.until_whole(READY_LIMIT).await;
            Err(leader)
        })
        .await;
    }
    let holds = scene.release.pods().await.iter().filter(|pod| node_of(pod) == victim).count();
    let name = format!("node-{victim}");
    let nodes: Api<Node> = Api::all(tenant.administrator().clone());
    let what = format!(
        "node killed with {holds} Pods, an API server among them, noticed after upstream's 50 s, revived"
    );
    let report = under_load(scene, &what, another_node(victim), async || {
        scene.cluster.kill_node(victim).await.unwrap();
        eventually("its death is noticed", READY_LIMIT, async || {
            let conditions = nodes.get(&name).await.unwrap().status.and_then(|status| status.conditions);
            let ready = conditions.into_iter().flatten().find(|condition| condition.type_ == "Ready");
            match ready {
                Some(ready) if ready.status != "True" => Ok(()),
                other => Err(other),
            }
        })
        .await;
        status_names_the_dead_node(scene, tenant, victim).await;
        scene.cluster.revive_node(victim).await.unwrap();
        scene.until_whole(READY_LIMIT).await;
    })
    .await;
    assert!(report.longest_controller_pause() <= LONGEST_PAUSE, "{}", report.text());
    victim
}

/// Kubernetes says nothing of it in a Pod but that it is not ready any more.
async fn status_names_the_dead_node(scene: &Scene<'_>, tenant: &Tenant, victim: u8) {
    let node = format!("node-{victim}");
    eventually("status names the dead node", READY_LIMIT, async || {
        let status = Status::of(scene.release, tenant.kubeconfig()).await;
        let there = |row: &&StatusRow| row.node.as_deref() == Some(&node) && row.state == "NodeLost";
        let sentence = format!("its node {node} does not report any more");
        let told =
            status.rows.iter().filter(there).any(|row| !row.ready && row.reason.starts_with(&sentence));
        if told { Ok(()) } else { Err(status.not_ready()) }
    })
    .await;
}
