//! Resolves the DNS names of backends concurrently. A failed lookup does not affect the others.

use std::fmt::Debug;
use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

/// The timeout for one name. It is well below the proxy's timeout for all names, so that the
/// successful lookups are not discarded.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of resolving backends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved<B> {
    /// The resolved backends with their addresses.
    pub replicas: Vec<(SocketAddr, B)>,
    /// The backends whose lookup timed out. The proxy keeps their previous addresses.
    pub unanswered: Vec<B>,
}

/// The addresses of backends are unknown.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// The lookup took too long.
    #[error("no name server answered within {0:?}")]
    Timeout(Duration),
    /// The resolver's own error.
    #[error(transparent)]
    Failed(#[from] Box<dyn std::error::Error + Send + Sync>),
}

/// Runs all lookups and returns the results in the same order. Fails only if a lookup failed and no
/// address was found.
pub async fn resolve_all<B, L, E>(
    lookups: impl IntoIterator<Item = (B, L)>,
) -> Result<Resolved<B>, LookupError>
where
    B: Clone + Debug,
    L: Future<Output = Result<Vec<SocketAddr>, E>>,
    E: std::error::Error + Send + Sync + 'static,
{
    let with_timeout = async |(backend, lookup)| (backend, timeout(LOOKUP_TIMEOUT, lookup).await);
    let results = join_all(lookups.into_iter().map(with_timeout)).await;

    let mut replicas = Vec::new();
    let mut unanswered = Vec::new();
    let mut last_error = None;
    for (backend, result) in results {
        let why = match result {
            Ok(Ok(addresses)) => {
                replicas.extend(addresses.into_iter().map(|address| (address, backend.clone())));
                continue;
            }
            Ok(Err(why)) => LookupError::Failed(why.into()),
            Err(_elapsed) => {
                unanswered.push(backend.clone());
                LookupError::Timeout(LOOKUP_TIMEOUT)
            }
        };
        tracing::debug!(?backend, reason = %why, "cannot resolve backend");
        last_error = Some(why);
    }

    match last_error {
        Some(error) if replicas.is_empty() => Err(error),
        _ => Ok(Resolved { replicas, unanswered }),
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;
    use crate::proxy::monitor::RESOLVE_TIMEOUT;

    /// Resolves after the given milliseconds, or never.
    async fn lookup(after: Option<u64>) -> std::io::Result<Vec<SocketAddr>> {
        match after {
            Some(after) => sleep(Duration::from_millis(after)).await,
            None => pending().await,
        }
        Ok(vec![SocketAddr::from(([10, 0, 0, 1], 1))])
    }

    /// Returns the numbers (from 1) of the resolved backends and of those that timed out.
    async fn found(answers: &[Option<u64>]) -> Result<[Vec<usize>; 2], String> {
        let lookups = (1..).zip(answers.iter().copied().map(lookup));
        let found = timeout(RESOLVE_TIMEOUT, resolve_all(lookups)).await.expect("before the proxy's timeout");
        let found = found.map_err(|error| error.to_string())?;
        Ok([found.replicas.into_iter().map(|(_, replica)| replica).collect(), found.unanswered])
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_that_times_out_does_not_block_the_others() {
        assert_eq!(found(&[None, Some(0)]).await, Ok([vec![2], vec![1]]));
        assert_eq!(found(&[Some(900), None, Some(0), Some(800)]).await, Ok([vec![1, 3, 4], vec![2]]));
    }

    #[tokio::test(start_paused = true)]
    async fn fails_when_all_lookups_time_out() {
        assert_eq!(found(&[None, None]).await, Err("no name server answered within 1s".to_owned()));
    }
}
