//! Situations that look like a lost volume, a hang or a normal start to etcd's supervisor, and are none.

use std::collections::BTreeSet;
use std::time::Duration;

use base_status::{Problem, Reason};
use etcd_client::{Client, UserAddOptions};
use etcd_driver::record::ClusterRecord;
use net::tls::TlsFiles;
use test_harness::{Process, TestCa, eventually};

use super::ETCD_NAMES;
use super::machine::{Machine, TIMEOUT};

/// The common name of the supervisors' client certificate.
const USER: &str = "etcd";
const LOW_QUOTA: &str = "--set=etcd.quota=100Mi";
/// How long a test checks that nothing happens. A rejoin takes about a second.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

#[tokio::test]
async fn a_copy_with_an_empty_volume_leaves_the_original_member_alone() {
    let Some(machine) = Machine::new().await else { return };
    mount_certificates(&machine);
    let mut members = machine.etcd(3);
    until_all_ready(&members).await;
    let before = member_ids(&machine).await;
    eventually("the record says that all members have started", TIMEOUT, async || {
        let record = std::fs::read_to_string(machine.path("record")).unwrap();
        let members = serde_json::from_str::<ClusterRecord>(&record).unwrap().members;
        if members.values().filter(|member| member.started).count() == 3 { Ok(()) } else { Err(record) }
    })
    .await;

    let (_files, copy) = Machine::copy_of_member(&machine, 0, 3);
    let problem = until_reported(&copy, Reason::EtcdJoinBlocked).await;
    assert!(problem.message.contains("another process runs as the member db-0"), "{problem:?}");

    // The original does not answer while its Pod is replaced.
    members[0].kill();
    tokio::time::sleep(QUIET_PERIOD).await;
    members[0].start();
    until_all_ready(&members).await;
    assert_eq!(member_ids(&machine).await, before);

    // The original itself can still replace its member.
    lose_volume(&machine, &mut members[0]);
    until_all_ready(&members).await;
    assert_eq!(member_ids(&machine).await.intersection(&before).count(), 2);
    assert_eq!(copy.status().await.unwrap().pid, None);
}

#[tokio::test]
async fn a_denial_is_reported_and_the_members_keep_serving() {
    let Some(machine) = Machine::new().await else { return };
    mount_certificates(&machine);
    let mut members = machine.etcd(3);
    until_all_ready(&members).await;

    let mut root = client(&machine, "root").await;
    root.role_add("root").await.unwrap();
    add_root_user(&mut root, "root").await;
    root.auth_enable().await.unwrap();

    for member in &members {
        let problem = until_reported(member, Reason::EtcdAccessDenied).await;
        assert!(problem.remedy.contains("user add NAME"), "{problem:?}");
    }
    tokio::time::sleep(QUIET_PERIOD).await;
    for member in &members {
        let status = member.status().await.unwrap();
        assert!(status.ready && status.restarts == 0, "{status:?}");
    }

    // A member that must rejoin names the denial too, and the remedy ends both.
    lose_volume(&machine, &mut members[0]);
    until_reported(&members[0], Reason::EtcdAccessDenied).await;
    add_root_user(&mut root, USER).await;
    for member in &members {
        let is_accepted =
            |problems: &[Problem]| problems.iter().all(|it| it.reason != Reason::EtcdAccessDenied);
        member.until("the denial has ended", TIMEOUT, |it| it.ready && is_accepted(&it.problems)).await;
    }
}

#[tokio::test]
async fn a_member_that_rejects_the_supervisors_certificate_is_not_killed() {
    let Some(machine) = Machine::new().await else { return };
    mount_certificates(&machine);
    let mut members = machine.etcd(3);
    until_all_ready(&members).await;

    members[0].stop(TIMEOUT).await;
    let timeout = "--set=etcd.supervision.startupTimeout=10s";
    let strict = machine.etcd_member(0, 3, timeout, "--client-cert-allowed-hostname=other.example.com");
    let problem = until_reported(&strict, Reason::EtcdAccessDenied).await;
    assert!(problem.remedy.contains("--client-cert-allowed-hostname"), "{problem:?}");

    tokio::time::sleep(3 * QUIET_PERIOD).await;
    let status = strict.status().await.unwrap();
    assert!(!status.ready && status.restarts == 0, "{status:?}\n{}", strict.tail());
}

