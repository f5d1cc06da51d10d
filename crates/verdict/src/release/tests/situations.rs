//! The whole status of a release in common situations, on a screen of 80 by 24. The inputs are built by
//! hand. Those of `recorded` come from real runs.

use base_names::Component::{self, Etcd, EtcdBackup, KubeScheduler};
use base_status::{ALARM_DETAIL, Effect, LAST_CRASH_DETAIL, Problem, Reason, State, StatusDocument};
use serde_json::json;
use time::Duration;

use super::cluster::{Cluster, NOW, container, workload};
use crate::{Health, Screen, Verdict, table_for_terminal};

const ETCD: [&str; 3] = ["demo-etcd-0", "demo-etcd-1", "demo-etcd-2"];
const API_SERVERS: [&str; 2] = ["demo-kube-apiserver-5c4b-aaaaa", "demo-kube-apiserver-5c4b-bbbbb"];
const SCHEDULERS: [&str; 2] =
    ["demo-kube-scheduler-74c5df9f87-6fjpt", "demo-kube-scheduler-74c5df9f87-98pz9"];
const BACKUP: &str = "demo-etcd-backup-6564ff5fdb-kgl2n";
const SCREEN: Screen = Screen { columns: 80, lines: 24 };

impl Cluster {
    fn complete() -> Self {
        let mut cluster = Self::healthy();
        cluster.deployments.extend([workload(KubeScheduler, 2), workload(EtcdBackup, 1)]);
        cluster.add(BACKUP, EtcdBackup);
        for name in SCHEDULERS {
            cluster.add(name, KubeScheduler);
        }
        for (index, name) in ETCD.iter().enumerate().chain(SCHEDULERS.iter().enumerate()) {
            let signals = &mut cluster.document(name).signals;
            (signals.leader, signals.members, signals.voters) = (Some(index == 0), Some(3), Some(3));
        }
        cluster
    }

    fn document(&mut self, name: &str) -> &mut StatusDocument {
        self.answers.get_mut(name).unwrap().as_mut().unwrap()
    }

    /// Makes an instance unready since 10 s ago.
    fn unready(&mut self, name: &str, state: State, reason: &str) -> &mut StatusDocument {
        let (it, since) = (self.document(name), NOW - Duration::seconds(10));
        (it.state, it.ready, it.not_ready_reason) = (state, false, reason.to_owned());
        it.signals.leader = it.signals.leader.and(Some(false));
        if state == State::Running {
            it.signals.unready_since = Some(since);
        } else {
            it.since = since;
        }
        it
    }

    fn crash(&mut self, name: &str, state: State, reason: &str, crash: &str) {
        let it = self.unready(name, state, reason);
        it.signals.crashed = true;
        it.details.insert(LAST_CRASH_DETAIL.to_owned(), crash.to_owned());
    }

    fn prepare(&mut self, name: &str, component: Component) {
        let creating = container(component.name(), &json!({"waiting": {"reason": "ContainerCreating"}}));
        let since = json!({"type": "Ready", "status": "False", "lastTransitionTime": "2026-11-23T01:59:55Z"});
        self.silence(name, json!({"conditions": [since], "containerStatuses": [creating]}));
    }

    fn fail_backup(&mut self, error: &str) -> &mut StatusDocument {
        let it = self.document(BACKUP);
        it.problems.push(Problem::backup_failing(error, false));
        it
    }

    #[track_caller]
    fn screen(&self) -> String {
        let status = self.status();
        let text = table_for_terminal(&status, &Verdict::of(&status, NOW), NOW, Some(SCREEN));
        let height: usize = text.lines().map(|it| it.len().div_ceil(SCREEN.columns).max(1)).sum();
        assert!(height < SCREEN.lines && text.contains("LEADER"), "{text}");
        text
    }

    fn health_after(&self, minutes: i64) -> Health {
        let now = NOW + Duration::minutes(minutes);
        Verdict::of(&self.observation().status(now), now).health
    }

