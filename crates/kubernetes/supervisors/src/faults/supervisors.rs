//! Connects the real decisions and their drivers to the fakes.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use base_names::Serving;
use base_names::timings::LeaseTimings;
use base_names::timings::health::{PROBE_INTERVAL, READ_TIMEOUT};
use base_status::State;
use etcd_proxy::route;
use futures_util::future::{FutureExt as _, LocalBoxFuture};
use net::proxy::{BackendState, Backends, LookupError, Monitor, ProxyWatch, Resolved};
use supervisor_runtime::lifecycle::Timings;
use supervisor_runtime::probes::health::HealthResponse;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::health::decision::Probe;
use crate::apiserver::health::probes::{Probes, Surroundings};
use crate::controllers::backend::ApiServerView;
use crate::controllers::proxy;
use crate::faults::fakes::{CONTROLLER, Event, Fakes, STEP, address};

/// Starts the supervisors and proxies of both API servers, and the controller's proxy. `offset`
/// shifts the polls of the first API server against the other processes.
pub(super) fn start(fakes: &Rc<Fakes>, offset: Duration) {
    for (server, offset) in [offset, Duration::ZERO].into_iter().enumerate() {
        let monitor = Monitor::start("member", Members(Rc::clone(fakes)), |_| {});
        spawn_local(supervise(ApiServer { fakes: Rc::clone(fakes), server, etcd: monitor.watch() }, offset));
        spawn_local(route_calls(Rc::clone(fakes), server, monitor));
    }

    let backends = ApiServers { fakes: Rc::clone(fakes), created: Instant::now() };
    let monitor = Monitor::start("API server", backends, |_| {});
    spawn_local(controller(Rc::clone(fakes), monitor));
}

/// Polls an API server as the lifecycle does.
async fn supervise(surroundings: ApiServer, offset: Duration) {
    let fakes = Rc::clone(&surroundings.fakes);
    let server = surroundings.server;
    let registry = &fakes.registries[server];
    let probes = Probes::new(surroundings, registry.clone());
    registry.enter(State::Running, "ready");
    sleep(offset).await;

    loop {
        let pause = sleep(PROBE_INTERVAL);
        let (health, _) = timeout(Timings::default().probe_timeout, probes.poll()).await.unwrap();
        fakes.delay(|it| it.supervisors).await;
        // A slow child has runnable threads. `is_normal` excludes an idle one (0) and a frozen one.
        let is_runnable = fakes.situation().api_servers[server].is_normal();
        registry.signal(|it| it.busy = is_runnable && !health.alive.passed());
        fakes.is_alive[server].set(health.alive.passed());
        registry.readiness(health.ready);
        pause.await;
    }
}

/// Routes an API server's calls and its watches, as its proxy does.
async fn route_calls(fakes: Rc<Fakes>, server: usize, monitor: Monitor) {
    let mut last_used = None;
    let mut watched = None;
    let mut preference = (monitor.routing.borrow().preference, Instant::now());
    let mut next_request = Instant::now();
    let mut open_calls: Vec<(SocketAddr, AbortOnDropHandle<()>)> = Vec::new();

    loop {
        sleep(STEP).await;
        let routing = monitor.routing.borrow().clone();
        if routing.preference != preference.0 {
            preference = (routing.preference, Instant::now());
        }

        let chosen = route::candidates(&routing, last_used, Duration::ZERO).first().copied();
        last_used = chosen.or(last_used);
        fakes.connections[server].set(chosen.map(|it| usize::from(it.port())));
        fakes.lost_members[server].replace(routing.lost.clone());

        open_calls.retain(|(_, call)| !call.is_finished());
        if open_calls.extract_if(.., |(member, _)| routing.lost.contains(member)).count() > 0 {
            fakes.record(Event::Closed(server));
        }

        let must_leave = |member| {
            routing.lost.contains(&member) || route::watches_leave(&routing, member, preference.1.elapsed())
        };
        if watched.take_if(|(member, _)| must_leave(*member)).is_some() {
            fakes.record(Event::WatchesMoved(server));
        }

        if let Some(&member) = route::watch_candidates(&routing, last_used, Duration::ZERO).first() {
            watched.get_or_insert_with(|| (member, monitor.usage.connected(member)));
        }
        let Some(member) = chosen else { continue };

        // An API server forwards the Lease renewals of four controllers.
        if Instant::now() >= next_request {
            next_request = Instant::now() + LeaseTimings::UPSTREAM.retry_period / 4;
            let (fakes, last_received) = (Rc::clone(&fakes), monitor.usage.connected(member));
            let call = spawn_local(async move {
                fakes.read(|| Some(usize::from(member.port())), 60).await;
                last_received.set(Instant::now());
            });
            open_calls.push((member, AbortOnDropHandle::new(call)));
        }
    }
}

