//! A change of `etcd.storage` and its rollback replace the StatefulSet, and keep its Pods.

use super::{HELM, HELM_3, Management, chart};

const STORAGE: &str =
    "{..volumeClaimTemplates[0].spec.storageClassName}/{..volumeClaimTemplates[0]..storage}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_claim_template_follows_upgrades_and_rollbacks() {
    let management = Management::ready().await;
    let kubectl = |line: &str| management.kubectl(&format!("--namespace=tenants {line}"));

    for (helm, release) in [(HELM, "demo"), (HELM_3, "other")] {
        let apply = |values: &str| {
            management.helm(
                helm,
                &format!("upgrade --install {release} --set={values}"),
                Some(&chart()),
                &[],
            );
        };
        let template = || kubectl(&format!("get statefulset/{release}-etcd --output=jsonpath={STORAGE}"));
        let uid = |object: &str| kubectl(&format!("get {object} --output=jsonpath={{.metadata.uid}}"));
        let [set, first, pending] =
            ["statefulset/R-etcd", "pod/R-etcd-0", "pvc/data-R-etcd-1"].map(|it| it.replace('R', release));

        // The record shows that there is data. Only the first claim has a volume.
        apply("etcd.storage.size=2Gi");
        kubectl(&format!("wait --for=create pod/{release}-etcd-2"));
        kubectl(&format!("create configmap {release}-version-record"));
        kubectl(&format!(
            r#"patch pvc/data-{release}-etcd-0 --patch={{"spec":{{"volumeName":"{release}"}}}}"#
        ));
        kubectl(&format!("annotate {set} example.com/note=kept"));
        let (pod, original) = (uid(&first), uid(&set));

        apply("etcd.storage.size=2048Mi");
        assert_eq!(uid(&set), original, "{helm}: the size is the same");

        apply("etcd.storage.size=4Gi,etcd.storage.className=fast,etcd.quota=2Gi");
        assert_eq!(template(), "fast/4Gi", "{helm}");
        kubectl(&format!("wait {pending} --for=create --for=jsonpath={{.spec.storageClassName}}=fast"));

        management.helm(helm, &format!("rollback {release} 1"), None, &[]);
        assert_eq!((template(), uid(&first)), ("/2Gi".to_owned(), pod), "{helm}");
        assert_eq!(
            kubectl(&format!(r"get {set} --output=jsonpath={{.metadata.annotations.example\.com/note}}")),
            "kept"
        );

        // This is the state after the Job was killed.
        kubectl(&format!("delete {set} --cascade=orphan"));
        apply("etcd.storage.size=3Gi");
        assert_eq!(template(), "/3Gi", "{helm}");
        assert_eq!(
            kubectl("get roles,jobs --selector=app.kubernetes.io/component=etcd-storage --output=name"),
            ""
        );
    }
}
