//! How each change is made, the same way to both control planes: what an operator types, or what befalls a process.
//! Refuses to come back before all is whole again.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base_names::{Component, ports};
use hosted_tests::{PodView, create_secrets, current_key, rotation_value, until_rotated};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use pki_certificates::{Profile, RotationTarget};
use test_harness::eventually;
use time::OffsetDateTime;
use tokio::time::sleep;

use super::change::{Change, Victim};
use super::side::{Kind, Side};
use super::{API_SERVERS, WHOLE_LIMIT};
use crate::floor;

/// Twice as long as our supervisor bears a silent member.
const FROZEN: Duration = Duration::from_secs(20);
/// How long nothing happens where nothing does.
const NOTHING: Duration = Duration::from_secs(20);
/// Each API server restarts three times, drains for up to 40 s, and waits for the other one.
const ROTATION_LIMIT: Duration = Duration::from_secs(600);
/// Certificates live so long in the one measurement that is about them, by profile: client-go looks every five minutes
/// whether there is a newer one (client-go/transport/cert_rotation.go), so none that it uses may live shorter.
const LIFETIME: &str = "12m";
/// They are renewed before the half of it.
const RENEWAL_LIMIT: Duration = Duration::from_secs(480);
/// Upstream's.
const CONTROLLERS: [Component; 2] = [Component::KubeControllerManager, Component::KubeScheduler];
/// Of etcd, before and after all changes.
const MEMBERS: usize = 3;

impl Change {
    /// The values of our chart, as `KEY=VALUE`, that it needs from the beginning.
    pub(crate) fn values(self) -> Vec<String> {
        let short_lived =
            |profile: Profile| format!("certificateAuthority.lifetimes.{}={LIFETIME}", profile.name());
        match self {
            Self::ApiServersRolledWithRetryAfter => vec!["apiServer.shutdown.sendRetryAfter=true".to_owned()],
            Self::CertificatesRenewed => Profile::ALL.map(short_lived).into(),
            _ => Vec::new(),
        }
    }

    /// What has to be so before the load begins.
    pub(crate) async fn prepare(self, side: &Side<'_>) -> Result<()> {
        side.until_healthy(WHOLE_LIMIT).await;
        if self == Self::EncryptionKeyReplaced {
            create_secrets(side.plane.hosted).await;
        }
        if self == Self::EtcdScaled {
            // The worst way down: the member that goes last has the clients.
            side.plane.make_etcd_leader(1).await;
        }
        if self.is_of_one_api_server() {
            side.scale_api_servers(1).await?;
            side.until_healthy(WHOLE_LIMIT).await;
        }
        Ok(())
    }

    /// What is to be as before for the next one.
    pub(crate) async fn undo(self, side: &Side<'_>) -> Result<()> {
        if self.is_of_one_api_server() {
            side.scale_api_servers(API_SERVERS).await?;
        }
        Ok(())
    }

    /// Makes it, and returns when all is whole again.
    pub(crate) async fn make(self, side: &Side<'_>, victim: &Victim) -> Result<()> {
        match (self, victim) {
            (
                Self::ApiServersRolled
                | Self::ApiServersRolledWithRetryAfter
                | Self::ManyWatchesMoved
                | Self::OnlyApiServerRolled,
                _,
            ) => {
                side.plane.roll(Component::KubeApiserver, WHOLE_LIMIT).await;
            }
            (Self::ControllersRolled, _) => controllers_rolled(side).await,
            (Self::MinorUpgrade, _) => upgraded(side).await?,
            (Self::CertificatesRenewed, _) if side.kind == Kind::Floor => all_rolled(side).await,
            (Self::CertificatesRenewed, _) => renewed(side).await,
            (Self::EtcdRolled, _) => side.plane.roll(Component::Etcd, WHOLE_LIMIT).await,
            (Self::EtcdScaled, _) => scaled(side).await,
            (Self::ServiceAccountKeyReplaced, _) => replaced(side, RotationTarget::ServiceAccount).await?,
            (Self::EncryptionKeyReplaced, _) => replaced(side, RotationTarget::Encryption).await?,
            (Self::CertificateAuthoritiesReplaced, _) => {
                replaced(side, RotationTarget::CertificateAuthorities).await?;
            }
            (_, Victim::Nobody) => sleep(NOTHING).await,
            (_, Victim::Node(node)) => drop(side.plane.drain(*node).await),
            (Self::ControllerContainerKilled, Victim::Pod(pod)) => side.plane.kill_container(pod).await,
            (Self::EtcdLeaderStopped, Victim::Pod(pod)) => stopped(side, pod).await?,
            (Self::EtcdLeaderFrozen, Victim::Pod(pod)) => side.plane.freeze_upstream(pod, FROZEN).await,
            (_, Victim::Pod(pod)) => killed(side, pod).await,
        }
        side.until_healthy(WHOLE_LIMIT).await;
        Ok(())
    }
}

