//! The proxy between a client and two fake members. `local::etcd::history` tests it with etcd.

mod fake;

use std::future::poll_fn;
use std::time::Duration;

use base_names::timings::health::PROBE_INTERVAL;
use bytes::Bytes;
use h2::Reason;
use http::Response;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, timeout};

use self::fake::{Call, Setup, succeed};
use crate::grpc::{self, RangeRequest, Status};
use crate::lane::Lane;
use crate::route::WATCHES_FOLLOW_AFTER;

const TXN: &str = "/etcdserverpb.KV/Txn";

async fn run(test: impl Future<Output = ()>) {
    LocalSet::new().run_until(timeout(Duration::from_secs(60), Box::pin(test))).await.expect("in time");
}

fn message(bytes: usize) -> Bytes {
    grpc::encode(&RangeRequest { key: vec![b'k'; bytes].into(), range_end: Bytes::new() })
}

fn reject(mut call: Call, code: &str, message: &str) {
    let response = Response::builder().header("grpc-status", code).header("grpc-message", message);
    call.respond.send_response(response.body(()).unwrap(), true).unwrap();
}

#[tokio::test]
async fn a_write_is_sent_again_only_with_proof_that_it_was_not_applied() {
    run(async {
        let mut setup = Setup::start(None).await;

        let write = spawn_local(setup.call(TXN, message(1)));
        reject(setup.next_call().await, "2", "raft proposal dropped");
        setup.next_call().await.respond.send_reset(Reason::REFUSED_STREAM);
        let mut third = setup.next_call().await;
        assert_eq!(third.read().await, message(1));
        succeed(&mut third.respond, message(2));
        assert_eq!(write.await.unwrap().unwrap(), message(2));

        let endings: [fn(Call); 4] = [
            |call| reject(call, "14", "etcdserver: request timed out"),
            |mut call| call.respond.send_reset(Reason::INTERNAL_ERROR),
            |call| call.end_connection(false),
            |call| call.end_connection(true),
        ];
        for end in endings {
            let write = spawn_local(setup.call(TXN, message(1)));
            end(setup.next_call().await);
            // A second attempt would wait for the fake, and the test would time out.
            let status = write.await.unwrap().unwrap_err();
            assert_eq!(status.unwrap().fields()["grpc-status"], "14");
        }
    })
    .await;
}

#[tokio::test]
async fn a_stopping_member_finishes_its_writes_and_loses_its_watches() {
    run(async {
        let mut setup = Setup::start(None).await;
        let (watch, _requests) = setup.begin(grpc::WATCH);
        let watched = setup.next_call().await;
        let write = spawn_local(setup.call(TXN, message(1)));
        let mut written = setup.next_call().await;

        watched.go_away();
        written.go_away();
        assert_eq!(watch.await.unwrap().headers()["grpc-status"], "14");

        succeed(&mut written.respond, message(2));
        assert_eq!(write.await.unwrap().unwrap(), message(2));
    })
    .await;
}

/// An expired certificate looks like this: open connections work, and no other one opens.
#[tokio::test]
async fn watches_follow_the_leader_once_a_connection_to_it_opens() {
    run(async {
        let mut setup = Setup::with_connections(None, 1).await;
        let (watch, _requests) = setup.begin(grpc::WATCH);
        let watch = spawn_local(watch);
        let _watched = setup.next_call().await;

        setup.fakes.leader.set(2);
        while setup.probes.recv().await != Some(2) {}
        let due = Instant::now() + WATCHES_FOLLOW_AFTER + PROBE_INTERVAL;
        while Instant::now() < due {
            setup.probes.recv().await;
        }
        assert!(!watch.is_finished(), "the watch has ended, and cannot resume");

        setup.fakes.connections_left.set(usize::MAX);
        assert_eq!(watch.await.unwrap().unwrap().headers()["grpc-status"], "14");
        let _resumed = setup.begin(grpc::WATCH);
        assert_eq!(setup.next_call().await.member, 2);
    })
    .await;
}

#[tokio::test]
async fn a_read_that_breaks_within_its_response_ends_so_that_the_client_repeats_it() {
    run(async {
        let mut setup = Setup::start(None).await;
        let (response, mut request) = setup.begin(grpc::RANGE);
        request.send_data(message(1), true).unwrap();
        let mut call = setup.next_call().await;
        let mut body = call.respond.send_response(Response::new(()), false).unwrap();
        body.send_data(message(100).slice(..50), false).unwrap();

        let mut received = response.await.unwrap().into_body();
        received.data().await.unwrap().unwrap();
        call.end_connection(false);
        assert_eq!(received.data().await.unwrap().unwrap_err().reason(), Some(Reason::REFUSED_STREAM));
    })
    .await;
}

