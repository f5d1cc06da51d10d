//! Applies each change to a control plane and waits until the control plane is healthy again.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base_names::{Component, ports};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use pki_certificates::{Profile, RotationTarget};
use test_harness::eventually;
use test_harness::hosted::{PodView, create_secrets, rotation_value, until_rotated};
use time::OffsetDateTime;
use tokio::time::sleep;

use super::change::{Change, Target};
use super::side::{Kind, Side};
use super::{API_SERVERS, HEALTHY_TIMEOUT};
use crate::baseline;

/// Twice as long as a supervisor tolerates an unresponsive member.
const FROZEN: Duration = Duration::from_secs(20);
/// The duration of the control measurement.
const NO_CHANGE_DURATION: Duration = Duration::from_secs(20);
/// Each API server restarts three times, drains for up to 40 s, and waits for the other replica.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(600);
/// The certificate lifetime in the renewal measurement. It cannot be shorter, because client-go
/// reloads certificates only every five minutes (client-go/transport/cert_rotation.go).
const LIFETIME: &str = "12m";
/// Certificates are renewed before half of their lifetime.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(480);
const CONTROLLERS: [Component; 2] = [Component::KubeControllerManager, Component::KubeScheduler];
/// The number of etcd members before and after each change.
const MEMBERS: usize = 3;

impl Change {
    /// Returns the chart values (`KEY=VALUE`) that the change needs at install time.
    pub(crate) fn values(self) -> Vec<String> {
        let short_lived =
            |profile: Profile| format!("certificateAuthority.lifetimes.{}={LIFETIME}", profile.name());
        match self {
            Self::ApiServersRolledWithRetryAfter => vec!["apiServer.shutdown.sendRetryAfter=true".to_owned()],
            Self::CertificatesRenewed => Profile::ALL.map(short_lived).into(),
            _ => Vec::new(),
        }
    }

    /// Sets up the preconditions before the load starts.
    pub(crate) async fn prepare(self, side: &Side<'_>) -> Result<()> {
        side.until_healthy(HEALTHY_TIMEOUT).await;
        if self == Self::EncryptionKeyReplaced {
            create_secrets(side.plane.hosted).await;
        }
        if self == Self::EtcdScaled {
            // The worst case: the last member to leave is the leader and has the clients.
            side.plane.make_etcd_leader(1).await;
        }
        if self.uses_single_api_server() {
            side.scale_api_servers(1).await?;
            side.until_healthy(HEALTHY_TIMEOUT).await;
        }
        Ok(())
    }

    /// Restores the control plane for the next change.
    pub(crate) async fn undo(self, side: &Side<'_>) -> Result<()> {
        if self.uses_single_api_server() {
            side.scale_api_servers(API_SERVERS).await?;
        }
        Ok(())
    }

    /// Applies the change and waits until the control plane is healthy.
    pub(crate) async fn make(self, side: &Side<'_>, target: &Target) -> Result<()> {
        match (self, target) {
            (
                Self::ApiServersRolled
                | Self::ApiServersRolledWithRetryAfter
                | Self::ManyWatchesMoved
                | Self::OnlyApiServerRolled,
                _,
            ) => {
                side.plane.roll(Component::KubeApiserver, HEALTHY_TIMEOUT).await;
            }
            (Self::ControllersRolled, _) => controllers_rolled(side).await,
            (Self::MinorUpgrade, _) => upgraded(side).await?,
            (Self::CertificatesRenewed, _) if side.kind == Kind::Baseline => all_rolled(side).await,
            (Self::CertificatesRenewed, _) => renewed(side).await,
            (Self::EtcdRolled, _) => side.plane.roll(Component::Etcd, HEALTHY_TIMEOUT).await,
            (Self::EtcdScaled, _) => scaled(side).await,
            (Self::ServiceAccountKeyReplaced, _) => replaced(side, RotationTarget::ServiceAccount).await?,
            (Self::EncryptionKeyReplaced, _) => replaced(side, RotationTarget::Encryption).await?,
            (Self::CertificateAuthoritiesReplaced, _) => {
                replaced(side, RotationTarget::CertificateAuthorities).await?;
            }
            (_, Target::None) => sleep(NO_CHANGE_DURATION).await,
            (_, Target::Node(node)) => drop(side.plane.drain(*node).await),
            (Self::ControllerContainerKilled, Target::Pod(pod)) => side.plane.kill_container(pod).await,
            (Self::EtcdLeaderStopped, Target::Pod(pod)) => stopped(side, pod).await?,
            (Self::EtcdLeaderFrozen, Target::Pod(pod)) => side.plane.freeze_upstream(pod, FROZEN).await,
            (_, Target::Pod(pod)) => killed(side, pod).await,
        }
        side.until_healthy(HEALTHY_TIMEOUT).await;
        Ok(())
    }
}

async fn controllers_rolled(side: &Side<'_>) {
    for controller in CONTROLLERS {
        side.plane.roll(controller, HEALTHY_TIMEOUT).await;
    }
}

