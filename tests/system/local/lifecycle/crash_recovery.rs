//! Kills every child and supervisor, first one by one and then together. No acknowledged write is
//! lost.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{LocalPlane, Writer, client, create_namespace};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

fn kill_process(pid: Option<u32>) {
    let pid = pid.expect("the process is running");
    // The process may have exited already.
    let _gone = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_process_comes_back_and_no_acknowledged_write_is_lost() {
    let plane = LocalPlane::ready(&[]).await;
    let client = client(&plane.kubeconfig()).await;
    create_namespace(&client, "writes").await;
    let writer = Writer::start(client, "writes", Duration::from_millis(50));

    for before in plane.instances().await.unwrap() {
        if before.pid.is_some() {
            kill_process(before.pid);
            plane
                .until(&format!("the child of {} is back", before.name), RECOVERY_TIMEOUT, |instances| {
                    instances.iter().any(|now| {
                        now.name == before.name && now.ready && now.pid.is_some() && now.pid != before.pid
                    })
                })
                .await;
        }
        let before = plane.instance(&before.name).await;
        kill_process(before.supervisor_pid);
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
            if instance.pid.is_some() {
                kill_process(instance.pid);
            }
            if supervisors_too {
                kill_process(instance.supervisor_pid);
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
