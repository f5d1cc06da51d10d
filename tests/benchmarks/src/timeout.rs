//! Stops a benchmark at a timeout or a signal. Dropping the benchmark removes its nodes.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::signal::unix::{SignalKind, signal};

/// Prints the typical duration and runs `measure` for at most `max_duration`.
pub(crate) async fn with_timeout<T>(
    typical: Duration,
    max_duration: Duration,
    measure: impl Future<Output = Result<T>>,
) -> Result<T> {
    let minutes = |duration: Duration| duration.as_secs().div_ceil(60);
    println!(
        "this takes about {} minutes on two cores (timeout: {} minutes)",
        minutes(typical),
        minutes(max_duration)
    );
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let measured = tokio::select! {
        measured = Box::pin(tokio::time::timeout(max_duration, measure)) => measured,
        _ = terminate.recv() => bail!("interrupted by SIGTERM"),
        _ = interrupt.recv() => bail!("interrupted by SIGINT"),
    };
    measured.with_context(|| format!("the benchmark timed out after {} minutes", minutes(max_duration)))?
}