#[tokio::test]
async fn a_stalled_watch_takes_one_window_and_stalls_no_other() {
    run(async {
        let mut setup = Setup::start(None).await;
        let (_stalled, _requests) = setup.begin(grpc::WATCH);
        let mut stalled = setup.next_call().await.respond.send_response(Response::new(()), false).unwrap();
        let (other, _requests) = setup.begin(grpc::WATCH);
        let mut events = setup.next_call().await.respond.send_response(Response::new(()), false).unwrap();
        let mut other = other.await.unwrap().into_body();

        // Each round sends as much as the proxy accepts. The other watch's event shows that all has arrived.
        let mut accepted = 0;
        for _ in 0..200 {
            stalled.reserve_capacity(32 * 1024);
            while stalled.capacity() >= 100 {
                stalled.send_data(vec![0; 100].into(), false).unwrap();
                accepted += 100;
            }
            events.send_data(message(1), false).unwrap();
            assert_eq!(other.data().await.unwrap().unwrap(), message(1));
        }

        let window = Lane::Watches.windows().call as usize;
        assert!((window / 2..2 * window).contains(&accepted), "{accepted}");
    })
    .await;
}

#[tokio::test]
async fn watches_beyond_the_members_limit_get_more_connections() {
    run(async {
        let mut setup = Setup::start(Some(2)).await;
        let watches: Vec<_> = (0..7).map(|_| setup.begin(grpc::WATCH)).collect();

        let mut calls = Vec::new();
        for _ in &watches {
            calls.push(setup.next_call().await);
        }
        let mut connections: Vec<_> = calls.iter().map(|it| it.connection).collect();
        connections.sort_unstable();
        connections.dedup();
        assert_eq!(connections.len(), 4);
    })
    .await;
}

#[tokio::test]
async fn a_canceled_call_is_canceled_at_the_member() {
    run(async {
        let mut setup = Setup::start(None).await;
        for method in [TXN, grpc::WATCH] {
            let (_response, mut request) = setup.begin(method);
            request.send_data(message(1), method == TXN).unwrap();
            let mut call = setup.next_call().await;

            request.send_reset(Reason::CANCEL);
            assert_eq!(poll_fn(|context| call.respond.poll_reset(context)).await.unwrap(), Reason::CANCEL);
        }
    })
    .await;
}

#[tokio::test]
async fn large_writes_wait_for_memory_and_small_ones_pass_them() {
    run(async {
        let mut setup = Setup::start(None).await;
        let large = message(1_900_000);
        let writes: Vec<_> = (0..6).map(|_| spawn_local(setup.call(TXN, large.clone()))).collect();
        let mut open = Vec::new();
        for _ in 0..4 {
            open.push(setup.next_call().await);
        }

        let small = spawn_local(setup.call(TXN, message(1)));
        let mut call = setup.next_call().await;
        assert_eq!(call.read().await.len(), message(1).len(), "a fifth large write exceeds the memory");
        succeed(&mut call.respond, message(1));
        small.await.unwrap().unwrap();

        for _ in &writes {
            let mut call = if let Some(call) = open.pop() { call } else { setup.next_call().await };
            assert!(call.read().await == large);
            succeed(&mut call.respond, large.clone());
        }
        for write in writes {
            assert!(write.await.unwrap().unwrap() == large);
        }

        let too_large = setup.call(TXN, message(9 << 20)).await.unwrap_err();
        assert_eq!(too_large, Some(Status::too_large(8 << 20)));
    })
    .await;
}

#[test]
fn lists_and_health_checks_have_their_own_lanes() {
    for (method, key, range_end, expected) in [
        (grpc::RANGE, "/registry/health", "", Lane::Health),
        (grpc::RANGE, "/registry/pods/a/health", "", Lane::Objects),
        (grpc::RANGE, "/registry/pods/", "/registry/pods0", Lane::Lists),
        (grpc::RANGE_STREAM, "/registry/pods/", "/registry/pods0", Lane::Lists),
        (TXN, "/registry/health", "", Lane::Objects),
    ] {
        let request = grpc::encode(&RangeRequest { key: key.into(), range_end: range_end.into() });
        assert_eq!(Lane::of(method, &request, "/registry/health"), expected, "{method} {key}");
    }
}
