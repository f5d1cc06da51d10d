//! Fakes of etcd, kube-apiserver and their connections. They only respond as late as the script says.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use base_names::Component;
use base_status::{StatusDocument, StatusRegistry};
use supervisor_runtime::probes::health::HealthResponse;
use tokio::time::{Instant, sleep, timeout};

/// The resolution of the simulation.
pub(super) const STEP: Duration = Duration::from_millis(50);
/// The delay of a process that never responds.
pub(super) const FROZEN: f64 = f64::INFINITY;
pub(super) const HEALTHY: Situation = Situation {
    members: [0.0; 3],
    leader: Some(0),
    has_one_member: false,
    api_servers: [0.0; 2],
    cannot_read: [false; 2],
    supervisors: 0.0,
    etcd_denies: [false; 2],
    etcd_denies_proxies: false,
    rejects_certificates: false,
};

/// The state of all processes at one moment. The numbers are mean delays in seconds. Each response
/// takes 0.5 to 1.5 times as long.
#[derive(Debug, Clone, Copy)]
pub(super) struct Situation {
    pub(super) members: [f64; 3],
    /// The etcd member that leads, or `None` while etcd has no leader.
    pub(super) leader: Option<usize>,
    /// Whether the API servers know etcd as a single member. `leader: None` then means that it is away.
    pub(super) has_one_member: bool,
    pub(super) api_servers: [f64; 2],
    /// Whether an API server passes /readyz, but cannot read objects.
    pub(super) cannot_read: [bool; 2],
    pub(super) supervisors: f64,
    /// Whether etcd denies all requests of an API server.
    pub(super) etcd_denies: [bool; 2],
    /// Whether etcd denies the reads with which the API servers' proxies probe it.
    pub(super) etcd_denies_proxies: bool,
    /// Whether the API servers answer 401 to the probes of their supervisors and of the controller.
    pub(super) rejects_certificates: bool,
}

/// What the health checks do to the children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    ApiServerProbe,
    EtcdProbe,
    Handshake,
    Restart(usize),
    /// A proxy has closed the connection of this client, or has ended its open calls.
    Closed(usize),
    /// The watches of this API server have resumed on another member.
    WatchesMoved(usize),
}

/// The index of the controller among the clients. The API servers come first.
pub(super) const CONTROLLER: usize = 2;

/// The simulated processes of one run.
pub(super) struct Fakes {
    /// Returns the situation at a time, in seconds since the start of the fault.
    script: Box<dyn Fn(f64) -> Situation>,
    fault_at: Instant,
    random: Cell<u32>,
    pub(super) registries: [StatusRegistry; 2],
    /// The backend that gets each client's next request, or `None` while that waits.
    pub(super) connections: [Cell<Option<usize>>; 3],
    /// The members to which the proxy of each API server ends all calls.
    pub(super) lost_members: [RefCell<Vec<SocketAddr>>; 2],
    pub(super) is_alive: [Cell<bool>; 2],
    pub(super) events: RefCell<Vec<(f64, Event)>>,
}

/// Returns the address of a backend. Its port is the backend's index.
pub(super) fn address(backend: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], u16::try_from(backend).unwrap()))
}

impl Fakes {
    pub(super) fn new(script: impl Fn(f64) -> Situation + 'static, fault_at: Instant, seed: u32) -> Self {
        Self {
            script: Box::new(script),
            fault_at,
            random: Cell::new(seed),
            registries: ["0", "1"].map(|name| StatusRegistry::new(name, Component::KubeApiserver, "0")),
            connections: Default::default(),
            lost_members: Default::default(),
            is_alive: Default::default(),
            events: RefCell::default(),
        }
    }

    /// Returns the seconds since the start of the fault, which are negative before it.
    pub(super) fn time(&self) -> f64 {
        // Both differences stop at zero, so only one of them counts.
        self.fault_at.elapsed().as_secs_f64() - (self.fault_at - Instant::now()).as_secs_f64()
    }

