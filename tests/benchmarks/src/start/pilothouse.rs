//! Measures a Pilothouse start from an empty state directory, including key generation. The
//! baseline uses the same readiness checks.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use test_harness::{LocalPlane, assert_no_processes_left, client, lease_holder};
use tokio::time::Instant;

use crate::sample::Start;

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(crate) async fn start() -> Result<Start> {
    let started = Instant::now();
    let mut plane = LocalPlane::starting(&[]);
    let state = plane.state_directory();
    let url = format!("https://127.0.0.1:{}", plane.port());
    let api_ready = until_ready(started, &[url], &state.join("trust/cluster.crt")).await?;
    while !plane.kubeconfig().exists() {
        if started.elapsed() > TIMEOUT {
            bail!("no kubeconfig after {TIMEOUT:?}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let leases_held = until_leases_held(started, &client(&plane.kubeconfig()).await).await?;
    plane.stop().await;
    assert_no_processes_left(&state, Duration::from_secs(5)).await;
    Ok(Start { api_ready, leases_held })
}

/// Returns the seconds from `started` until one of the servers responds to /readyz with 200.
pub(crate) async fn until_ready(started: Instant, servers: &[String], authority: &Path) -> Result<f64> {
    let mut http = None;
    loop {
        if http.is_none() && authority.exists() {
            // The file is written atomically, so it is complete once it exists.
            http = Some(net::tls::http_client(authority, None, Duration::from_secs(2))?);
        }
        if let Some(http) = &http {
            for server in servers {
                let response = http.get(format!("{server}/readyz")).send().await;
                if response.is_ok_and(|response| response.status().is_success()) {
                    return Ok(started.elapsed().as_secs_f64());
                }
            }
        }
        if started.elapsed() > TIMEOUT {
            bail!("no API server is ready after {TIMEOUT:?}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the seconds from `started` until both leader leases are held.
pub(crate) async fn until_leases_held(started: Instant, client: &kube::Client) -> Result<f64> {
    for lease in ["kube-controller-manager", "kube-scheduler"] {
        while !matches!(lease_holder(client, lease).await, Ok(Some(_))) {
            if started.elapsed() > TIMEOUT {
                bail!("the lease {lease} is not held after {TIMEOUT:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(started.elapsed().as_secs_f64())
}
