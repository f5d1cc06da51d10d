//! The chart rejects a harmful change before it applies any object (ADR 70). No process runs here, so
//! the test writes the records and the Pods' status.

use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use test_harness::chart::ChartCopies;
use test_harness::component;

use super::{HELM, HELM_3, Management, TENANT, chart};

const EXTERNAL: &str = "etcd.external.endpoints={https://etcd.example:2379},etcd.external.secretName=client";
const CLOUD: &str = "cloudControllerManager.enabled=true,cloudControllerManager.command=/ccm,\
                     cloudControllerManager.image.repository=ccm,cloudControllerManager.image.tag=v1";

impl Management {
    /// Runs Helm as the tenant. Returns its stderr, which is empty if Helm has no objection.
    fn objection(&self, helm: &str, line: &str, chart: &Path) -> String {
        let mut command = Command::new(std::env::var_os(helm).expect("the path of Helm is set"));
        command.args(line.split(' ')).arg(chart).args(["--namespace=tenants", "--kube-as-user", TENANT]);
        let output = command.env("KUBECONFIG", self.plane.kubeconfig()).output().expect("it starts");
        if output.status.success() { String::new() } else { String::from_utf8_lossy(&output.stderr).into() }
    }

    /// Tries each change on top of `values`. An empty text means that the change is accepted.
    fn assert_upgrades(&self, release: &str, values: &str, cases: &[(&str, &str)]) {
        for (change, expected) in cases {
            let line = format!("upgrade {release} --dry-run=server --set={values} --set={change}");
            let objection = self.objection(HELM, &line, &chart());
            let is_expected = objection.contains(expected) && objection.is_empty() == expected.is_empty();
            assert!(is_expected, "{change}: expected {expected:?}, got {objection:?}");
        }
    }

    fn record(&self, name: &str, key: &str, content: &str) {
        self.kubectl(&format!("create configmap {name} --namespace=tenants --from-literal={key}={content}"));
    }

