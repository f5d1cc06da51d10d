//! A tenant fills the small preset's etcd with large objects, and deletes them again.

use std::time::Duration;

use base_names::Component::{Etcd, KubeApiserver};
use net::health::{Reason, StatusDocument};
use test_harness::eventually;
use test_harness::hosted::{Release, TestNodes, with_release_on};

const TIMEOUT: Duration = Duration::from_secs(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_small_preset_can_defragment_a_full_database() {
    fill_and_delete(&[], |status| {
        status.details.get("lastDefragmentation").is_some_and(|it| !it.contains("failed"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_defragmentation_that_exceeds_the_memory_limit_is_not_started() {
    let values = ["--set=etcd.resources.limits.memory=512Mi"];
    fill_and_delete(&values, |status| rejects_writes(status, "MiB of memory")).await;
}

fn rejects_writes(status: &StatusDocument, text: &str) -> bool {
    status
        .all_problems(time::OffsetDateTime::now_utc())
        .iter()
        .any(|it| it.reason == Reason::EtcdRejectsWrites && it.message.contains(text))
}

/// Fills etcd until its supervisor reports the `expected` reaction.
async fn fill_and_delete(values: &[&str], expected: fn(&StatusDocument) -> bool) {
    let small = Release::values_file("values-small.yaml");
    // The harness sets a higher quota, which takes precedence over a values file.
    let values =
        [&[small.as_str(), "--set=etcd.quota=256Mi,konnectivity.enabled=false"][..], values].concat();
    Box::pin(with_release_on(TestNodes::shared(1).await, &values, 6, async |plane, _| {
        let pods = [plane.pods_of(Etcd).await.remove(0), plane.pods_of(KubeApiserver).await.remove(0)];
        let processes = || pods.each_ref().map(|pod| plane.upstream(pod));
        let before = processes();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("large.json");
        let object = serde_json::json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"generateName": "large-"}, "data": {"a": "x".repeat(1_000_000)},
        });
        base_fs::write_private(&file, object.to_string().repeat(20).as_bytes()).unwrap();
        let kubectl = async |arguments: &[&str]| plane.hosted.kubectl(1, arguments).await;

        eventually("etcd is full, and the status names the cause", 2 * TIMEOUT, async || {
            let status = plane.document(&pods[0]).await?;
            assert_eq!(processes(), before, "{status:#?}");
            if expected(&status) && rejects_writes(&status, "largest resources: configmaps (2") {
                println!("{:#?}", status.details);
                return Ok(());
            }
            if !status.signals.rejects_writes {
                kubectl(&["create", "--validate=false", "-f", file.to_str().unwrap()]).await?;
            }
            Err(format!("{:?}", status.details))
        })
        .await;

        // A table has no contents, so this list is small.
        let table = kubectl(&["get", "configmaps", "--no-headers", "--chunk-size=20"]).await.unwrap();
        let names: Vec<&str> = table.split_whitespace().filter(|it| it.starts_with("large-")).collect();
        assert!(names.len() > 200, "{table}");
        for some in names.chunks(50) {
            kubectl(&[&["delete", "configmaps", "--wait=false"], some].concat()).await.unwrap();
        }
        eventually("writes work again", TIMEOUT, async || kubectl(&["create", "configmap", "after"]).await)
            .await;
        assert_eq!(processes(), before);
    }))
    .await;
}
