//! Forwards one call. A request is sent again only with proof that etcd has not applied it.

use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{Request, Response};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

use crate::connection::Slot;
use crate::copy::{Broken, copy};
use crate::grpc::{self, Status};
use crate::lane::Lane;
use crate::router::Router;

/// How much of a request the API server may send before the proxy reads it.
pub(crate) const REQUEST_WINDOW_BYTES: u32 = 64 * 1024;
/// The total size of the larger requests that the proxy keeps until etcd responds. Others wait in the API
/// server, whose client sends at most 2 MiB in one request.
const KEPT_BYTES: usize = 8 * 1024 * 1024;
/// The pause before a request that etcd has turned down is sent again. A handover takes about as long.
const REPEAT_AFTER: Duration = Duration::from_millis(10);

/// What all calls of one proxy share.
#[derive(Debug)]
pub(crate) struct Forwarder {
    pub(crate) router: Router,
    health_key: String,
    /// Has a permit for each of the [`KEPT_BYTES`].
    memory: Semaphore,
}

/// A call that has reached a member.
struct Answered {
    /// Keeps the connection open.
    slot: Slot,
    response: Response<RecvStream>,
}

impl Forwarder {
    pub(crate) fn new(router: Router, health_key: String) -> Self {
        Self { router, health_key, memory: Semaphore::new(KEPT_BYTES) }
    }

    /// Forwards a call until it has ended. If the API server cancels it, so does the proxy.
    pub(crate) async fn forward(&self, request: Request<RecvStream>, mut client: SendResponse<Bytes>) {
        let (head, body) = request.into_parts();
        if Lane::is_endless(head.uri.path()) {
            return self.forward_endless(head, body, client).await;
        }

        match unless_canceled(&mut client, self.send_until_accepted(&head, body)).await {
            Some(Ok(Answered { slot, response })) => {
                let _in_use = self.router.members.usage.connected(slot.member());
                pass_back(response, client, slot.member(), head.uri.path() == grpc::RANGE).await;
            }
            Some(Err(status)) => reject(client, &status),
            None => {}
        }
    }

    /// Sends a call that has one message, and returns the start of its response.
    async fn send_until_accepted(&self, head: &Parts, mut body: RecvStream) -> Result<Answered, Status> {
        let arrived = Instant::now();
        let (message, _memory) = self.read_message(&mut body).await?;
        let lane = Lane::of(head.uri.path(), &message, &self.health_key);

        loop {
            let mut slot = self.router.reserve(lane, arrived).await;
            let member = slot.member();
            let Some((response, mut sender)) = slot.begin(method(head), head.headers.clone()) else {
                continue;
            };
            let in_use = self.router.members.usage.connected(member);

            // If the stream has failed, the response has the reason.
            drop(sender.send_data(message.clone(), true));
            match response.await {
                Ok(response) if !is_dropped(&response) => return Ok(Answered { slot, response }),
                Err(error) if !is_unprocessed(&error) => return Err(broken(member, &error)),
                // The member is handing over, or stopping.
                Ok(_) | Err(_) => self.router.members.usage.failed(member),
            }

            drop((slot, in_use));
            sleep(REPEAT_AFTER).await;
        }
    }

    /// Reads a whole request. A large one first waits for its share of the memory.
    async fn read_message(
        &self,
        body: &mut RecvStream,
    ) -> Result<(Bytes, Option<SemaphorePermit<'_>>), Status> {
        let unreadable = |error: h2::Error| Status::unavailable(format!("cannot read the request: {error}"));
        let mut message = Vec::new();
        let mut memory = None;

        while let Some(data) = body.data().await.transpose().map_err(unreadable)? {
            message.extend_from_slice(&data);
            let length = grpc::framed_length(&message).unwrap_or(0).max(message.len());
            if length > KEPT_BYTES {
                return Err(Status::too_large(KEPT_BYTES));
            }

            if memory.is_none() && length > REQUEST_WINDOW_BYTES as usize {
                // Nothing closes the semaphore.
                memory = self.memory.acquire_many(length as u32).await.ok();
                message.reserve_exact(length - message.len());
            }
            body.flow_control().release_capacity(data.len()).map_err(unreadable)?;
        }
        Ok((message.into(), memory))
    }

