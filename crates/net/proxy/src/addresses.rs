//! Looks up replicas that have a name each, all names at once.
//! Refuses to let one that has no address, or about which nobody answers, keep the front from the others.

use std::fmt::Debug;
use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

/// For one name. Well below what the front waits for all of them, or it would not learn those that were found.
const LOOK_UP_LIMIT: Duration = Duration::from_secs(1);

/// What a look for replicas found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found<B> {
    /// Where each of them is.
    pub replicas: Vec<(SocketAddr, B)>,
    /// Those about which no name server answered: they may be where they were.
    pub unanswered: Vec<B>,
}

/// Looks each of them up and gives what was found in the same order; an error only if that is nothing.
pub async fn look_up_each<B, L>(look_ups: impl IntoIterator<Item = (B, L)>) -> Result<Found<B>, String>
where
    B: Clone + Debug,
    L: Future<Output = Result<Vec<SocketAddr>, String>>,
{
    let limited = async |(backend, look_up)| (backend, timeout(LOOK_UP_LIMIT, look_up).await);
    let (mut replicas, mut unanswered, mut missing) = (Vec::new(), Vec::new(), None);
    for (backend, looked_up) in join_all(look_ups.into_iter().map(limited)).await {
        let why = match looked_up {
            Ok(Ok(addresses)) => {
                replicas.extend(addresses.into_iter().map(|address| (address, backend.clone())));
                continue;
            }
            Ok(Err(why)) => why,
            Err(_late) => {
                unanswered.push(backend.clone());
                format!("no name server answered within {LOOK_UP_LIMIT:?}")
            }
        };
        tracing::debug!(?backend, why, "a replica was not found");
        missing = Some(why);
    }
    missing.filter(|_| replicas.is_empty()).map_or(Ok(Found { replicas, unanswered }), Err)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;
    use crate::watching::ANSWER_LIMIT;

    /// Answers after so many milliseconds; never, if there are none.
    async fn look_up(after: Option<u64>) -> Result<Vec<SocketAddr>, String> {
        match after {
            Some(after) => sleep(Duration::from_millis(after)).await,
            None => pending().await,
        }
        Ok(vec![SocketAddr::from(([10, 0, 0, 1], 1))])
    }

    /// Which of the replicas 1, 2, … the front finds, and about which nobody answered.
    async fn found(answers: &[Option<u64>]) -> Result<[Vec<usize>; 2], String> {
        let look_ups = (1..).zip(answers.iter().copied().map(look_up));
        let found =
            timeout(ANSWER_LIMIT, look_up_each(look_ups)).await.expect("before the front gives up")?;
        Ok([found.replicas.into_iter().map(|(_, replica)| replica).collect(), found.unanswered])
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_about_which_nobody_answers_keeps_nobody_from_the_others() {
        assert_eq!(found(&[None, Some(0)]).await, Ok([vec![2], vec![1]]));
        assert_eq!(found(&[Some(900), None, Some(0), Some(800)]).await, Ok([vec![1, 3, 4], vec![2]]));
    }

    #[tokio::test(start_paused = true)]
    async fn when_nobody_answers_at_all_that_is_said() {
        assert_eq!(found(&[None, None]).await, Err("no name server answered within 1s".to_owned()));
    }
}
