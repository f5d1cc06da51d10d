//! Follows docs/capacity.md#change-etcds-volumes with upstream's CSI hostpath driver, and moves the only member.

use std::os::unix::fs::symlink;
use std::time::Duration;

use base_names::Component::Etcd;
use base_status::Reason;
use test_harness::hosted::csi::{Csi, EXPANDABLE, FIXED};
use test_harness::hosted::{
    HostedPlane, Release, Tenant, TestNodes, create_secrets, node_of, read_secrets, with_release_on,
};
use test_harness::shell::Shell;
use test_harness::{Plane as _, Writer, binary, eventually, manual_block, with_slow_polling};

use super::{TIMEOUT, full};
use crate::release::installations::{SMALL_PODS, new_tenant, with_small};

const ONE_NODE: &str = "--set=etcd.pod.spreadOverNodes=None";

/// Returns the class and the capacity of each claim.
pub(crate) async fn volumes(tenant: &Tenant) -> Vec<String> {
    let fields =
        r"--output=jsonpath={range .items[*]}{.spec.storageClassName}/{.status.capacity.storage}{'\n'}{end}";
    tenant.kubectl(&["get", "pvc", fields]).await.unwrap().lines().map(str::to_owned).collect()
}

async fn until_volumes(tenant: &Tenant, wanted: &[&str]) {
    eventually(&format!("the volumes are {wanted:?}"), TIMEOUT, async || {
        let found = volumes(tenant).await;
        if found == wanted { Ok(()) } else { Err(found) }
    })
    .await;
}

/// Returns the quota of each running etcd in MiB.
pub(crate) async fn quotas(plane: &HostedPlane<'_>) -> Vec<u64> {
    let mut quotas = Vec::new();
    for member in plane.pods_of(Etcd).await {
        let flags =
            std::fs::read_to_string(format!("/proc/{}/cmdline", plane.upstream(&member).unwrap())).unwrap();
        let bytes = flags.split('\0').find_map(|flag| flag.strip_prefix("--quota-backend-bytes=")).unwrap();
        quotas.push(bytes.parse::<u64>().unwrap() >> 20);
    }
    quotas
}