async fn all_rolled(side: &Side<'_>) {
    for component in [Component::Etcd, Component::KubeApiserver] {
        side.plane.roll(component, HEALTHY_TIMEOUT).await;
        side.until_healthy(HEALTHY_TIMEOUT).await;
    }
    controllers_rolled(side).await;
}

/// Upgrades, and waits until every Pod has the new version.
async fn upgraded(side: &Side<'_>) -> Result<()> {
    let version = &side.newest.kubernetes;
    let all_run = async |component: Component| {
        eventually(&format!("every {component} runs {version}"), HEALTHY_TIMEOUT, async || {
            let pods = side.plane.pods_of(component).await;
            let runs = |pod: &PodView| pod.image.ends_with(version) && pod.ready && !pod.terminating;
            if !pods.is_empty() && pods.iter().all(runs) { Ok(()) } else { Err(pods) }
        })
        .await;
    };
    if side.kind == Kind::Pilothouse {
        side.set("kubernetesVersion", version).await;
        all_run(Component::KubeApiserver).await;
    } else {
        side.set_image(Component::KubeApiserver, version).await?;
        // The version skew policy forbids controllers that are newer than any API server.
        all_run(Component::KubeApiserver).await;
        for controller in CONTROLLERS {
            side.set_image(controller, version).await?;
        }
    }
    for controller in CONTROLLERS {
        all_run(controller).await;
    }
    Ok(())
}

/// Waits until every Pod has renewed all of its certificates.
async fn renewed(side: &Side<'_>) {
    let held = async || -> Result<BTreeMap<(String, String), OffsetDateTime>, String> {
        let mut held = BTreeMap::new();
        for pod in side.plane.release.pods().await {
            let document = side.plane.document(&pod).await?;
            // The status also lists the CAs, which are not renewed.
            let certificates = document
                .certificates
                .into_iter()
                .filter(|certificate| certificate.profile.parse::<Profile>().is_ok());
            held.extend(certificates.map(|it| ((pod.name.clone(), it.profile), it.not_after)));
        }
        Ok(held)
    };
    let before = eventually("every Pod reports its certificates", HEALTHY_TIMEOUT, held).await;
    eventually("every certificate is renewed", RENEWAL_TIMEOUT, async || {
        let now = held().await?;
        let old = |(which, ends): &(&(String, String), &OffsetDateTime)| now.get(*which) == Some(*ends);
        let old: Vec<String> =
            before.iter().filter(old).map(|((pod, certificate), _)| format!("{pod} {certificate}")).collect();
        if old.is_empty() { Ok(()) } else { Err(old.join(", ")) }
    })
    .await;
}

async fn scaled(side: &Side<'_>) {
    let others = side.plane.pods - MEMBERS;
    for members in [5, 3, 1, MEMBERS] {
        side.set("etcd.replicas", &members.to_string()).await;
        side.plane.release.until_ready(others + members, HEALTHY_TIMEOUT).await;
    }
}

/// Rotates a key and waits until the old key is removed. The overlap can be short, because no
/// tokens are in use and the clients reload their kubeconfig within a second.
async fn replaced(side: &Side<'_>, what: RotationTarget) -> Result<()> {
    let key = test_harness::Plane::status(&side.plane).await.rotations().get(what.name()).map(|it| it.key);
    let key = key.context("the certificate authority reports no current key")? + 1;
    for overlap in ["serviceAccountKeyOverlap", "certificateAuthorityOverlap"] {
        side.also_set(&format!("certificateAuthority.rotation.{overlap}"), "10s");
    }
    side.set(rotation_value(what), &key.to_string()).await;
    until_rotated(&side.plane, side.tenant, what, key, ROTATION_TIMEOUT).await;
    Ok(())
}

async fn stopped(side: &Side<'_>, pod: &PodView) -> Result<()> {
    side.tenant.objects::<Pod>().delete(&pod.name, &DeleteParams::default()).await?;
    side.plane.until_gone(pod, HEALTHY_TIMEOUT).await;
    Ok(())
}

/// Kills the process and waits until its replacement is ready. Probes it directly, because the
/// kubelet's status lags by seconds.
async fn killed(side: &Side<'_>, pod: &PodView) {
    let target = side.plane.kill_upstream(pod);
    eventually(&format!("another process runs in {}", pod.name), HEALTHY_TIMEOUT, async || {
        match side.plane.upstream(pod) {
            Some(pid) if pid != target => Ok(()),
            other => Err(other),
        }
    })
    .await;
    let port = match side.kind {
        Kind::Pilothouse => ports::HEALTH,
        Kind::Baseline if pod.component == Component::Etcd.name() => baseline::ETCD_HEALTH_PORT,
        // The caller waits for the kubelet's readiness status instead.
        Kind::Baseline => return,
    };
    eventually(&format!("{} serves again", pod.name), HEALTHY_TIMEOUT, async || {
        side.plane.get(pod, port, "/readyz").await
    })
    .await;
}