    /// Asserts that no problem has a remedy now, and that one has after `minutes` without progress.
    #[track_caller]
    fn assert_is_progress_for(&self, minutes: i64) {
        let has_remedy = |now| {
            let verdict = Verdict::of(&self.observation().status(now), now);
            verdict.problems.iter().any(|it| !it.problem.remedy.is_empty())
        };
        assert!(!has_remedy(NOW) && has_remedy(NOW + Duration::minutes(minutes)));
    }
}

#[test]
fn an_install() {
    let mut cluster = Cluster::complete();
    cluster.prepare(ETCD[0], Etcd);
    for name in &ETCD[1..] {
        cluster.unready(name, State::Waiting, "waiting for demo-etcd-0 to report that its volume is empty");
    }
    for name in API_SERVERS {
        cluster.unready(name, State::Waiting, "waiting for a linearizable read from etcd");
    }
    for name in SCHEDULERS {
        cluster.unready(name, State::Waiting, "waiting for the API server to be ready");
    }
    cluster.unready(BACKUP, State::Waiting, "waiting for the store and etcd").signals.awaits_etcd = true;

    cluster.assert_is_progress_for(2);
    insta::assert_snapshot!(cluster.screen());
}

#[test]
fn a_rollout() {
    let mut cluster = Cluster::complete();
    cluster.stateful_sets[0]["status"]["updatedReplicas"] = json!(1);
    cluster.prepare(ETCD[2], Etcd);
    cluster.assert_is_progress_for(2);
    insta::assert_snapshot!(cluster.screen());
}

#[test]
fn a_restore() {
    let mut cluster = Cluster::complete();
    for name in API_SERVERS {
        cluster.unready(name, State::Waiting, "waiting for permission to start");
    }
    for name in SCHEDULERS {
        cluster.unready(name, State::Waiting, "waiting for the API server to be ready");
    }
    cluster.unready(ETCD[1], State::Restarting, "restart requested: it joins the recovered cluster");

    cluster.assert_is_progress_for(2);
    insta::assert_snapshot!(cluster.screen());
}

#[test]
fn a_failover_needs_no_look_at_the_lease() {
    let mut cluster = Cluster::complete();
    let restarted = cluster.document(SCHEDULERS[0]);
    (restarted.signals.leader, restarted.restarts, restarted.since) =
        (Some(false), 1, NOW - Duration::seconds(3));
    insta::assert_snapshot!(cluster.screen());
    let later = NOW + Duration::seconds(30);
    assert_eq!(Verdict::of(&cluster.status(), later).health, Health::Degraded);
}

#[test]
fn a_restored_lease_needs_no_remedy_until_it_should_have_expired() {
    let mut cluster = Cluster::complete();
    cluster.document(SCHEDULERS[0]).signals.leader = Some(false);
    assert!(cluster.screen().contains("delete the Lease"));

    cluster.document(SCHEDULERS[0]).signals.awaits_lease_expiry = true;
    let screen = cluster.screen();
    assert!(screen.contains("is electing a leader") && !screen.contains("Lease"), "{screen}");
}

#[test]
fn a_crashing_child() {
    let mut cluster = Cluster::complete();
    let crash = "exit code 2: SIGSEGV: segmentation violation";
    let reason = format!("the child exited unexpectedly: {crash}; restarting in 2.2s");
    cluster.crash(SCHEDULERS[1], State::Restarting, &reason, crash);
    insta::assert_snapshot!(cluster.screen());
}

#[test]
fn no_quorum() {
    let mut cluster = Cluster::complete();
    for (name, node) in [(ETCD[1], "node-2"), (ETCD[2], "node-3")] {
        cluster.pods.get_mut(name).unwrap()["spec"]["nodeName"] = json!(node);
        cluster.answers.insert(name.to_owned(), Err("no response within 5s".to_owned()));
    }

    let unserved = "it did not serve a linearizable read within 1.1s, which needs a quorum";
    cluster.unready(ETCD[0], State::Running, unserved).signals.awaits_etcd = true;
    for name in API_SERVERS {
        cluster.unready(name, State::Running, "it cannot read from etcd (failed check: etcd-readiness)");
    }
    let lost = r#"exit code 1: "Leaderelection lost""#;
    cluster.crash(SCHEDULERS[0], State::Waiting, "waiting for the API server to be ready", lost);
    cluster.document(SCHEDULERS[0]).signals.lost_lease = true;
    cluster.fail_backup("cannot read from etcd: tcp connect error").signals.awaits_etcd = true;

    insta::assert_snapshot!(cluster.screen());
}

