//! Kills every child and supervisor, first one by one and then together. No acknowledged write is
//! lost.

use std::time::Duration;

use test_harness::{LocalPlane, Writer, client, create_namespace, kill_if_running};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_process_comes_back_and_no_acknowledged_write_is_lost() {
    let plane = LocalPlane::ready(&[]).await;
    let client = client(&plane.kubeconfig()).await;
    create_namespace(&client, "writes").await;
    let writer = Writer::start(client, "writes", Duration::from_millis(50));

    for before in plane.instances().await.unwrap() {
        if before.pid.is_some() {
            kill_if_running(before.pid);
            plane
                .until(&format!("the child of {} is back", before.name), RECOVERY_TIMEOUT, |instances| {
                    instances.iter().any(|now| {
                        now.name == before.name && now.ready && now.pid.is_some() && now.pid != before.pid
                    })
                })
                .await;
        }
        let before = plane.instance(&before.name).await;
        kill_if_running(before.supervisor_pid.expect("the supervisor is running"));
        plane
            .until(&format!("the supervisor of {} is back", before.name), RECOVERY_TIMEOUT, |instances| {
                instances.iter().any(|now| {
                    now.name == before.name
                        && now.ready
                        && now.supervisor_pid.is_some()
                        && now.supervisor_pid != before.supervisor_pid
                })
            })
            .await;
    }

    for supervisors_too in [false, true] {
        let before = plane.instances().await.unwrap();
        for instance in &before {
            kill_if_running(instance.pid);
            if supervisors_too {
                kill_if_running(instance.supervisor_pid.expect("the supervisor is running"));
            }
        }
        plane
            .until("the whole set is back", RECOVERY_TIMEOUT, |instances| {
                instances
                    .iter()
                    .zip(&before)
                    .all(|(now, before)| now.ready && (before.pid.is_none() || now.pid != before.pid))
            })
            .await;
    }

    let report = writer.stop_and_check().await;
    println!(
        "crash recovery: {} writes acknowledged, longest gap {:?}, failed: {:?}",
        report.acknowledged.len(),
        report.longest_gap,
        report.failed
    );
}
