//! Clients that repeat one request, and record each.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use futures_util::future::join_all;
use futures_util::io::{copy_buf, sink};
use http::Request;
use http::header::{ACCEPT, CONTENT_TYPE};
use kube::Client;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::proxy::servers::Server;
use crate::sample::Sample;

pub(super) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// What a client repeats.
#[derive(Clone, Copy)]
pub(super) enum Work {
    /// An update of the client's own small ConfigMap.
    Write,
    /// A GET of this path.
    Read(&'static str),
}

/// Clients of one API server. Each has its own connection, and waits for its response.
pub(super) struct Clients {
    name: String,
    connections: Vec<Client>,
    work: Work,
}

/// One request.
pub(super) struct Sent {
    pub(super) ended: SystemTime,
    took: Duration,
    pub(super) succeeded: bool,
}

/// All requests of a run, in the order of their ends.
pub(super) struct Run(pub(super) Vec<Sent>);

impl Clients {
    /// Connects `count` clients. `name` keeps their objects apart from those of others.
    pub(super) async fn connect(server: &Server, name: &str, count: usize, work: Work) -> Result<Self> {
        let connections = (0..count).map(|_| server.client()).collect::<Result<_>>()?;
        let connected = Self { name: name.to_owned(), connections, work };
        for number in 0..count {
            connected.send(number).await?;
        }
        Ok(connected)
    }

    /// Sends requests while `action` runs. Each client pauses for `pause` after a response.
    pub(super) async fn during<T>(&self, pause: Duration, action: impl Future<Output = T>) -> (Run, T) {
        let stop = CancellationToken::new();
        let began = Instant::now();
        let repeat = async |number: usize| {
            // The clients take turns, so that the requests arrive evenly.
            let turn = began + pause.mul_f64(number as f64 / self.connections.len() as f64);
            stop.run_until_cancelled(sleep_until(turn)).await;

            let mut sent = Vec::new();
            while !stop.is_cancelled() {
                let sent_at = Instant::now();
                let succeeded = self.send(number).await.is_ok();
                sent.push(Sent { ended: SystemTime::now(), took: sent_at.elapsed(), succeeded });
                if !pause.is_zero() {
                    stop.run_until_cancelled(sleep(pause)).await;
                }
            }
            sent
        };
        let act = async {
            let _stops_the_clients = stop.drop_guard_ref();
            action.await
        };

        let (sent, result) = tokio::join!(join_all((0..self.connections.len()).map(repeat)), act);
        let mut all: Vec<Sent> = sent.into_iter().flatten().collect();
        all.sort_by_key(|it| it.ended);
        (Run(all), result)
    }

    /// Returns the successful requests per second of clients that never pause.
    pub(super) async fn peak_rate(&self, time: Duration) -> f64 {
        let began = Instant::now();
        let (run, ()) = self.during(Duration::ZERO, sleep(time)).await;
        (run.0.len() - run.failures()) as f64 / began.elapsed().as_secs_f64()
    }

    async fn send(&self, number: usize) -> Result<()> {
        let request = match self.work {
            // JSON would cost the API server more than the read from etcd does.
            Work::Read(path) => {
                Request::get(path).header(ACCEPT, "application/vnd.kubernetes.protobuf").body(Vec::new())?
            }
            Work::Write => {
                let name = format!("{}-{number}", self.name);
                let data = json!({"time": format!("{:?}", SystemTime::now())});
                let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
                Request::patch(format!("{CONFIG_MAPS}/{name}?fieldManager=benchmark"))
                    .header(CONTENT_TYPE, "application/apply-patch+yaml")
                    .body(serde_json::to_vec(&map)?)?
            }
        };

        copy_buf(self.connections[number].request_stream(request).await?, &mut sink()).await?;
        Ok(())
    }
}

impl Run {
    pub(super) fn failures(&self) -> usize {
        self.0.iter().filter(|it| !it.succeeded).count()
    }

    /// Returns the duration of each request, in seconds.
    pub(super) fn durations(&self) -> Sample {
        Sample(self.0.iter().map(|it| it.took.as_secs_f64()).collect())
    }

    /// Returns the longest time between two successes, in seconds.
    pub(super) fn longest_gap(&self) -> f64 {
        let successes: Vec<_> = self.0.iter().filter(|it| it.succeeded).map(|it| it.ended).collect();
        let gaps =
            successes.array_windows().map(|[first, next]| next.duration_since(*first).unwrap_or_default());
        gaps.max().unwrap_or_default().as_secs_f64()
    }
}
