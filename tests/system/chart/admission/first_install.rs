//! A fixed value can be corrected until there is data, and the printed commands never delete data.

use std::process::Command;

use serde_json::{Value, json};
use test_harness::components;
use test_harness::remedy::offered_command;

use super::changes::EXTERNAL;
use super::{HELM, HELM_3, Management, chart};

const CLAIM: &str = "pvc/data-demo-etcd-0";

struct Attempts(Management);

impl Attempts {
    fn kubectl(&self, line: &str) -> String {
        self.0.kubectl(&format!("--namespace=tenants {line}"))
    }

    fn objection(&self, helm: &str, values: &str) -> String {
        self.0.objection(helm, &format!("upgrade --install demo --set={values}"), &chart())
    }

    fn apply(&self, values: &str) {
        assert_eq!(self.objection(HELM, values), "", "{values}");
        if !values.contains(EXTERNAL) {
            self.kubectl("wait --for=create pod/demo-etcd-2");
        }
    }

    fn command_for(&self, values: &str) -> String {
        let objection = self.objection(HELM_3, values);
        offered_command(&objection).expect(&objection).to_owned()
    }

    fn succeeds(&self, command: &str) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let path = format!("{}:{}", components().display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).env("PATH", path).env("KUBECONFIG", self.0.plane.kubeconfig());
        shell.current_dir(&directory).status().unwrap().success()
    }

    fn correct(&self, values: &str) -> String {
        let command = self.command_for(values);
        assert!(self.succeeds(&command), "{command}");
        self.apply(values);
        command
    }

    fn create(&self, object: &Value) {
        assert!(self.succeeds(&format!("echo '{object}' | kubectl create -f -")));
    }

    fn uninstall(&self) {
        self.0.helm(HELM, "uninstall demo --wait --cascade=foreground", None, &[]);
    }

    /// Binds the first claim as Kubernetes does.
    fn bind(&self) {
        let annotations = json!({"pv.kubernetes.io/bound-by-controller": "yes"});
        let patch = json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": "volume"}});
        self.kubectl(&format!("patch {CLAIM} --patch={patch}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fixed_values_can_be_corrected_until_there_is_data() {
    let attempts = Attempts(Management::ready().await);
    attempts.create(&json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "example.com/none",
        "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    }));
    attempts.apply(&format!("nameOverride=wrong,{EXTERNAL}"));
    attempts.correct(EXTERNAL);
    attempts.correct("etcd.storage.className=typo");

    // A reinstall is rejected only if the claims differ from the values.
    attempts.uninstall();
    attempts.correct("etcd.storage.size=20Gi");
    attempts.uninstall();
    attempts.apply("etcd.storage.size=20480Mi");

    // A volume that is older than the StatefulSet may have data. One that is newer has none.
    attempts.bind();
    assert!(!attempts.command_for("etcd.storage.size=10Gi").contains(CLAIM));
    attempts.kubectl(&format!("delete statefulset/demo-etcd {CLAIM}"));
    attempts.apply("etcd.storage.size=20Gi");
    attempts.bind();
    let used = attempts.correct("etcd.storage.size=10Gi");
    assert!(used.contains(CLAIM) && !attempts.succeeds(&used), "{used}");

    let changes = ["etcd.storage.className=fast", "nameOverride=other", EXTERNAL];
    let commands = changes.map(|values| attempts.command_for(values));
    for record in ["demo-etcd-record", "demo-version-record"] {
        attempts.kubectl("delete configmap demo-etcd-record --ignore-not-found");
        attempts.kubectl(&format!("create configmap {record}"));
        for (values, command) in changes.iter().zip(&commands) {
            assert!(!attempts.succeeds(command), "{command}");
            let objection = attempts.0.objection(
                HELM,
                &format!("upgrade demo --dry-run=server --set={values}"),
                &chart(),
            );
            let follows_the_values = values.starts_with("etcd.storage");
            assert!(
                objection.is_empty() == follows_the_values && !objection.contains("delete"),
                "{objection}"
            );
        }
    }
    assert_eq!(attempts.kubectl(&format!("get {CLAIM} -o=jsonpath={{.metadata.deletionTimestamp}}")), "");

    // Values can keep `restore.url` long after the restore.
    attempts.bind();
    let values = format!("{},restore.url=s3://a,restore.identitySecret=a", changes[0]);
    let objection =
        attempts.0.objection(HELM, &format!("upgrade demo --dry-run=server --set={values}"), &chart());
    assert!(offered_command(&objection).is_none(), "{objection}");
}
