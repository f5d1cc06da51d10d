//! The supervisors route around a slow part and name it. They never treat it as dead.

use std::time::Duration;

use base_names::Component;
use base_status::Reason;
use test_harness::{
    Change, CpuLimit, Health, Instance, LocalPlane, Plane as _, SMALLEST, SlowDisk, Status, Target, Verdict,
    Writer, client, eventually, in_own_namespaces, kill_if_running, lease_holder, with_slow_polling,
};
use tokio::time::Instant;

const MEMBERS: [&str; 3] = ["etcd-0", "etcd-1", "etcd-2"];
const TIMEOUT: Duration = Duration::from_secs(60);
/// The supervisor waits for up to a minute.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(70);
/// Long enough for a second handover.
const AFTER_HANDOVER: Duration = Duration::from_secs(30);
const SHORT_SPELL: Duration = Duration::from_secs(20);
/// Longer than the liveness timeout of any child, which is at most 30 s.
const OBSERVATION: Duration = Duration::from_secs(45);
const WRITE_PAUSE: Duration = Duration::from_millis(100);
/// An API server then needs several seconds for a probe.
const STARVED_MILLICORES: u32 = 2;

#[test]
fn faults_take_effect_and_end() {
    crate::scenarios::limits::faults_take_effect_and_end();
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_and_a_hung_disk_is_named() {
    on_own_disks(async |plane| {
        let api = client(&plane.kubeconfig()).await;
        let (first, holders) = (leader_other_than(plane, "", TIMEOUT).await, lease_holders(&api).await);
        let throughout = Writer::start(api.clone(), "default", WRITE_PAUSE);
        let slow = plane.slow_disk(&first, SlowDisk::THROTTLED);
        let second = leader_other_than(plane, &first, HANDOVER_TIMEOUT).await;
        let elections = plane.elections().len();
        let is_named = |it: &Verdict| begins_with(it, Reason::EtcdDiskSlow, &first);
        plane.until_verdict("the slow disk is named", TIMEOUT, is_named).await;
        observe(plane, AFTER_HANDOVER, |Status { verdict, .. }| {
            assert!(is_named(verdict) && verdict.health != Health::Unavailable, "{verdict:?}");
        })
        .await;
        assert_eq!(plane.elections().len(), elections, "leadership moved again");
        assert_eq!(lease_holders(&api).await, holders);
        let failures = throughout.stop_and_check().await.failures;
        assert!(failures.is_empty(), "{failures:?}");
        assert_eq!(plane.instance(&first).await.restarts, 0);
        drop(slow);

        let throughout = Writer::start(api.clone(), "kube-node-lease", WRITE_PAUSE);
        let hung = plane.slow_disk(&second, SlowDisk::HUNG);
        plane.until_verdict("the hung disk is named", TIMEOUT, |it| names_hung_disk(it, &second)).await;
        leader_other_than(plane, &second, TIMEOUT).await;
        drop(hung);
        plane.until_ready(TIMEOUT).await;
        throughout.stop_and_check().await;
    });
}

#[test]
fn a_short_spell_of_a_slow_disk_is_named_and_fails_no_write() {
    on_own_disks(async |plane| {
        let leader = plane.instance(&leader_other_than(plane, "", TIMEOUT).await).await;
        let elections = plane.elections().len();
        let writer = Writer::start(client(&plane.kubeconfig()).await, "default", WRITE_PAUSE);
        let slow = plane.slow_disk(&leader.name, SlowDisk::THROTTLED);
        observe(plane, SHORT_SPELL, |_| {}).await;
        let verdict = plane.status().await.verdict;
        assert!(begins_with(&verdict, Reason::EtcdDiskSlow, &leader.name), "{verdict:?}");
        drop(slow);
        plane.until_verdict("the disk has recovered", TIMEOUT, |it| it.health == Health::Ready).await;
        let failures = writer.stop_and_check().await.failures;
        assert!(failures.is_empty(), "{failures:?}");
        assert_eq!(plane.elections().len(), elections, "the leadership moved");
        plane.until_ready_without_restarts(&[leader], TIMEOUT).await;
    });
}

#[test]
fn a_defragmentation_does_not_hide_a_hung_disk() {
    on_own_disks(async |plane| {
        // This member has joined last, so it is a follower.
        let member = plane.instance(MEMBERS[2]).await;
        let defragment = Change::Defragment(Target::Replica(Component::Etcd, 2));
        let hung = plane.slow_disk(&member.name, SlowDisk::HUNG);
        tokio::join!(Box::pin(plane.apply(&defragment)), async {
            plane
                .until_verdict("the hung disk is named", TIMEOUT, |it| names_hung_disk(it, &member.name))
                .await;
            let starts = log(plane, &member).matches("this member is defragmenting").count();
            assert_eq!(starts, 1, "the supervisor lost track of the defragmentation");
            drop(hung);
        });
        plane.until_ready_without_restarts(&[member], TIMEOUT).await;
    });
}

#[test]
fn nothing_is_moved_closed_or_killed_when_all_disks_are_slow() {
    on_own_disks(async |plane| {
        let writer = Writer::start(client(&plane.kubeconfig()).await, "default", WRITE_PAUSE);
        let before = plane.instances().await.unwrap();
        let (elections, closed) = (plane.elections().len(), closures(plane, &before));
        let slow = MEMBERS.map(|member| plane.slow_disk(member, SlowDisk::THROTTLED));
        observe(plane, OBSERVATION, |Status { verdict, .. }| {
            assert_ne!(verdict.health, Health::Unavailable, "{verdict:?}");
        })
        .await;
        plane.until_verdict("a disk is named", TIMEOUT, |it| begins_with(it, Reason::EtcdDiskSlow, "")).await;
        // The leader may notice its disk before the others do.
        assert!(plane.elections().len() <= elections + 1, "{:?}", plane.elections());
        assert_eq!(closures(plane, &before), closed, "a proxy closed working connections");
        for instance in &before {
            let now = plane.instance(&instance.name).await;
            assert_eq!(now.pid, instance.pid, "{now:?}");
        }

        let killed = plane.instance("kube-scheduler-0").await;
        kill_if_running(killed.pid);
        let is_replacement =
            |it: &Instance| it.name == killed.name && it.pid.is_some() && it.pid != killed.pid;
        plane.until("the scheduler runs again", TIMEOUT, |all| all.iter().any(is_replacement)).await;
        drop(slow);
        writer.stop_and_check().await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_api_server_is_not_killed_when_it_has_too_little_cpu() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let server = plane.instance("kube-apiserver-0").await;
    let limit = CpuLimit::on_process(server.pid.unwrap(), STARVED_MILLICORES);
    let is_named = |it: &Verdict| begins_with(it, Reason::APIServerOverloaded, "");
    plane.until_verdict("the overload is named", TIMEOUT, is_named).await;
    observe(&plane, OBSERVATION, |status| {
        let now = status.row(&server.name).unwrap();
        assert_eq!(now.pid, server.pid, "{now:?}");
    })
    .await;
    drop(limit);
    plane.until_ready_without_restarts(&[server], TIMEOUT).await;
}

/// Runs `test` on a control plane in which each etcd member has its own disk.
fn on_own_disks(test: impl AsyncFnOnce(&LocalPlane) + Send) {
    in_own_namespaces(async move || {
        let plane = LocalPlane::ready(&["--etcd=3", "--api-servers=2"]).await;
        for member in MEMBERS {
            plane.use_small_volume(member).await;
        }
        plane.until_verdict("the members have rejoined", TIMEOUT, |it| it.health == Health::Ready).await;
        with_slow_polling(Box::pin(test(&plane))).await;
    });
}

/// Calls `check` with the status until `duration` has passed.
async fn observe(plane: &LocalPlane, duration: Duration, check: impl Fn(&Status)) {
    let began = Instant::now();
    eventually("the observation ends", duration + TIMEOUT, async || {
        check(&plane.status().await);
        (began.elapsed() >= duration).then_some(()).ok_or("not yet")
    })
    .await;
}

/// Waits until the status has exactly one etcd leader, which is not `former`.
async fn leader_other_than(plane: &LocalPlane, former: &str, timeout: Duration) -> String {
    eventually(&format!("one member leads, and not {former:?}"), timeout, async || {
        match plane.status().await.etcd_leader() {
            Ok(leader) if leader.name != former => Ok(leader.name.clone()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

async fn lease_holders(api: &kube::Client) -> Vec<String> {
    let mut holders = Vec::new();
    for lease in ["kube-controller-manager", "kube-scheduler"] {
        let holder = async || lease_holder(api, lease).await.ok().flatten().ok_or("no holder");
        holders.push(eventually(lease, TIMEOUT, holder).await);
    }
    holders
}

fn begins_with(verdict: &Verdict, reason: Reason, text: &str) -> bool {
    verdict.problems.first().is_some_and(|it| it.reason == reason && it.message.contains(text))
}

fn names_hung_disk(verdict: &Verdict, member: &str) -> bool {
    verdict.find(Reason::EtcdDiskSlow, member).is_some_and(|problem| problem.message.contains("hung"))
}

fn log(plane: &LocalPlane, instance: &Instance) -> String {
    std::fs::read_to_string(plane.state_directory().join("instances").join(&instance.name).join("log"))
        .unwrap()
}

/// Returns the log lines in which a proxy has closed the connections to a backend.
fn closures(plane: &LocalPlane, instances: &[Instance]) -> Vec<String> {
    let logs: String = instances.iter().map(|it| log(plane, it)).chain([plane.output()]).collect();
    logs.lines().filter(|line| line.contains("closing the connections to")).map(str::to_owned).collect()
}
