//! Detects a futile drain. Without an etcd quorum, a draining API server cannot serve requests and
//! can hang for minutes.

use std::time::Duration;

use base_status::ProbeOutcome;
use tokio::time::{sleep, timeout};

use crate::apiserver::etcd::read::EtcdQuorum;

/// Time without a quorum after which the drain is futile. An election takes one to two seconds.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after its graceful stop etcd's only member counts as being replaced. With the timeout above, that
/// makes the 34 s that kube-apiserver gives a write.
const REPLACEMENT_TIME: Duration = Duration::from_secs(24);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the reason once the drain is futile, but not before the shutdown `delay` has passed.
///
/// A child with broken storage gets only that delay. Its shutdown hooks can wait for etcd, and its
/// stale watches would stay open meanwhile.
pub(crate) async fn until_futile(delay: Duration, is_storage_broken: bool, etcd: &EtcdQuorum) -> String {
    if is_storage_broken {
        sleep(delay).await;
        return "the API server cannot read objects from etcd".to_owned();
    }
    no_quorum(delay, async || responds(etcd).await).await
}

/// Reads from etcd once. A denial passes, because it does not show a lost quorum, and the child's own
/// requests may still succeed.
async fn responds(etcd: &EtcdQuorum) -> ProbeOutcome {
    // An upgrade or a drain can replace both Pods at once, and the last requests wait for the next member.
    if etcd.proxy.as_ref().is_some_and(|it| it.has_only_member_stopped(REPLACEMENT_TIME)) {
        return ProbeOutcome::Passed;
    }

    match etcd.read().await {
        Err(error) if error.denial().is_some() => ProbeOutcome::Passed,
        read => read.map(drop).into(),
    }
}

/// Returns the reason once `read` has not succeeded for ten seconds.
///
/// Never returns before `delay` has passed. Until then, Services may still send clients here, and
/// they should wait for etcd instead of being refused.
async fn no_quorum(delay: Duration, mut read: impl AsyncFnMut() -> ProbeOutcome) -> String {
    sleep(delay.saturating_sub(NO_QUORUM_TIMEOUT)).await;
    loop {
        let mut why = "request timed out".to_owned();
        let responded = async {
            while let ProbeOutcome::Failed(seen) = read().await {
                why = seen;
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(NO_QUORUM_TIMEOUT, responded).await.is_err() {
            return format!("etcd has had no quorum for {NO_QUORUM_TIMEOUT:?} ({why})");
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_reads_still_count_as_a_quorum() {
        let slow = async || {
            sleep(Duration::from_secs(4)).await;
            ProbeOutcome::Passed
        };
        timeout(Duration::from_secs(80), no_quorum(Duration::ZERO, slow)).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn the_shutdown_delay_is_never_cut_short() {
        let (began, delay) = (Instant::now(), Duration::from_secs(30));
        no_quorum(delay, async || ProbeOutcome::Failed("no leader".to_owned())).await;
        assert_eq!(began.elapsed(), delay);
    }

    #[tokio::test(start_paused = true)]
    async fn ten_seconds_without_quorum_are_enough() {
        let began = Instant::now();
        let why =
            no_quorum(Duration::ZERO, async || ProbeOutcome::Failed("connection refused".to_owned())).await;
        assert_eq!(why, "etcd has had no quorum for 10s (connection refused)");
        assert!((10..13).contains(&began.elapsed().as_secs()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_that_hangs_is_no_quorum() {
        let began = Instant::now();
        let why = no_quorum(Duration::ZERO, async || std::future::pending().await).await;
        assert!(why.contains("request timed out"));
        assert!((10..16).contains(&began.elapsed().as_secs()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_successful_read_resets_the_timeout() {
        let began = Instant::now();
        let reads = Cell::new(0);
        let flapping = async || {
            reads.set(reads.get() + 1);
            if reads.get() % 8 == 0 && reads.get() < 40 {
                ProbeOutcome::Passed
            } else {
                ProbeOutcome::Failed("no leader".to_owned())
            }
        };

        no_quorum(Duration::ZERO, flapping).await;
        assert!(began.elapsed().as_secs() >= 40);
    }
}