    fn mark_ready(&self, selector: &str) {
        let patch = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let pods = self.kubectl(&format!("get pods --namespace=tenants --selector={selector} --output=name"));
        let pods = pods.trim().replace('\n', " ");
        self.kubectl(&format!("patch {pods} --namespace=tenants --subresource=status --patch={patch}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn harmful_changes_are_rejected_with_the_way_back() {
    let management = Management::ready().await;
    the_record_decides(&management).await;
    ready_pods_decide_without_a_record(&management).await;
    names_and_the_kind_of_etcd_are_fixed(&management);
    a_pause_changes_nothing_that_needs_running_members(&management);
}

async fn the_record_decides(management: &Management) {
    let values = format!(
        "kubernetesVersion=1.36.3,etcd.version=3.6.16,clusterName=shop,apiServer.service.type=LoadBalancer,\
         apiServer.externalAddresses={{api.example}},apiServer.encryption.kms.mode=Encrypt,\
         apiServer.encryption.resources={{configmaps}},{CLOUD}"
    );
    management.helm(HELM, &format!("install demo --set={values}"), Some(&chart()), &[]);
    let settings = json!({
        "apiServer": {
            "serviceSubnets": ["10.96.0.0/16"], "etcdPrefix": "/registry",
            "tokenIssuer": "https://kubernetes.default.svc",
            "kms": {"name": "kms", "resources": ["configmaps"], "encrypts": true},
        },
        "nodes": {
            "dnsDomain": "cluster.local", "podSubnets": ["10.244.0.0/23"],
            "addresses": ["203.0.113.9:6443", "api.example:6443"],
        },
        "cloudClusterName": "shop",
    });
    management.record("demo-settings-record", "settings.json", &settings.to_string());
    management.record("demo-version-record", "kubernetes", "1.36.3");
    management.record("demo-etcd-record", "record.json", "{}");
    management.pods("demo", 16).await;
    // The load balancer has no address now, as after a reinstall.
    management.mark_ready("app.kubernetes.io/instance=demo,app.kubernetes.io/component=cluster-bootstrap");
    #[rustfmt::skip]
    management.assert_upgrades("demo", &values, &[
        ("logging.level=debug", ""),
        ("network.serviceSubnets={10.96.0.0/12}", r#"Set network.serviceSubnets to ["10.96.0.0/16"]"#),
        ("network.serviceSubnets={10.96.0.0/16,fd00::/112},network.podSubnets={10.244.0.0/20}", ""),
        ("network.podSubnets={10.244.0.0/24}", r#"Pod CIDRs in ["10.244.0.0/23"]"#),
        ("network.dnsDomain=shop.local", "Set network.dnsDomain to cluster.local"),
        ("apiServer.externalAddresses={new.example}", "Nodes reach the API at api.example:6443"),
        ("apiServer.externalAddresses={new.example},apiServer.certSANs={api.example}", ""),
        ("apiServer.service.port=443", "Nodes reach the API at api.example:6443"),
        ("apiServer.service.type=ClusterIP", "Nodes reach the API at 203.0.113.9:6443"),
        ("apiServer.serviceAccountIssuers={other}", "cannot drop https://kubernetes.default.svc"),
        ("apiServer.extraArgs={--etcd-prefix=/other}", "apiServer.extraArgs to /registry"),
        ("apiServer.encryption.kms.mode=Disabled", "Set kms.name to kms"),
        ("apiServer.encryption.resources={pods}", r#"resources to ["configmaps"]"#),
        ("clusterName=", "Set clusterName to shop"),
        ("platformAssignedIDs=true", "Set platformAssignedIDs to false"),
        ("etcd.replicas=1", "not ready: demo-etcd-0"),
        ("kubernetesVersion=", "would upgrade this cluster from 1.36.3"),
        ("etcd.version=", "would upgrade this cluster from 3.6.16"),
        ("kubernetesVersion=1.37.2,etcd.version=3.7.3", ""),
    ]);
}

/// A release of an earlier version has no record.
async fn ready_pods_decide_without_a_record(management: &Management) {
    let values = "network.serviceSubnets={10.100.0.0/16},apiServer.externalAddresses={api.example}";
    management.helm(HELM, &format!("install old --set={values}"), Some(&chart()), &[]);
    let other_subnet = "network.serviceSubnets={10.96.0.0/16}";
    management.assert_upgrades("old", values, &[(other_subnet, "")]);
    management.pods("old", 14).await;
    management.mark_ready("app.kubernetes.io/instance=old");
    let early_rotation =
        "apiServer.encryption.resources={pods},certificateAuthority.rotation.encryptionKey=2";
    #[rustfmt::skip]
    management.assert_upgrades("old", values, &[
        ("etcd.replicas=1,certificateAuthority.rotation.encryptionKey=2", ""),
        (other_subnet, r#"Set network.serviceSubnets to ["10.100.0.0/16"]"#),
        ("apiServer.externalAddresses={new.example}", "Nodes reach the API at api.example:6443"),
        (early_rotation, "Change apiServer.encryption first"),
    ]);
}

fn a_pause_changes_nothing_that_needs_running_members(management: &Management) {
    management.helm(HELM, "install idle --set=keepStateOnUninstall=false", Some(&chart()), &[]);
    management.record("idle-etcd-record", "record.json", "{}");
    management.assert_upgrades("idle", "paused=true", &[("keepStateOnUninstall=true", "without paused")]);
    for values in ["keepStateOnUninstall=true", "paused=true"] {
        management.helm(HELM, &format!("upgrade idle --set={values}"), Some(&chart()), &[]);
        management.assert_upgrades("idle", "paused=true", &[("etcd.replicas=5", "Set etcd.replicas to 3")]);
    }
    #[rustfmt::skip]
    management.assert_upgrades("idle", "paused=false", &[
        ("etcd.replicas=1", "Set etcd.replicas to 3"),
        ("etcd.version=3.6.16", "cannot convert its data"),
        ("etcd.replicas=5", ""),
    ]);
}

fn names_and_the_kind_of_etcd_are_fixed(management: &Management) {
    let copies = ChartCopies::new().expect("a directory");
    let parent = copies.with_two_aliases(crate::chart::CHART).expect("a parent chart");
    for helm in [HELM, HELM_3] {
        let objection = management.objection(helm, "install both", &parent);
        assert!(objection.contains("Give each its own nameOverride"), "{objection}");
    }
    management.helm(HELM, "install both --set=one.nameOverride=a,two.nameOverride=b", Some(&parent), &[]);
    let objection =
        management.objection(HELM, "upgrade both --set=one.nameOverride=a,two.nameOverride=c", &parent);
    assert!(objection.contains("Set nameOverride to b."), "{objection}");
    management.helm(HELM, &format!("install external --set={EXTERNAL}"), Some(&chart()), &[]);
    management.assert_upgrades("external", "lowPower=true", &[("lowPower=true", "Set etcd.external again")]);

    // Argo CD runs no lookup, but applies the objects of this template before all others.
    for (change, object) in
        [("nameOverride=other", "old-name-is-fixed"), (EXTERNAL, "old-etcd-mode-is-fixed")]
    {
        let line = format!("template old --set={change} --show-only=templates/fixed-values.yaml");
        let rendered = management.helm(HELM, &line, Some(&chart()), &[]);
        assert_eq!(rendered.matches(r#"argocd.argoproj.io/sync-wave: "-1""#).count(), 2);
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(rendered.as_bytes()).expect("the file is written");
        let mut apply = Command::new(component("kubectl"));
        apply.args(["apply", "--server-side", "--force-conflicts", "--filename"]).arg(file.path());
        let output = apply.env("KUBECONFIG", management.plane.kubeconfig()).output().expect("it starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.contains(object) && errors.contains("immutable"), "{change}: {errors}");
    }
}