#[tokio::test]
async fn a_quota_below_the_database_is_rejected_only_for_data_that_is_taken_over() {
    let Some(machine) = Machine::new().await else { return };
    mount_certificates(&machine);
    let mut member = machine.etcd_member(0, 1, "", "");
    member.until_ready(TIMEOUT).await;
    exceed_low_quota(client_at(&machine, USER, 2379).await).await;
    member.stop(TIMEOUT).await;

    // Plain etcd leaves only its data directory.
    std::fs::rename(machine.path("data-0"), machine.path("old")).unwrap();
    std::fs::create_dir(machine.path("data-0")).unwrap();
    std::fs::rename(machine.path("old/member-data"), machine.path("data-0/member-data")).unwrap();

    let mut member = machine.etcd_member(0, 1, LOW_QUOTA, "");
    let problem = until_reported(&member, Reason::ChangeRejected).await;
    assert!(problem.message.starts_with("etcd.quota is 100Mi"), "{problem:?}");
    assert_eq!(member.status().await.unwrap().pid, None);
    member.stop(TIMEOUT).await;

    let mut member = machine.etcd_member(0, 1, "", "");
    member.until_ready(TIMEOUT).await;
    client_at(&machine, USER, 2379).await.put("after", "value", None).await.unwrap();
    member.stop(TIMEOUT).await;

    // A full member of our own must start, because only a running etcd can free space.
    let member = machine.etcd_member(0, 1, LOW_QUOTA, "");
    member.until("etcd runs", TIMEOUT, |it| it.pid.is_some()).await;
}

#[tokio::test]
async fn an_empty_member_with_a_quota_below_the_database_does_not_join() {
    let Some(machine) = Machine::new().await else { return };
    mount_certificates(&machine);
    let mut members = machine.etcd(3);
    until_all_ready(&members).await;
    exceed_low_quota(client(&machine, USER).await).await;
    let before = member_ids(&machine).await;

    members[0].stop(TIMEOUT).await;
    std::fs::rename(machine.path("data-0"), machine.path("lost")).unwrap();
    let mut member = machine.etcd_member(0, 3, LOW_QUOTA, "");
    until_reported(&member, Reason::ChangeRejected).await;
    assert_eq!(member_ids(&machine).await, before);
    member.stop(TIMEOUT).await;

    members[0].start();
    until_all_ready(&members).await;
    client_at(&machine, USER, 2379).await.put("after", "value", None).await.unwrap();
}

async fn exceed_low_quota(mut client: Client) {
    for number in 0..110 {
        client.put(format!("key/{number}"), vec![0; 1 << 20], None).await.unwrap();
    }
}

fn mount_certificates(machine: &Machine) {
    let ca = TestCa::new("etcd");
    machine.mount("server", &ca.issue(USER, ETCD_NAMES));
    machine.mount("peer", &TestCa::new("peers").issue("peer", ETCD_NAMES));
    for user in [USER, "root"] {
        machine.mount(user, &ca.issue(user, &[]));
    }
}

/// A client of db-1, which no test stops.
async fn client(machine: &Machine, user: &str) -> Client {
    client_at(machine, user, 2389).await
}

async fn client_at(machine: &Machine, user: &str, port: u16) -> Client {
    let [authority, certificate, key] =
        ["ca.crt", "tls.crt", "tls.key"].map(|file| machine.path("tls").join(user).join(file));
    let files = TlsFiles { authority, certificate, key };
    etcd_api::etcd_client(&[format!("https://etcd:{port}")], &files).await.unwrap()
}

async fn add_root_user(client: &mut Client, user: &str) {
    client.user_add(user, "", Some(UserAddOptions::new().with_no_pwd())).await.unwrap();
    client.user_grant_role(user, "root").await.unwrap();
}

async fn member_ids(machine: &Machine) -> BTreeSet<u64> {
    let list = client(machine, USER).await.member_list().await.unwrap();
    list.members().iter().map(etcd_client::Member::id).collect()
}

fn lose_volume(machine: &Machine, first_member: &mut Process) {
    first_member.kill();
    std::fs::rename(machine.path("data-0"), machine.path("lost")).unwrap();
    first_member.start();
}

async fn until_all_ready(members: &[Process]) {
    for member in members {
        member.until_ready(TIMEOUT).await;
    }
}

async fn until_reported(member: &Process, reason: Reason) -> Problem {
    let is_awaited = |problem: &Problem| problem.reason == reason;
    let status = member.until(&reason.to_string(), TIMEOUT, |it| it.problems.iter().any(is_awaited)).await;
    status.problems.into_iter().find(is_awaited).unwrap()
}