/// Runs `change`, and asserts that no write fails meanwhile. It must stop no API server, because the writer
/// uses HTTP/1.1 (`docs/design/api-servers.md#shutdown`).
async fn while_writing(plane: &HostedPlane<'_>, change: impl Future<Output = ()>) {
    let admin = plane.admin().await.unwrap();
    let writer = Writer::start(admin.client.clone(), "default", Duration::from_millis(200));
    Box::pin(change).await;
    assert_eq!(writer.stop_and_check().await.failed, [].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_volume_expands_even_if_it_is_full_and_the_quota_follows_it() {
    let nodes = TestNodes::own("expand", |options| options.nodes = 1).await;
    let csi = Csi::start(&nodes.cluster).await;
    csi.set_disk_size("1g").await;
    let tenant = new_tenant(&nodes.cluster).await;
    let storage = format!("--set=etcd.storage.className={EXPANDABLE},etcd.storage.size=1Gi");

    let values = [storage.as_str()];
    let test = with_small(&nodes.cluster, &tenant, &values, SMALL_PODS, async |plane| {
        create_secrets(plane.hosted).await;
        while_writing(plane, async {
            plane.release.change(&["--set=etcd.storage.size=2Gi,etcd.quota=1Gi"]).await;
            plane.release.wait().await.unwrap();
            assert_eq!(
                (volumes(&tenant).await, quotas(plane).await),
                (vec!["expandable/2Gi".into()], vec![624])
            );
            let verdict = plane.status().await.verdict;
            assert!(
                verdict.find(Reason::EtcdVolumesOutdated, "624Mi instead of 1024Mi").is_some(),
                "{verdict:?}"
            );

            csi.set_disk_size("2g").await;
            eventually("the member has noticed its volume", TIMEOUT, async || {
                plane
                    .status()
                    .await
                    .verdict
                    .find(Reason::EtcdVolumesOutdated, "")
                    .map_or(Ok(()), |_| Err("not yet"))
            })
            .await;
            plane.release.wait().await.unwrap();
            assert_eq!(quotas(plane).await, [1024]);

            plane.release.roll_back().await;
            plane.release.wait().await.unwrap();
            assert_eq!(
                (volumes(&tenant).await, quotas(plane).await),
                (vec!["expandable/2Gi".into()], vec![256])
            );
        })
        .await;

        csi.set_disk_size("1g").await;
        csi.fill_disk().await;
        tenant.kubectl(&["delete", "pod/demo-etcd-0"]).await.unwrap();
        eventually("the full volume stops etcd", TIMEOUT, async || {
            csi.fill_disk().await;
            let verdict = plane.status().await.verdict;
            verdict.find(Reason::EtcdUnavailable, "").map(drop).ok_or_else(|| format!("{verdict:?}"))
        })
        .await;
        plane.release.change(&["--set=etcd.storage.size=4Gi"]).await;
        until_volumes(&tenant, &["expandable/4Gi"]).await;
        csi.set_disk_size("4g").await;
        plane.release.wait().await.unwrap();
        read_secrets(plane.hosted).await;
    });
    with_slow_polling(Box::pin(test)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_volumes_are_replaced_only_with_consent_and_a_rollback_never_stalls() {
    let nodes = TestNodes::own("replace", |options| options.nodes = 1).await;
    let _csi = Csi::start(&nodes.cluster).await;
    let tenant = new_tenant(&nodes.cluster).await;
    let storage = format!("--set=etcd.storage.className={FIXED}");

    let values = [storage.as_str(), ONE_NODE];
    let test = with_small(&nodes.cluster, &tenant, &values, SMALL_PODS, async |plane| {
        let release = plane.release;
        create_secrets(plane.hosted).await;
        release.change(&["--set=etcd.storage.size=3Gi"]).await;
        let error = release.wait().await.unwrap_err();
        assert!(
            error.contains("add replace-volumes/fixed/3Gi to acceptedChanges, and set etcd.replicas to 3"),
            "{error}"
        );

        // The rollback finds the first member without its data, and scales down to it.
        let consent = "--set=acceptedChanges={replace-volumes/fixed/3Gi},etcd.replicas=3";
        release.change(&[consent]).await;
        tenant
            .kubectl(&[
                "wait",
                "pvc/data-demo-etcd-0",
                "--for=jsonpath={.metadata.deletionTimestamp}",
                "--timeout=4m",
            ])
            .await
            .unwrap();
        release.roll_back_to(1).await;
        release.wait().await.unwrap();
        // The kubelet deletes a stopped Pod's object a moment later, and `wait` does not wait for that.
        let pods = plane.pods_of(Etcd).await;
        assert_eq!(pods.iter().filter(|pod| !(pod.terminating && pod.finished)).count(), 1, "{pods:#?}");
        read_secrets(plane.hosted).await;

        while_writing(plane, async {
            let consent = "--set=acceptedChanges={replace-volumes/fixed/4Gi},etcd.replicas=3";
            release.change(&["--set=etcd.storage.size=4Gi", consent]).await;
            release.wait().await.unwrap();
            assert_eq!(volumes(&tenant).await, ["fixed/4Gi"; 3]);

            // A mistyped class costs one member until the rollback.
            release
                .change(&["--set=etcd.storage.className=typo,acceptedChanges={replace-volumes/typo/4Gi}"])
                .await;
            eventually("one claim is pending", TIMEOUT, async || {
                let found = volumes(&tenant).await;
                if found.contains(&"typo/".to_owned()) { Ok(()) } else { Err(found) }
            })
            .await;
            release.roll_back().await;
            release.wait().await.unwrap();
            assert_eq!(volumes(&tenant).await, ["fixed/4Gi"; 3]);
        })
        .await;
        read_secrets(plane.hosted).await;
    });
    with_slow_polling(Box::pin(test)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_etcd_gets_new_volumes_of_another_class() {
    let nodes = TestNodes::own("reclass", |options| options.nodes = 1).await;
    let _csi = Csi::start(&nodes.cluster).await;
    let tenant = new_tenant(&nodes.cluster).await;

    let test = with_small(
        &nodes.cluster,
        &tenant,
        &["--set=etcd.quota=100Mi", ONE_NODE],
        SMALL_PODS,
        async |plane| {
            create_secrets(plane.hosted).await;
            Box::pin(full::fill(plane)).await;
            let storage = "--set=etcd.storage.className=fixed,acceptedChanges={replace-volumes/fixed/2Gi}";
            plane.release.change(&[storage, "--set=etcd.replicas=3,etcd.quota=256Mi"]).await;
            plane.release.wait().await.unwrap();
            assert_eq!(volumes(&tenant).await, ["fixed/2Gi"; 3]);

            // The volumes stay if the change is undone.
            plane.release.change(&["--set=etcd.storage.className=,acceptedChanges=null"]).await;
            plane.release.wait().await.unwrap();
            assert_eq!(volumes(&tenant).await, ["fixed/2Gi"; 3]);
            full::write(plane).await.unwrap();
            read_secrets(plane.hosted).await;
        },
    );
    with_slow_polling(Box::pin(test)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_guide_moves_the_only_member() {
    let small = Release::values_file("values-small.yaml");
    let values = [small.as_str(), "--set=etcd.storage.size=2Gi"];
    let test = with_release_on(TestNodes::shared(3).await, &values, SMALL_PODS, async |plane, tenant| {
        let shell = Shell::new(tenant);
        let tool = std::path::absolute(binary("pilothouse")).unwrap();
        symlink(tool, shell.directory().join("pilothouse")).unwrap();
        let block = manual_block("move-member");
        create_secrets(plane.hosted).await;

        // A mistake deletes nothing.
        let output = Box::pin(shell.run(&["sh"], &format!("{block}[ $? -ne 0 ]"))).await;
        assert!(output.contains("demo-etcd-1"), "{output}");

        let target = node_of(&plane.pods_of(Etcd).await[0]) % 3 + 1;
        let selector = format!(r"--set=etcd.pod.nodeSelector.kubernetes\.io/hostname=node-{target}");
        plane.release.change(&[&selector, ONE_NODE, "--set=etcd.replicas=3"]).await;
        tenant.kubectl(&["wait", "pod/demo-etcd-2", "--for=create"]).await.unwrap();
        Box::pin(shell.run(&["sh"], &block)).await;
        plane.release.change(&["--set=etcd.replicas=1"]).await;
        plane.release.wait().await.unwrap();

        assert_eq!(plane.pods_of(Etcd).await.iter().map(node_of).collect::<Vec<_>>(), [target]);
        read_secrets(plane.hosted).await;
    });
    with_slow_polling(Box::pin(test)).await;
}