/// Keeps the controller's connection open, and sends requests at the rate of its Lease renewals.
async fn controller(fakes: Rc<Fakes>, mut monitor: Monitor) {
    sleep(15 * PROBE_INTERVAL).await;
    loop {
        let chosen = monitor.routing.borrow().usable[0];
        let server = usize::from(chosen.port());
        let last_received = monitor.usage.connected(chosen);
        fakes.connections[CONTROLLER].set(Some(server));

        let pause = LeaseTimings::UPSTREAM.retry_period;
        while timeout(pause, monitor.routing.wait_for(|it| it.lost.contains(&chosen))).await.is_err() {
            let fakes = Rc::clone(&fakes);
            let last_received = Rc::downgrade(&last_received);
            spawn_local(async move {
                fakes.livez(server).await;
                fakes.read(fakes.call(server), 60).await;
                last_received.upgrade().inspect(|it| it.set(Instant::now()));
            });
        }

        fakes.connections[CONTROLLER].take();
        fakes.record(Event::Closed(CONTROLLER));
    }
}

fn resolved(count: usize) -> Resolved<usize> {
    Resolved { replicas: (0..count).map(|it| (address(it), it)).collect(), unanswered: Vec::new() }
}

/// The etcd members, as backends of an API server's proxy.
struct Members(Rc<Fakes>);

impl Backends for Members {
    type Backend = usize;
    type Connection = ();

    async fn resolve(&self) -> Result<Resolved<usize>, LookupError> {
        Ok(resolved(3))
    }

    async fn probe(&self, _: SocketAddr, &member: &usize, cached: Option<()>) -> (BackendState, Option<()>) {
        self.0.record(Event::EtcdProbe);
        if cached.is_none() {
            self.0.record(Event::Handshake);
        }
        let state = match self.0.read(|| Some(member), READ_TIMEOUT.as_secs()).await {
            true if self.0.situation().etcd_denies_proxies => BackendState::NotServing(String::new()),
            true if self.0.situation().leader == Some(member) => BackendState::Leader,
            true => BackendState::Serving,
            false => BackendState::Unresponsive(String::new()),
        };
        (state, Some(()))
    }
}

/// What the probes of one API server see.
struct ApiServer {
    fakes: Rc<Fakes>,
    server: usize,
    etcd: ProxyWatch,
}

impl Surroundings for ApiServer {
    async fn probe(&self, probe: Probe) -> HealthResponse {
        let request = match probe {
            Probe::Readyz => self.fakes.readyz(self.server).boxed_local(),
            Probe::Object => self.fakes.object(self.server).boxed_local(),
            Probe::Livez => self.fakes.livez(self.server).boxed_local(),
        };
        self.fakes.probe(Timings::default().liveness_timeout, request).await
    }

    async fn find_replica(&self, least: Serving) -> bool {
        self.fakes.status(1 - self.server).await.serves(least)
    }

    fn etcd_stalls(&self) -> bool {
        self.etcd.is_stalled()
    }

    fn etcd_is_single(&self) -> bool {
        self.fakes.situation().has_one_member
    }

    fn restart(&self, _why: &str) {
        self.fakes.record(Event::Restart(self.server));
    }

    fn main_client(&self) -> Option<String> {
        None
    }
}

/// The API servers, as backends of the controller's proxy.
struct ApiServers {
    fakes: Rc<Fakes>,
    /// The origin of the times in each [`ApiServerView`].
    created: Instant,
}

impl Backends for ApiServers {
    type Backend = usize;
    /// The view, and the request for /readyz that is still open.
    type Connection = (ApiServerView, Option<LocalBoxFuture<'static, HealthResponse>>);

    async fn resolve(&self) -> Result<Resolved<usize>, LookupError> {
        Ok(resolved(2))
    }

    async fn probe(
        &self,
        _: SocketAddr,
        &server: &usize,
        cached: Option<Self::Connection>,
    ) -> (BackendState, Option<Self::Connection>) {
        let (mut view, mut open) = cached.unwrap_or_default();
        let fakes = Rc::clone(&self.fakes);
        let request = async move { fakes.probe(READ_TIMEOUT, fakes.readyz(server)).await };
        let readyz = async |wait| {
            let request = open.get_or_insert_with(|| spawn_local(request).map(Result::unwrap).boxed_local());
            timeout(wait, request).await.ok().inspect(|_| open = None)
        };
        let state =
            proxy::update(&mut view, self.created.elapsed(), self.fakes.status(server).map(Some), readyz)
                .await;
        (state, Some((view, open)))
    }
}