    /// Forwards a watch in both directions. It is never sent again, because only the client knows the
    /// revision at which it must resume.
    async fn forward_endless(&self, head: Parts, mut body: RecvStream, mut client: SendResponse<Bytes>) {
        let arrived = Instant::now();
        let begin = async {
            loop {
                let mut slot = self.router.reserve(Lane::Watches, arrived).await;
                if let Some(streams) = slot.begin(method(&head), head.headers.clone()) {
                    return (slot, streams);
                }
            }
        };
        let Some((slot, (response, mut sender))) = unless_canceled(&mut client, begin).await else { return };
        drop(head);
        let member = slot.member();
        let _in_use = self.router.members.usage.connected(member);

        let requests = async {
            // The other direction notices a failure of either side.
            if copy(&mut body, &mut sender).await.is_ok() {
                drop(sender.send_data(Bytes::new(), true));
            }
            pending::<()>().await;
        };
        let responses = async {
            match unless_canceled(&mut client, response).await {
                // The API server would drop its cache and all its clients' watches. That is right only if the
                // member stays without a leader.
                Some(Ok(response)) if lacks_leader(&response) && self.router.awaits_leader() => {
                    reject(client, &Status::unavailable("etcd is electing a leader".to_owned()));
                }
                Some(Ok(response)) => pass_back(response, client, member, false).await,
                Some(Err(error)) => reject(client, &broken(member, &error)),
                None => {}
            }
        };
        tokio::select! {
            () = requests => {}
            () = responses => {}
        }
    }
}

fn method(head: &Parts) -> PathAndQuery {
    head.uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"))
}

/// Returns whether Raft has rejected the request before it reached the log.
fn is_dropped(response: &Response<RecvStream>) -> bool {
    Status::of(response.headers()).is_some_and(|it| it.is_dropped_proposal())
}

fn lacks_leader(response: &Response<RecvStream>) -> bool {
    Status::of(response.headers()).is_some_and(|it| it.is_no_leader())
}

/// Returns whether the member has stated that it never began the call (RFC 9113, section 8.7). The library
/// gives a member's GOAWAY only to the calls that are newer than the last one that the member has accepted.
fn is_unprocessed(error: &h2::Error) -> bool {
    error.is_remote() && (error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM))
}

fn broken(member: SocketAddr, error: &h2::Error) -> Status {
    Status::unavailable(format!("the connection to the etcd member at {member} has ended: {error}"))
}

/// Runs `work`, unless the API server cancels the call first.
async fn unless_canceled<T>(client: &mut SendResponse<Bytes>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        _reset = poll_fn(|context| client.poll_reset(context)) => None,
        done = work => Some(done),
    }
}

/// Ends a call that has had no response.
fn reject(mut client: SendResponse<Bytes>, status: &Status) {
    let mut response = Response::new(());
    *response.headers_mut() = status.fields();
    response.headers_mut().insert(CONTENT_TYPE, grpc::CONTENT_TYPE);

    // This fails only if the API server no longer waits. So do the other sends to it.
    drop(client.send_response(response, true));
}

/// Passes the response of `member` to the API server. `is_repeatable` means that the call changes nothing,
/// and has one response.
async fn pass_back(
    response: Response<RecvStream>,
    mut client: SendResponse<Bytes>,
    member: SocketAddr,
    is_repeatable: bool,
) {
    let (head, mut body) = response.into_parts();
    let has_ended = body.is_end_stream();
    let Ok(mut to_client) = client.send_response(Response::from_parts(head, ()), has_ended) else { return };
    if has_ended {
        return;
    }

    let trailers = match copy(&mut body, &mut to_client).await {
        Ok(()) => body.trailers().await,
        Err(Broken::Sender(error)) => Err(error),
        Err(Broken::Receiver) => return,
    };
    match trailers {
        Ok(Some(trailers)) => drop(to_client.send_trailers(trailers)),
        Ok(None) => drop(to_client.send_data(Bytes::new(), true)),
        // The client would take half of a message for an internal error, and would not repeat the read.
        Err(_) if is_repeatable => to_client.send_reset(Reason::REFUSED_STREAM),
        Err(error) => drop(to_client.send_trailers(broken(member, &error).fields())),
    }
}
