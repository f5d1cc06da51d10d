//! Asks konnectivity servers to dial a destination, and repeats a dial that fails or stalls
//! (`docs/design/nodes.md#repeated-dials`).

use std::io;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use net::tls::TlsError;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

use super::relay::read_head;

/// The most attempts for one dial. A server picks an agent at random, so if half of the agents fail,
/// one dial in 256 fails.
const MAX_ATTEMPTS: usize = 8;
/// The time without an answer after which another attempt starts. It exceeds a round trip between
/// continents.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);
/// How long further attempts can delay a failure. It equals the dial timeout of an agent.
const RETRY_PERIOD: Duration = Duration::from_secs(5);
/// The most bytes that are read of an agent's error message.
const MAX_MESSAGE: u64 = 512;
/// Marks the error message for a closed port. A missing route has the same status, 502.
const REFUSAL: &str = "connection refused";

/// No tunnel can be opened. kube-apiserver passes the message on to its client.
#[derive(Debug, thiserror::Error)]
pub(super) enum TunnelError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("no konnectivity server is reachable; run `pilothouse status`")]
    NoServer,
    #[error(
        "no konnectivity agent is connected; check the nodes and the konnectivity-agent Pods in kube-system"
    )]
    NoAgent,
    #[error("a konnectivity agent cannot connect to it ({status})")]
    Destination { status: String },
    #[error("a konnectivity agent cannot connect to it (connection refused)")]
    Refused,
}

/// Sends a CONNECT request to a server, and returns its answer. The outer error means that there is none.
pub(super) async fn request<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    target: &str,
) -> io::Result<Result<S, TunnelError>> {
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes()).await?;
    stream.flush().await?;

    let head = read_head(&mut stream).await?;
    let status =
        head.lines().next().and_then(|line| line.split_once(' ')).map_or("", |(_version, status)| status);
    Ok(match status.get(..3) {
        Some("200") => Ok(stream),
        // A server without agents answers 500 in 0.36.0, and 503 in 0.37.2.
        Some("500" | "503") => Err(TunnelError::NoAgent),
        Some("502") if read_message(&mut stream).await.contains(REFUSAL) => Err(TunnelError::Refused),
        _ => Err(TunnelError::Destination { status: status.to_owned() }),
    })
}

/// Reads an agent's error message from the body of a response. The server closes the connection
/// after the body.
async fn read_message(body: impl AsyncRead + Unpin) -> String {
    let mut message = Vec::new();
    // After an error, the part that has arrived decides.
    drop(body.take(MAX_MESSAGE).read_to_end(&mut message).await);
    String::from_utf8_lossy_owned(message)
}

/// The result of one attempt of [`repeat`].
struct Finished<T> {
    is_first: bool,
    outcome: Result<T, TunnelError>,
}

/// The permits of one dial, which it keeps until it ends. One attempt runs without a permit.
struct Permits<'a> {
    parallel: &'a Semaphore,
    held: Vec<SemaphorePermit<'a>>,
}

impl Permits<'_> {
    /// Makes room for one attempt beside the `running` ones. Returns `false` if no permit is free.
    fn try_reserve(&mut self, running: usize) -> bool {
        if running > self.held.len()
            && let Ok(permit) = self.parallel.try_acquire()
        {
            self.held.push(permit);
        }
        running <= self.held.len()
    }
}

