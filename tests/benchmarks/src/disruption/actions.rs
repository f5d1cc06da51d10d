//! Runs each scenario with the changes and faults of the harness, and waits until the control plane
//! is healthy again.
//!
//! Upgrades, scaling and rotations have their own waits. Those of the harness poll
//! `pilothouse status`, which would take CPU time from only one side of the comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Error, Result};
use base_names::{Component, ports};
use futures_util::future::join_all;
use pki_certificates::{Profile, RotationTarget};
use test_harness::hosted::node_failure::until_monitored;
use test_harness::hosted::{PodView, create_secrets, until_rotated};
use test_harness::{
    Change, CpuLimit, Fault, Plane as _, Role, SlowDisk, Target, eventually, rotation_argument,
};
use time::OffsetDateTime;
use tokio::time::sleep;

use super::scenario::{Scenario, Victim};
use super::side::{Kind, Side};
use super::{API_SERVERS, HEALTHY_TIMEOUT, slowness};
use crate::baseline;

/// Twice as long as a supervisor tolerates an unresponsive member.
pub(super) const FROZEN: Duration = Duration::from_secs(20);
/// The duration of the control measurement.
const NO_CHANGE_DURATION: Duration = Duration::from_secs(20);
/// The measurement of peak writes also includes the cool-down.
const PEAK_DURATION: Duration = Duration::from_secs(5);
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
/// The CPU limits of all Pods together, on either side. Idle, they use about 300 millicores.
const MILLICORES: [u32; 2] = [400, 150];