async fn controllers_rolled(side: &Side<'_>) {
    for controller in CONTROLLERS {
        side.plane.roll(controller, WHOLE_LIMIT).await;
    }
}

async fn all_rolled(side: &Side<'_>) {
    for component in [Component::Etcd, Component::KubeApiserver] {
        side.plane.roll(component, WHOLE_LIMIT).await;
        side.until_healthy(WHOLE_LIMIT).await;
    }
    controllers_rolled(side).await;
}

/// Until every Pod has the new version, and none of the old one is left.
async fn upgraded(side: &Side<'_>) -> Result<()> {
    let version = &side.newest.kubernetes;
    let all_run = async |component: Component| {
        eventually(&format!("every {component} runs {version}"), WHOLE_LIMIT, async || {
            let pods = side.plane.pods_of(component).await;
            let runs = |pod: &PodView| pod.image.ends_with(version) && pod.ready && !pod.terminating;
            if !pods.is_empty() && pods.iter().all(runs) { Ok(()) } else { Err(pods) }
        })
        .await;
    };
    if side.kind == Kind::Ours {
        side.set("kubernetesVersion", version).await;
        all_run(Component::KubeApiserver).await;
    } else {
        side.set_image(Component::KubeApiserver, version).await?;
        // Controllers may not be newer than any API server (the version skew policy), and here nobody sees to it.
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

/// Until no Pod holds a certificate that it held at the beginning.
async fn renewed(side: &Side<'_>) {
    let held = async || -> Result<BTreeMap<(String, String), OffsetDateTime>, String> {
        let mut held = BTreeMap::new();
        for pod in side.plane.release.pods().await {
            let document = side.plane.document(&pod).await?;
            // The CAs are told, too, and stay.
            let leaves =
                document.certificates.into_iter().filter(|leaf| leaf.profile.parse::<Profile>().is_ok());
            held.extend(leaves.map(|it| ((pod.name.clone(), it.profile), it.not_after)));
        }
        Ok(held)
    };
    let before = eventually("every Pod tells its certificates", WHOLE_LIMIT, held).await;
    eventually("every certificate is another", RENEWAL_LIMIT, async || {
        let now = held().await?;
        let old = |(which, ends): &(&(String, String), &OffsetDateTime)| now.get(*which) == Some(*ends);
        let old: Vec<String> =
            before.iter().filter(old).map(|((pod, leaf), _)| format!("{pod} {leaf}")).collect();
        if old.is_empty() { Ok(()) } else { Err(old.join(", ")) }
    })
    .await;
}

async fn scaled(side: &Side<'_>) {
    let others = side.plane.pods - MEMBERS;
    for members in [5, 3, 1, MEMBERS] {
        side.set("etcd.replicas", &members.to_string()).await;
        side.plane.release.until_ready(others + members, WHOLE_LIMIT).await;
    }
}

/// Until the old one is gone. No token that is worth anything is in use, and clients get their kubeconfig within a second:
/// neither needs the time that outsiders are given.
async fn replaced(side: &Side<'_>, what: RotationTarget) -> Result<()> {
    let key = current_key(&side.plane, side.tenant, what).await;
    let key = key.context("the certificate-authority tells of its keys")? + 1;
    for overlap in ["serviceAccountKeyOverlap", "certificateAuthorityOverlap"] {
        side.also_set(&format!("certificateAuthority.rotation.{overlap}"), "10s");
    }
    side.set(rotation_value(what), &key.to_string()).await;
    until_rotated(&side.plane, side.tenant, what, key, ROTATION_LIMIT).await;
    Ok(())
}

async fn stopped(side: &Side<'_>, pod: &PodView) -> Result<()> {
    side.tenant.objects::<Pod>().delete(&pod.name, &DeleteParams::default()).await?;
    side.plane.until_gone(pod, WHOLE_LIMIT).await;
    Ok(())
}

/// Until another process is there and says itself that it serves: the kubelet's word for it is seconds old.
async fn killed(side: &Side<'_>, pod: &PodView) {
    let victim = side.plane.kill_upstream(pod);
    eventually(&format!("another process runs in {}", pod.name), WHOLE_LIMIT, async || {
        match side.plane.upstream(pod) {
            Some(pid) if pid != victim => Ok(()),
            other => Err(other),
        }
    })
    .await;
    let port = match side.kind {
        Kind::Ours => ports::HEALTH,
        Kind::Floor if pod.component == Component::Etcd.name() => floor::ETCD_HEALTH_PORT,
        // It says it to nobody but the kubelet, which is waited for.
        Kind::Floor => return,
    };
    eventually(&format!("{} serves again", pod.name), WHOLE_LIMIT, async || {
        side.plane.get(pod, port, "/readyz").await
    })
    .await;
}