/// Calls `attempt` with 0, 1 and so on, until one attempt reaches the destination. Otherwise returns
/// the error of the first attempt, however long that takes. Each attempt that runs in addition to
/// another needs one of the `parallel` permits.
pub(super) async fn repeat<T, F: Future<Output = Result<T, TunnelError>>>(
    parallel: &Semaphore,
    attempt: impl Fn(usize) -> F,
) -> Result<T, TunnelError> {
    let began = Instant::now();
    let mut running = FuturesUnordered::new();
    let mut started = 0;
    let mut permits = Permits { parallel, held: Vec::new() };
    let mut first_error = None;

    loop {
        let in_time = began.elapsed() < RETRY_PERIOD;
        let is_first = started == 0;
        let wants_attempt = is_first || (in_time && started < MAX_ATTEMPTS);
        if wants_attempt && permits.try_reserve(running.len()) {
            let outcome = attempt(started);
            running.push(async move { Finished { is_first, outcome: outcome.await } });
            started += 1;
        }

        let gives_up = running.is_empty() || !in_time;
        if gives_up && let Some(error) = first_error.take() {
            return Err(error);
        }

        tokio::select! {
            biased;
            Some(Finished { is_first, outcome }) = running.next() => match outcome {
                // The destination itself has answered.
                Ok(_) | Err(TunnelError::Refused) => return outcome,
                // Another agent may have a route to the destination.
                Err(error @ TunnelError::Destination { .. }) if is_first => first_error = Some(error),
                Err(error) if is_first => return Err(error),
                // Only the first attempt's error is reported.
                Err(_) => {}
            },
            () = sleep(ATTEMPT_DELAY) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::io::{DuplexStream, duplex};

    use super::*;

    /// A delay in milliseconds, and the response that follows it.
    type Answer = (u64, &'static str);

    const WORKS: Answer = (10, "200 Connection Established\r\n\r\n");
    const SLOW: Answer = (9000, WORKS.1);
    const STALLED: Answer = (10_000, "504 Gateway Timeout\r\n\r\n");
    const DROPPED: Answer = (5000, STALLED.1);
    const NO_ROUTE: Answer = (10, "502 Bad Gateway\r\n\r\nconnect: no route to host");
    const REFUSED: Answer = (10, "502 Bad Gateway\r\n\r\nconnect: connection refused");
    const NO_AGENT: Answer = (10, "500 Internal Server Error\r\n\r\n");

    async fn fake_server(mut stream: DuplexStream, (delay, response): Answer) -> io::Result<()> {
        read_head(&mut stream).await?;
        sleep(Duration::from_millis(delay)).await;
        stream.write_all(format!("HTTP/1.1 {response}").as_bytes()).await
    }

    /// Returns whether a dial succeeds, its attempts and its milliseconds. The last answer repeats.
    async fn dial(permits: usize, answers: &[Answer]) -> (bool, usize, u128) {
        let (parallel, attempts, began) = (Semaphore::new(permits), Cell::new(0), Instant::now());
        let attempt = |number: usize| {
            attempts.set(attempts.get() + 1);
            let (client, server) = duplex(1024);
            tokio::spawn(fake_server(server, answers[number.min(answers.len() - 1)]));
            async move { request(client, "10.244.0.9:443").await.unwrap() }
        };

        let succeeded = repeat(&parallel, attempt).await.is_ok();
        assert_eq!(parallel.available_permits(), permits);
        (succeeded, attempts.get(), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_stream_or_an_agent_without_a_route_is_bypassed() {
        assert_eq!(dial(9, &[STALLED, WORKS]).await, (true, 2, 510));
        assert_eq!(dial(9, &[NO_ROUTE, WORKS]).await, (true, 2, 20));
        assert_eq!(dial(9, &[NO_ROUTE, DROPPED, NO_AGENT, WORKS]).await, (true, 4, 530));
    }

    #[tokio::test(start_paused = true)]
    async fn a_definite_answer_ends_the_dial() {
        assert_eq!(dial(9, &[WORKS]).await, (true, 1, 10));
        assert_eq!(dial(9, &[REFUSED]).await, (false, 1, 10));
        assert_eq!(dial(9, &[NO_AGENT]).await, (false, 1, 10));
        assert_eq!(dial(9, &[STALLED, REFUSED]).await, (false, 2, 510));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_first_attempt_is_not_abandoned() {
        for others in [SLOW, NO_ROUTE, DROPPED, NO_AGENT] {
            assert_eq!(dial(9, &[SLOW, others]).await, (true, MAX_ATTEMPTS, 9000), "{others:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_time_and_connections_are_bounded() {
        assert_eq!(dial(0, &[NO_ROUTE]).await, (false, MAX_ATTEMPTS, 80));
        assert_eq!(dial(9, &[DROPPED]).await, (false, MAX_ATTEMPTS, 5000));
        assert_eq!(dial(9, &[NO_ROUTE, STALLED]).await, (false, MAX_ATTEMPTS, 5010));
        assert_eq!(dial(2, &[STALLED]).await, (false, 3, 10_000));
    }
}
