//! Compares the first response of a sleeping control plane with the start of a bare kube-apiserver.

use anyhow::Result;
use base_names::Component;
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use test_harness::{LocalPlane, Plane as _, SMALLEST, client, with_slow_polling};
use tokio::time::Instant;

use super::TIMEOUT;
use super::results::Wake;
use crate::bare::Bare;

/// The delay lets the controllers finish their start after each wake.
pub(super) const HIBERNATE: &str = "--set=hibernation.after=5s";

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
    let sleeper = start_small(&[HIBERNATE]).await;
    // As after a sleep, etcd is running and has the data of an earlier start.
    let mut bare = Bare::from_template(LocalPlane::ready(&SMALLEST).await).await?;
    bare.spawn(&[Component::Etcd])?;
    start_and_kill(&mut bare).await?;
    let mut wake = Wake::default();
    for round in 1..=rounds {
        // The sleeper's controllers must not compete with the bare start.
        until_asleep(&sleeper).await;
        let seconds = start_and_kill(&mut bare).await?;
        println!("round {round}: the bare kube-apiserver is ready after {seconds:.2} s");
        wake.bare.0.push(seconds);

        // A new client for each round, because an open connection prevents the sleep.
        let namespaces = Api::<Namespace>::all(client(&sleeper.kubeconfig()).await);
        let began = Instant::now();
        let response = namespaces.get("default").await;
        let seconds = began.elapsed().as_secs_f64();
        if let Err(error) = response {
            println!("round {round}: the first request failed after {seconds:.2} s: {error}");
            wake.failed_requests += 1;
        } else {
            println!("round {round}: Pilothouse responds after {seconds:.2} s");
            wake.pilothouse.0.push(seconds);
        }
    }
    Ok(wake)
}

/// Returns the seconds that kube-apiserver needs to become ready.
async fn start_and_kill(bare: &mut Bare) -> Result<f64> {
    let began = Instant::now();
    bare.spawn(&[Component::KubeApiserver])?;
    let seconds = bare.until_ready(began).await?;
    bare.kill(&[Component::KubeApiserver]).await?;
    Ok(seconds)
}
