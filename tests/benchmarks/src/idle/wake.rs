//! Compares a write that wakes a frozen or a stopped control plane with the start of a bare
//! kube-apiserver.

use anyhow::Result;
use base_names::Component;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use test_harness::{LocalPlane, Plane as _, SMALLEST, client, with_slow_polling};
use tokio::time::Instant;

use super::TIMEOUT;
use super::results::Wake;
use crate::bare::Bare;

/// The delay lets the controllers finish their start after each wake.
pub(super) const HIBERNATE: &str = "--set=hibernation.after=5s";
/// Adds a freeze to [`HIBERNATE`].
pub(super) const FREEZE: &str = "--set=hibernation.freezeFor=1d";

/// Starts a control plane with the small preset.
pub(super) async fn start_small(flags: &[&str]) -> LocalPlane {
    let chart = test_harness::repository_root().join("charts/hosted-control-plane");
    let preset = format!("--values={}", chart.join("values-small.yaml").display());
    let mut plane = LocalPlane::planned(&[&[preset.as_str()], flags].concat());
    plane.start();
    plane.until_ready(TIMEOUT).await;
    plane
}

pub(super) async fn until_asleep(plane: &LocalPlane) {
    with_slow_polling(plane.until_asleep(TIMEOUT)).await;
}

pub(super) async fn measure(rounds: u32) -> Result<Wake> {
    let stopped = start_small(&[HIBERNATE]).await;
    let frozen = start_small(&[HIBERNATE, FREEZE]).await;
    // As after a sleep, etcd is running and has the data of an earlier start.
    let mut bare = Bare::from_template(LocalPlane::ready(&SMALLEST).await).await?;
    bare.spawn(&[Component::Etcd])?;
    start_and_kill(&mut bare).await?;
    let mut wake = Wake::default();
    for round in 1..=rounds {
        until_asleep(&stopped).await;
        until_asleep(&frozen).await;
        let seconds = start_and_kill(&mut bare).await?;
        println!("round {round}: the bare kube-apiserver is ready after {seconds:.2} s");
        wake.bare.0.push(seconds);

        for (name, plane, sample) in
            [("stopped", &stopped, &mut wake.pilothouse), ("frozen", &frozen, &mut wake.frozen)]
        {
            let result = write(plane, round).await;
            println!("round {round}: seconds for a write to the {name} control plane: {result:.3?}");
            wake.failed_requests += u32::from(result.is_err());
            sample.0.extend(result.ok());
            // Its controllers must not compete with the next measurement.
            until_asleep(plane).await;
        }
    }
    Ok(wake)
}

/// Returns the seconds of one write. The client is new, because an open connection prevents sleep.
async fn write(plane: &LocalPlane, round: u32) -> Result<f64> {
    let maps = Api::<ConfigMap>::namespaced(client(&plane.kubeconfig()).await, "default");
    let mut map = ConfigMap::default();
    map.metadata.name = Some(format!("wake-{round}"));
    let began = Instant::now();
    maps.create(&PostParams::default(), &map).await?;
    Ok(began.elapsed().as_secs_f64())
}

/// Returns the seconds that kube-apiserver needs to become ready.
async fn start_and_kill(bare: &mut Bare) -> Result<f64> {
    let began = Instant::now();
    bare.spawn(&[Component::KubeApiserver])?;
    let seconds = bare.until_ready(began).await?;
    bare.kill(&[Component::KubeApiserver]).await?;
    Ok(seconds)
}