#[test]
fn the_table_says_what_requests_wait_for() {
    let mut cluster = Cluster::complete();
    for name in ETCD {
        cluster.unready(name, State::Starting, "waiting for its first successful probe");
    }
    cluster.document(API_SERVERS[0]).signals.awaits_etcd = true;

    let status = cluster.status();
    let text = crate::table::table(&status, &Verdict::of(&status, NOW), NOW);
    let row = text.lines().find(|line| line.starts_with(API_SERVERS[0])).unwrap();
    assert!(row.ends_with("requests wait for etcd"), "{text}");
}

#[test]
fn a_dead_node() {
    let mut cluster = Cluster::complete();
    for name in [ETCD[2], API_SERVERS[1], SCHEDULERS[1]] {
        cluster.pods.get_mut(name).unwrap()["spec"]["nodeName"] = json!("node-3");
        cluster.answers.insert(name.to_owned(), Err("no response within 5s".to_owned()));
    }
    insta::assert_snapshot!(cluster.screen());
}

#[test]
fn a_full_etcd() {
    let mut cluster = Cluster::complete();
    let leader = cluster.document(ETCD[0]);
    (leader.signals.rejects_writes, leader.signals.exceeds_quota) = (true, true);
    let alarm =
        "NOSPACE; demo-etcd-1 is being defragmented; largest resources: configmaps (199 MiB in 236 objects)";
    leader.details.insert(ALARM_DETAIL.to_owned(), alarm.to_owned());
    cluster.unready(ETCD[1], State::Running, "it is being defragmented").signals.defragmenting = true;
    let waits = "cannot take a base until etcd, which is full, has been defragmented";
    cluster.fail_backup(waits).signals.awaits_etcd = true;

    insta::assert_snapshot!(cluster.screen());
}

#[test]
fn a_volume_that_the_leader_knows_to_be_lost_has_only_that_remedy() {
    let mut cluster = Cluster::complete();
    let message = "0/3 nodes are available: 1 node(s) were unschedulable, 2 node(s) didn't match \
                   PersistentVolume's node affinity.";
    let unscheduled =
        json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message});
    cluster.silence(ETCD[2], json!({"conditions": [unscheduled]}));
    cluster.pods.get_mut(ETCD[2]).unwrap()["spec"]["nodeName"].take();

    // The scheduler's message is that of a drain, but the Node was deleted.
    let lost = Problem::new(Reason::EtcdVolumeLost, "the node is gone", "").about(vec![ETCD[2].to_owned()]);
    cluster.document(ETCD[0]).problems.push(lost);
    let verdict = Verdict::of(&cluster.status(), NOW);
    let reasons: Vec<_> = verdict.problems.iter().map(|it| it.problem.reason).collect();
    assert_eq!(reasons, [Reason::EtcdVolumeLost]);
}

#[test]
fn a_slow_image_pull_is_progress_for_five_minutes() {
    let mut cluster = Cluster::complete();
    cluster.prepare(ETCD[2], Etcd);
    let conditions = &mut cluster.pods.get_mut(ETCD[2]).unwrap()["status"]["conditions"];
    conditions.as_array_mut().unwrap().push(json!({"type": "PodReadyToStartContainers", "status": "True"}));

    assert_eq!([4, 5].map(|minutes| cluster.health_after(minutes)), [Health::Progressing, Health::Degraded]);
}

#[test]
fn a_rollout_that_stops_advancing_is_a_problem_unless_the_operator_has_asked_for_the_wait() {
    let mut cluster = Cluster::complete();
    cluster.deployments[0]["metadata"]["creationTimestamp"] = json!("2026-11-23T02:00:00Z");
    cluster.deployments[0]["status"]["updatedReplicas"] = json!(1);
    assert_eq!([1, 2].map(|minutes| cluster.health_after(minutes)), [Health::Progressing, Health::Degraded]);

    cluster.deployments[0]["spec"]["minReadySeconds"] = json!(600);
    assert_eq!(
        [11, 12].map(|minutes| cluster.health_after(minutes)),
        [Health::Progressing, Health::Degraded]
    );

    cluster.deployments[0]["spec"]["paused"] = json!(true);
    assert_eq!(cluster.health_after(600), Health::Progressing);
}

