//! A draining API server without an etcd quorum can serve nobody and, as was seen, may stand for minutes.
//! Refuses haste: an election takes a second or two, so quorum must be away for ten in a row.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// Without quorum for so long, waiting is senseless.
const PATIENCE: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Resolves, with the reason, once no `look` has succeeded for ten seconds; a slow one counts. Not before `delay` is over, for which
/// Services may still send clients here: those would be refused, instead of waiting for etcd.
pub(crate) async fn no_quorum(delay: Duration, mut look: impl AsyncFnMut() -> Result<(), String>) -> String {
    sleep(delay.saturating_sub(PATIENCE)).await;
    loop {
        let mut why = "no answer in time".to_owned();
        let answered = async {
            while let Err(seen) = look().await {
                why = seen;
                sleep(LOOK_EVERY).await;
            }
        };
        if timeout(PATIENCE, answered).await.is_err() {
            return format!("etcd has had no quorum for {PATIENCE:?} ({why})");
        }
        sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_quorum_that_answers_slowly_is_one() {
        let slow = async || {
            sleep(Duration::from_secs(4)).await;
            Ok(())
        };
        timeout(Duration::from_secs(80), no_quorum(Duration::ZERO, slow)).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_not_given_up_while_services_may_send_clients() {
        let (began, delay) = (Instant::now(), Duration::from_secs(30));
        no_quorum(delay, async || Err("no leader".to_owned())).await;
        assert_eq!(began.elapsed(), delay);
    }

    #[tokio::test(start_paused = true)]
    async fn ten_seconds_without_quorum_are_enough() {
        let began = Instant::now();
        let why = no_quorum(Duration::ZERO, async || Err("connection refused".to_owned())).await;
        assert_eq!(why, "etcd has had no quorum for 10s (connection refused)");
        assert!((10..13).contains(&began.elapsed().as_secs()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_that_hangs_is_no_quorum() {
        let began = Instant::now();
        let why = no_quorum(Duration::ZERO, async || std::future::pending().await).await;
        assert!(why.contains("no answer in time"));
        assert!((10..16).contains(&began.elapsed().as_secs()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_election_in_between_begins_the_patience_anew() {
        let began = Instant::now();
        let looks = Cell::new(0);
        let flapping = async || {
            looks.set(looks.get() + 1);
            if looks.get() % 8 == 0 && looks.get() < 40 { Ok(()) } else { Err("no leader".to_owned()) }
        };
        no_quorum(Duration::ZERO, flapping).await;
        assert!(began.elapsed().as_secs() >= 40);
    }
}
