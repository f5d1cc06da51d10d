//! Test steps for a minor upgrade in two parts, with `emulatedVersion`.

use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use management_cluster::ComponentVersions;

use super::{CONTROLLERS, TIMEOUT, Upgrade, kubernetes_version, series};
use crate::eventually;
use crate::load::{assert_controllers_resumed, assert_no_failures};

impl Upgrade<'_> {
    /// Runs the new binaries with the old version, rolls back, does so again, and finishes.
    pub async fn emulate_roll_back_and_finish(&self) {
        let Self { older, newer, plane, .. } = *self;
        let emulated = format!("--set=emulatedVersion={}", older.kubernetes);
        let emulate = [&*kubernetes_version(newer), &*emulated];

        let mut reports = Vec::new();
        for (step, values, binary, effective) in [
            ("emulated", Some(&emulate[..]), newer, older),
            ("rolled-back", None, older, older),
            ("emulated-again", Some(&emulate[..]), newer, older),
            ("finished", Some(&["--set=emulatedVersion="][..]), newer, newer),
        ] {
            let load = self.load().await;
            let secret = ["create", "secret", "generic", step, "--from-literal=key=value"];
            plane.hosted.kubectl(1, &secret).await.unwrap();

            match values {
                Some(values) => plane.release.change(values).await,
                None => plane.release.roll_back().await,
            };

            self.until_running(binary, effective).await;
            self.until_nodes_follow(effective).await;
            plane.hosted.kubectl(1, &["get", "secret", step]).await.unwrap();
            reports.push(load.finish(step).await);
        }

        // The previous revision has `emulatedVersion`.
        plane.release.roll_back().await;
        self.until_rejected(Component::KubeApiserver, &["cannot emulate", "remove emulatedVersion"]).await;
        self.check_old_servers_ready().await;

        reports.iter().for_each(assert_no_failures);
        reports.iter().for_each(assert_controllers_resumed);
    }

    /// Waits until only these versions run, and the API servers' supervisors have updated the record.
    pub async fn until_running(&self, binary: &ComponentVersions, effective: &ComponentVersions) {
        let expected = (binary.kubernetes != effective.kubernetes).then(|| series(&effective.kubernetes));
        for component in [Component::KubeApiserver].into_iter().chain(CONTROLLERS) {
            eventually(&format!("{component} is replaced"), TIMEOUT, async || {
                let pods = self.plane.pods_of(component).await;
                let is_replaced = pods.iter().all(|pod| {
                    let pid = (pod.ready && !pod.terminating).then(|| self.plane.upstream(pod)).flatten();
                    let line = pid.and_then(|it| std::fs::read_to_string(format!("/proc/{it}/cmdline")).ok());
                    let has_flag = |line: String| {
                        line.split('\0').find_map(|it| it.strip_prefix("--emulated-version=")) == expected
                    };
                    pod.image.ends_with(&binary.kubernetes) && line.is_some_and(has_flag)
                });
                if is_replaced { Ok(()) } else { Err(pods) }
            })
            .await;
        }
        self.plane.until_healthy(TIMEOUT).await;

        let pods = self.tenant.objects::<Pod>();
        for pod in self.plane.pods_of(Component::KubeApiserver).await {
            eventually("the version has settled", TIMEOUT, async || {
                let log = pods.logs(&pod.name, &LogParams::default()).await.map_err(|it| it.to_string())?;
                if log.contains("all API servers run this version") { Ok(()) } else { Err(pod.name.clone()) }
            })
            .await;
        }

        self.recorded(effective).await;
    }

    /// Waits until kube-proxy's `DaemonSet` and kubeadm's configuration have this version.
    pub async fn until_nodes_follow(&self, ComponentVersions { kubernetes, .. }: &ComponentVersions) {
        for (object, field) in [
            ("daemonset/kube-proxy", "--output=jsonpath={.spec.template.spec.containers[0].image}"),
            ("configmap/kubeadm-config", "--output=jsonpath={.data.ClusterConfiguration}"),
        ] {
            eventually(&format!("{object} has version {kubernetes}"), TIMEOUT, async || {
                let text =
                    self.plane.hosted.kubectl(1, &["--namespace=kube-system", "get", object, field]).await?;
                if text.contains(&format!("v{kubernetes}")) { Ok(()) } else { Err(text) }
            })
            .await;
        }
    }
}
