//! Changes a sleeping control plane, which then falls asleep again and keeps its data.

use std::time::Duration;

use test_harness::{Change, Plane, SETTLE_TIMEOUT, Settled, create_secret, has_secret};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Longer than a wake needs to show in every instance.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// Asserts that TCP health checks and `pilothouse status` do not wake the control plane.
pub(crate) async fn assert_checks_do_not_wake(plane: &impl Plane) {
    plane.until_asleep(SETTLE_TIMEOUT).await;
    let api = plane.api_address().await.unwrap().reach().unwrap();
    let began = Instant::now();
    while began.elapsed() < QUIET_PERIOD {
        drop(TcpStream::connect(api.socket).await.unwrap());
        let status = plane.status().await;
        assert_eq!((status.code, status.check_asleep()), (0, Ok(())));
    }
}

/// Wakes the control plane with one write, which is not repeated. Then makes each change while it sleeps.
pub(crate) async fn change_while_asleep(plane: &impl Plane, changes: &[Change]) {
    plane.until_asleep(SETTLE_TIMEOUT).await;
    let began = Instant::now();
    create_secret(&plane.admin().await.unwrap().client, "default", "kept").await;
    println!("woken by a write in {:.2?}", began.elapsed());
    for change in changes {
        plane.until_asleep(SETTLE_TIMEOUT).await;
        println!("{change:?}");
        plane.apply(change).await;
        assert_eq!(plane.until_settled(SETTLE_TIMEOUT).await, Settled::Complete);
    }
    plane.until_asleep(SETTLE_TIMEOUT).await;
    assert!(has_secret(&plane.admin().await.unwrap().client, "default", "kept").await);
}
