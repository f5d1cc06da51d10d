//! Starts the tasks of one proxy, and tells the supervisor what it knows.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use base_status::{State, StatusRegistry};
use net::proxy::{Monitor, ProxyWatch};
use net::tls::TlsFiles;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

use crate::call::Forwarder;
use crate::members::{Endpoint, MemberBackends, Members};
use crate::probe::{Confirmed, ProbeError};
use crate::router::Router;
use crate::{route, server};

/// The settings of the proxy for one etcd cluster.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Where the members are.
    pub endpoints: Vec<Endpoint>,
    /// The client certificate and etcd's CAs. They may change at any time.
    pub files: TlsFiles,
    /// The key that the probes read. It need not exist.
    pub probe_key: String,
    /// The key that kube-apiserver's health checks read.
    pub health_key: String,
    /// Receives the state of the members. No probe is sent while it says that the instance sleeps.
    pub registry: StatusRegistry,
    /// The name of that state among the registry's details.
    pub detail: String,
}

/// A running proxy. Dropping it ends all calls.
#[derive(Debug)]
pub struct Proxy {
    forwarder: Rc<Forwarder>,
    monitor: Monitor,
    registry: StatusRegistry,
    _tasks: JoinSet<!>,
}

/// What the proxy knows about the members.
#[derive(Debug, Clone)]
pub struct ProxyHandle {
    /// The results of the probes.
    pub watch: ProxyWatch,
    forwarder: Rc<Forwarder>,
    registry: StatusRegistry,
}

impl Proxy {
    /// Forwards the calls of every client of `listener`, which must be private to the API server's user.
    /// `observer` receives the result of each probe. Must be called in a `LocalSet`.
    pub fn start(
        listener: UnixListener,
        settings: Settings,
        observer: impl Fn(&Result<Confirmed, ProbeError>) + 'static,
    ) -> Self {
        let Settings { endpoints, files, probe_key, health_key, registry, detail } = settings;
        let members = Rc::new(Members::default());
        let backends = MemberBackends {
            endpoints,
            files,
            probe_key,
            registry: registry.clone(),
            members: Rc::clone(&members),
            observer,
        };
        let reporter = registry.clone();
        let monitor = Monitor::start("etcd member", backends, move |line| reporter.detail(&detail, line));

        let router = Router { members, routing: monitor.routing.clone(), last_used: Cell::new(None) };
        let forwarder = Rc::new(Forwarder::new(router, health_key));

        let mut tasks = JoinSet::new();
        tasks.spawn_local(server::serve(listener, Rc::clone(&forwarder)));
        let leaving = Rc::clone(&forwarder);
        tasks.spawn_local(async move { leaving.router.leave_members().await });
        Self { forwarder, monitor, registry, _tasks: tasks }
    }

    /// Returns a handle that does not keep the probes or the socket alive.
    pub fn handle(&self) -> ProxyHandle {
        ProxyHandle {
            watch: self.monitor.watch(),
            forwarder: Rc::clone(&self.forwarder),
            registry: self.registry.clone(),
        }
    }

    /// Gives the next API server new connections. Behind a load balancer, the old ones may lead to a member
    /// that the probes do not see.
    pub fn retire_connections(&self) {
        for link in self.forwarder.router.members.links() {
            link.retire_connections();
        }
    }
}

impl ProxyHandle {
    /// Returns the best member that serves, and the name in its certificate. During sleep, that is unknown.
    pub fn serving_member(&self) -> Option<(SocketAddr, String)> {
        let router = &self.forwarder.router;
        let routing = router.routing.borrow();
        if !routing.serving || self.registry.document().state == State::Asleep {
            return None;
        }

        let address = *route::candidates(&routing, router.last_used.get(), Duration::MAX).first()?;
        Some((address, router.members.link(address)?.target.server_name.to_str().into_owned()))
    }

    /// Returns whether etcd had only one member when it last served.
    pub fn is_single_member(&self) -> bool {
        self.forwarder.router.members.is_single.get()
    }

    /// Returns whether etcd has one member, which has begun a graceful stop `within` this time.
    pub fn has_only_member_stopped(&self, within: Duration) -> bool {
        let stopped_at = self.forwarder.router.members.stopped_at.get();
        self.is_single_member() && stopped_at.is_some_and(|at| at.elapsed() < within)
    }
}