#[test]
fn a_stall_counts_only_if_no_other_instance_explains_it() {
    let mut cluster = Cluster::complete();
    let stall = Problem::new(Reason::Stalled, "a restart cannot begin", "");
    cluster.document(ETCD[0]).problems.push(stall);
    assert_eq!(cluster.health_after(0), Health::Degraded);

    cluster.prepare(ETCD[2], Etcd);
    assert_eq!(cluster.health_after(0), Health::Progressing);
}

#[test]
fn an_unreadable_stateful_set_is_a_fault_only_during_a_rollout() {
    let mut cluster = Cluster::complete();
    let stall = Problem::new(Reason::Stalled, "the leader cannot read its StatefulSet", "");
    cluster.document(ETCD[0]).problems.push(Problem { effect: Effect::Notice, ..stall });
    assert_eq!(cluster.health_after(0), Health::Ready);

    cluster.stateful_sets[0]["status"]["updatedReplicas"] = json!(0);
    let verdict = Verdict::of(&cluster.status(), NOW);
    assert_eq!((verdict.health, verdict.outstanding(false).count()), (Health::Degraded, 1));
}

/// No instance reports a webhook that only delays a tenant's writes
/// (`docs/troubleshooting.md#the-api-is-slow`).
#[test]
fn a_stalled_webhook() {
    insta::assert_snapshot!(Cluster::complete().screen());
}

#[test]
fn an_authority_that_cannot_start_is_the_cause_of_a_stuck_install() {
    let (mut cluster, authority) = (Cluster::complete(), Component::CertificateAuthority);
    for it in cluster.answers.values_mut().flatten() {
        (it.state, it.ready) = (State::Bootstrapping, false);
    }

    cluster.deployments.push(workload(authority, 1));
    cluster.add("demo-ca", authority);
    let waiting = json!({"waiting": {"reason": "ImagePullBackOff", "message": "not found"}});
    cluster.silence("demo-ca", json!({"containerStatuses": [container(authority.name(), &waiting)]}));

    let verdict = Verdict::of(&cluster.status(), NOW);
    let [only] = &verdict.problems[..] else { panic!("{:#?}", verdict.problems) };
    assert_eq!((verdict.health, &only.instances[..]), (Health::Unavailable, &["demo-ca".to_owned()][..]));
}

#[test]
fn a_client_that_reaches_no_pod_does_not_blame_the_quorum() {
    let mut cluster = Cluster::complete();
    cluster.answers.values_mut().for_each(|it| *it = Err("no response within 5s".to_owned()));
    let screen = cluster.screen();
    assert!(screen.contains("this client cannot reach them") && !screen.contains("quorum"), "{screen}");
}

#[test]
fn a_pod_that_no_scheduler_sees_becomes_a_problem() {
    let mut cluster = Cluster::complete();
    cluster.silence(ETCD[2], json!({}));
    let pod = cluster.pods.get_mut(ETCD[2]).unwrap();
    pod["spec"]["nodeName"].take();
    pod["metadata"]["creationTimestamp"] = json!("2026-11-23T01:59:55Z");
    cluster.assert_is_progress_for(2);
}

#[test]
fn many_problems_leave_the_leaders_and_the_first_remedy_on_the_screen() {
    let mut cluster = Cluster::complete();
    cluster.deployments.push(workload(Component::KubeControllerManager, 30));
    for index in 0..30 {
        let name = format!("demo-kube-controller-manager-7456bb677c-{index:05}");
        cluster.add(&name, Component::KubeControllerManager);
        cluster.crash(&name, State::Restarting, &format!("crash {index} {}", "and more ".repeat(99)), "");
    }

    let screen = cluster.screen();
    assert!([ETCD[0], SCHEDULERS[0], "Remedy"].iter().all(|it| screen.contains(it)), "{screen}");
}
