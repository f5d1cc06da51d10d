//! Until when a stop tries to clear the lease of its dead child: where all API servers stop too, nobody is to lead.
//! Refuses to give up because they are slow: a lease that is left keeps a living twin waiting for 15 s.

use std::time::Duration;

use tokio::time::sleep;

/// So long nobody is asked: with API servers that serve, all is over in milliseconds.
const UNASKED: Duration = Duration::from_millis(1500);
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Resolves, with the reason, once `look` finds no API server that goes on serving.
pub(crate) async fn no_api_server_stays(mut look: impl AsyncFnMut() -> Result<(), String>) -> String {
    sleep(UNASKED).await;
    loop {
        if let Err(why) = look().await {
            return why;
        }
        sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn where_everything_stops_a_stop_hardly_waits() {
        let began = Instant::now();
        assert_eq!(
            no_api_server_stays(async || Err("failed check: shutdown".to_owned())).await,
            "failed check: shutdown"
        );
        assert_eq!(began.elapsed(), UNASKED);
    }

    #[tokio::test(start_paused = true)]
    async fn while_one_stays_it_is_tried_on() {
        let began = Instant::now();
        let stops_after = Duration::from_secs(10);
        let look = async || {
            // It is slow as well.
            sleep(Duration::from_secs(2)).await;
            if began.elapsed() < stops_after { Ok(()) } else { Err("no answer in time".to_owned()) }
        };
        no_api_server_stays(look).await;
        assert!(began.elapsed() >= stops_after);
    }
}