    pub(super) fn situation(&self) -> Situation {
        if self.time() < 0.0 { HEALTHY } else { (self.script)(self.time()) }
    }

    pub(super) fn record(&self, event: Event) {
        self.events.borrow_mut().push((self.time(), event));
    }

    /// Waits until the delay is finite, and then for that time.
    pub(super) async fn delay(&self, of: impl Fn(Situation) -> f64) {
        while of(self.situation()).is_infinite() {
            sleep(STEP).await;
        }
        // A linear congruential generator, so that a seed always gives the same run.
        self.random.update(|it| it.wrapping_mul(1_664_525).wrapping_add(1_013_904_223));
        let factor = 0.5 + f64::from(self.random.get()) / f64::from(u32::MAX);
        sleep(Duration::from_secs_f64(0.002 + of(self.situation()) * factor)).await;
    }

    /// Begins a read by an API server, and returns a function for its member. A read stays with its member
    /// until the proxy ends it, and the API server sends it again.
    pub(super) fn call(&self, server: usize) -> impl Fn() -> Option<usize> {
        let member = Cell::new(None);
        move || {
            if member.get().is_none_or(|it| self.lost_members[server].borrow().contains(&address(it))) {
                member.set(self.connections[server].get());
            }
            member.get()
        }
    }

    /// Returns whether a linearizable read succeeds within `seconds`. `member` returns the etcd
    /// member that has the read. It is called repeatedly, because that can change.
    pub(super) async fn read(&self, member: impl Fn() -> Option<usize>, seconds: u64) -> bool {
        let delay = |it: Situation| {
            member().filter(|_| it.leader.is_some()).map_or(FROZEN, |member| it.members[member])
        };
        timeout(Duration::from_secs(seconds), self.delay(delay)).await.is_ok()
    }

    pub(super) async fn livez(&self, server: usize) -> HealthResponse {
        self.delay(|it| it.api_servers[server]).await;
        if self.situation().rejects_certificates {
            HealthResponse::Other(401)
        } else {
            HealthResponse::Healthy
        }
    }

    pub(super) async fn readyz(&self, server: usize) -> HealthResponse {
        if let rejection @ HealthResponse::Other(_) = self.livez(server).await {
            return rejection;
        }
        let is_allowed = !self.situation().etcd_denies[server];
        let has_read = is_allowed && self.read(self.call(server), 2).await;
        if has_read { HealthResponse::Healthy } else { HealthResponse::Failing(vec!["etcd".to_owned()]) }
    }

    /// Answers the probe that reads an object from etcd.
    pub(super) async fn object(&self, server: usize) -> HealthResponse {
        if let rejection @ HealthResponse::Other(_) = self.livez(server).await {
            return rejection;
        }
        if self.situation().etcd_denies[server] {
            return HealthResponse::Other(500);
        }

        let call = self.call(server);
        let member = || call().filter(|_| !self.situation().cannot_read[server]);
        match self.read(member, 5).await {
            true => HealthResponse::Healthy,
            false if self.random.get().is_multiple_of(3) => HealthResponse::Unreachable("closed".to_owned()),
            false => HealthResponse::Other(504),
        }
    }

    pub(super) async fn status(&self, server: usize) -> StatusDocument {
        self.delay(|it| it.supervisors).await;
        self.registries[server].document()
    }

    /// Counts a health request to an API server. If it is canceled or times out, it loses its connection.
    pub(super) async fn probe(
        &self,
        limit: Duration,
        request: impl Future<Output = HealthResponse>,
    ) -> HealthResponse {
        /// Records a new handshake when it is dropped, unless the response has arrived and emptied
        /// it.
        struct Open<'a>(Option<&'a Fakes>);
        impl Drop for Open<'_> {
            fn drop(&mut self) {
                self.0.inspect(|it| it.record(Event::Handshake));
            }
        }

        self.record(Event::ApiServerProbe);
        let mut open = Open(Some(self));
        let Ok(response) = timeout(limit, request).await else { return HealthResponse::TimedOut };
        open.0.take();
        response
    }
}