impl Scenario {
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
        if self == Self::NodeKilled {
            until_monitored(&side.plane).await;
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
    pub(crate) async fn make(self, side: &Side<'_>, victim: &Victim) -> Result<()> {
        match (self, victim) {
            (
                Self::ApiServersRolled
                | Self::ApiServersRolledWithRetryAfter
                | Self::ManyWatchesMoved
                | Self::OnlyApiServerRolled,
                _,
            ) => side.plane.apply(&Change::Restart(Component::KubeApiserver)).await,
            (Self::ControllersRolled, _) => controllers_rolled(side).await,
            (Self::MinorUpgrade, _) => upgraded(side).await?,
            (Self::CertificatesRenewed, _) if side.kind == Kind::Baseline => all_rolled(side).await,
            (Self::CertificatesRenewed, _) => renewed(side).await,
            (Self::EtcdRolled, _) => side.plane.apply(&Change::Restart(Component::Etcd)).await,
            (Self::EtcdScaled, _) => scaled(side).await,
            (Self::ServiceAccountKeyReplaced, _) => replaced(side, RotationTarget::ServiceAccount).await?,
            (Self::EncryptionKeyReplaced, _) => replaced(side, RotationTarget::Encryption).await?,
            (Self::CertificateAuthoritiesReplaced, _) => {
                replaced(side, RotationTarget::CertificateAuthorities).await?;
            }
            (Self::LeaderDiskSlow, Victim::Pod(pod)) => slow_disk(self, side, target(side, pod).await?).await,
            (Self::AllDisksSlow, _) => {
                join_all(
                    (0..MEMBERS).map(|index| slow_disk(self, side, Target::Replica(Component::Etcd, index))),
                )
                .await;
            }
            (Self::TooLittleCpu | Self::FarTooLittleCpu, _) => {
                let _limit = CpuLimit::on_pods(
                    side.cluster_name,
                    MILLICORES[usize::from(self == Self::FarTooLittleCpu)],
                );
                sleep(slowness::duration(self)).await;
            }
            (Self::PeakWrites, _) => {
                sleep(PEAK_DURATION).await;
                // The health check below would take CPU time from only one side.
                return Ok(());
            }
            (Self::NodeKilled, &Victim::Node(node)) => {
                side.plane.inject(&Fault::KillNode { node, lasts: FROZEN }).await;
            }
            (_, Victim::None) => sleep(NO_CHANGE_DURATION).await,
            (_, Victim::Node(node)) => drop(side.plane.drain(*node).await),
            (Self::ControllerContainerKilled, Victim::Pod(pod)) => side.plane.kill_container(pod).await,
            (Self::EtcdLeaderStopped, Victim::Pod(pod)) => stopped(side, pod).await?,
            (Self::EtcdLeaderFrozen | Self::ApiServerFrozen | Self::ControllerFrozen, Victim::Pod(pod)) => {
                frozen(side, pod).await?;
            }
            (_, Victim::Pod(pod)) => killed(side, pod).await?,
        }

        side.until_healthy(HEALTHY_TIMEOUT).await;
        Ok(())
    }
}

async fn slow_disk(change: Scenario, side: &Side<'_>, member: Target) {
    side.plane
        .inject(&Fault::SlowVolume { member, flush: SlowDisk::THROTTLED, lasts: slowness::duration(change) })
        .await;
}

async fn controllers_rolled(side: &Side<'_>) {
    for controller in CONTROLLERS {
        side.plane.apply(&Change::Restart(controller)).await;
    }
}

async fn all_rolled(side: &Side<'_>) {
    for component in [Component::Etcd, Component::KubeApiserver] {
        side.plane.apply(&Change::Restart(component)).await;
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
        side.set("kubernetesVersion", version.as_str()).await;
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
        side.set("etcd.replicas", members).await;
        side.plane.release.until_ready(others + members, HEALTHY_TIMEOUT).await;
    }
}

/// Rotates a key and waits until the old key is removed.
async fn replaced(side: &Side<'_>, what: RotationTarget) -> Result<()> {
    let current = side.plane.status().await.rotations().remove(what.name());
    let next = current.context("the certificate authority reports no current key")?.key + 1;
    side.plane.start_rotation(rotation_argument(what)).await.map_err(Error::msg)?;
    until_rotated(&side.plane, side.tenant, what, next, ROTATION_TIMEOUT).await;
    Ok(())
}

/// Selects a Pod by its position. [`Target::EtcdLeader`] needs supervisors.
async fn target(side: &Side<'_>, pod: &PodView) -> Result<Target> {
    let component = Component::ALL.into_iter().find(|component| component.name() == pod.component);
    let component = component.with_context(|| format!("{} runs no known component", pod.name))?;
    let position = side.plane.replicas(component).await.iter().position(|replica| replica.name == pod.name);
    Ok(Target::Replica(component, position.with_context(|| format!("{} is gone", pod.name))?))
}

/// In a plain Pod, the upstream process is the container's main process.
fn upstream_role(side: &Side<'_>) -> Role {
    match side.kind {
        Kind::Baseline => Role::Supervisor,
        Kind::Pilothouse | Kind::OtherBuild => Role::Child,
    }
}

async fn stopped(side: &Side<'_>, pod: &PodView) -> Result<()> {
    side.plane.inject(&Fault::Stop(target(side, pod).await?)).await;
    side.plane.until_gone(pod, HEALTHY_TIMEOUT).await;
    Ok(())
}

async fn frozen(side: &Side<'_>, pod: &PodView) -> Result<()> {
    let instance = target(side, pod).await?;
    side.plane.inject(&Fault::Freeze { instance, process: upstream_role(side), lasts: FROZEN }).await;
    Ok(())
}

/// Kills the process and waits until its replacement is ready. Probes it directly, because the
/// kubelet's status lags by seconds.
async fn killed(side: &Side<'_>, pod: &PodView) -> Result<()> {
    let before = side.plane.upstream(pod).with_context(|| format!("nothing runs in {}", pod.name))?;
    side.plane.inject(&Fault::Kill(vec![(target(side, pod).await?, upstream_role(side))])).await;
    eventually(&format!("another process runs in {}", pod.name), HEALTHY_TIMEOUT, async || {
        match side.plane.upstream(pod) {
            Some(pid) if pid != before => Ok(()),
            other => Err(other),
        }
    })
    .await;
    let port = match side.kind {
        Kind::Pilothouse | Kind::OtherBuild => ports::HEALTH,
        Kind::Baseline if pod.component == Component::Etcd.name() => baseline::ETCD_HEALTH_PORT,
        // The caller waits for the kubelet's readiness status instead.
        Kind::Baseline => return Ok(()),
    };
    eventually(&format!("{} serves again", pod.name), HEALTHY_TIMEOUT, async || {
        side.plane.get(pod, port, "/readyz").await
    })
    .await;
    Ok(())
}
