//! Finds and probes the members, as the backends of a monitor.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};

use base_names::timings::health::LATE_AFTER;
use base_status::StatusRegistry;
use http::Uri;
use http::uri::{Authority, Scheme};
use net::proxy::{BackendState, Backends, LookupError, Resolved, Usage, resolve_all};
use net::tls::TlsFiles;
use supervisor_runtime::ReplicaService;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::connection::Target;
use crate::link::Link;
use crate::probe::{Confirmed, ProbeError, Prober};

const HTTPS_PORT: u16 = 443;

/// The address of one or more members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    server_name: ServerName<'static>,
    authority: Authority,
    /// Each of its addresses counts as a member.
    addresses: ReplicaService,
}

impl Endpoint {
    /// Parses `https://HOST:PORT`. Returns `None` for anything else.
    ///
    /// Certificates are verified for the host. The members are at its addresses, or at those of `replicas`.
    pub fn parse(url: &str, replicas: Option<&ReplicaService>) -> Option<Self> {
        let url: Uri = url.parse().ok()?;
        if url.scheme() != Some(&Scheme::HTTPS) {
            return None;
        }

        let host = url.host()?;
        let host_and_port = format!("{host}:{}", url.port_u16().unwrap_or(HTTPS_PORT));
        let addresses = match replicas {
            Some(replicas) => replicas.clone(),
            None => host_and_port.parse().ok()?,
        };
        let server_name = host.trim_matches(['[', ']']).to_owned().try_into().ok()?;
        Some(Self { server_name, authority: host_and_port.parse().ok()?, addresses })
    }
}

/// What the probes share with the calls.
#[derive(Debug, Default)]
pub(crate) struct Members {
    /// The monitor keeps a link alive for as long as it probes that address.
    links: RefCell<BTreeMap<SocketAddr, Weak<Link>>>,
    /// The member that has last confirmed a read at each address.
    ids: RefCell<BTreeMap<SocketAddr, u64>>,
    /// Whether all addresses led to one member when a probe last passed.
    pub(crate) is_single: Cell<bool>,
    /// When any member has last announced its stop.
    pub(crate) stopped_at: Rc<Cell<Option<Instant>>>,
    pub(crate) usage: Rc<Usage>,
    /// Notifies all waiters when a probe has ended.
    pub(crate) probed: Notify,
    /// Has a receiver for each call that waits for a member.
    pub(crate) waiting_calls: watch::Sender<()>,
    /// Notifies all waiters when a call begins to wait.
    pub(crate) call_waits: Notify,
}

impl Members {
    pub(crate) fn link(&self, address: SocketAddr) -> Option<Rc<Link>> {
        self.links.borrow().get(&address)?.upgrade()
    }

    pub(crate) fn links(&self) -> Vec<Rc<Link>> {
        self.links.borrow().values().filter_map(Weak::upgrade).collect()
    }

    fn add(&self, target: Target) -> Rc<Link> {
        let link = Rc::new(Link::new(target));

        let mut links = self.links.borrow_mut();
        links.retain(|_, it| it.strong_count() > 0);
        links.insert(link.target.address, Rc::downgrade(&link));
        link
    }

    fn record_member(&self, address: SocketAddr, id: u64) {
        let mut ids = self.ids.borrow_mut();
        ids.insert(address, id);
        ids.retain(|address, _| self.link(*address).is_some());
        self.is_single.set(ids.values().collect::<BTreeSet<_>>().len() == 1);
    }
}

/// The lookups and probes of one proxy. `Observer` receives the result of each probe.
pub(crate) struct MemberBackends<Observer> {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) files: TlsFiles,
    pub(crate) probe_key: String,
    pub(crate) registry: StatusRegistry,
    pub(crate) members: Rc<Members>,
    pub(crate) observer: Observer,
}

impl<Observer: Fn(&Result<Confirmed, ProbeError>)> MemberBackends<Observer> {
    fn new_prober(&self, address: SocketAddr, endpoint: &Endpoint) -> Prober {
        Prober::new(self.members.add(Target {
            address,
            server_name: endpoint.server_name.clone(),
            authority: endpoint.authority.clone(),
            files: self.files.clone(),
            usage: Rc::clone(&self.members.usage),
            stopped_at: Rc::clone(&self.members.stopped_at),
        }))
    }
}

impl<Observer: Fn(&Result<Confirmed, ProbeError>)> Backends for MemberBackends<Observer> {
    type Backend = Endpoint;
    type Connection = Prober;

    async fn resolve(&self) -> Result<Resolved<Endpoint>, LookupError> {
        // A deleted Pod has no address, and the remaining members may have a quorum.
        resolve_all(self.endpoints.iter().map(|it| (it.clone(), it.addresses.resolve()))).await
    }

    fn usage(&self) -> Rc<Usage> {
        Rc::clone(&self.members.usage)
    }

    /// A child that falls asleep still sends its last calls.
    async fn until_needed(&self) {
        if self.members.waiting_calls.receiver_count() > 0 {
            return;
        }
        tokio::select! {
            () = self.registry.until_awake() => {}
            () = self.members.call_waits.notified() => {}
        }
    }

    async fn probe(
        &self,
        address: SocketAddr,
        endpoint: &Endpoint,
        cached: Option<Prober>,
    ) -> (BackendState, Option<Prober>) {
        let mut prober = cached.unwrap_or_else(|| self.new_prober(address, endpoint));
        let began = Instant::now();
        let result = Box::pin(prober.probe(&self.probe_key)).await;
        (self.observer)(&result);

        let state = match result {
            Ok(Confirmed { member, leads, .. }) => {
                self.members.record_member(address, member);
                prober.link.connect_ahead();
                if leads { BackendState::Leader } else { BackendState::Serving }
            }
            Err(error) if began.elapsed() >= LATE_AFTER => BackendState::Unresponsive(error.to_string()),
            Err(error) => BackendState::NotServing(error.to_string()),
        };

        // The monitor publishes its routing before any of these waiters runs.
        self.members.probed.notify_waiters();
        (state, Some(prober))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the name in the certificate, and what is resolved.
    fn parsed(url: &str, replicas: Option<&str>) -> Option<[String; 2]> {
        let endpoint = Endpoint::parse(url, replicas.map(|it| it.parse().unwrap()).as_ref())?;
        Some([endpoint.server_name.to_str().into_owned(), endpoint.addresses.to_string()])
    }

    #[test]
    fn members_are_verified_for_the_host_of_the_url() {
        assert_eq!(parsed("https://127.0.0.1:2379", None).unwrap(), ["127.0.0.1", "127.0.0.1:2379"]);
        assert_eq!(parsed("https://[::1]:2389/", None).unwrap(), ["::1", "[::1]:2389"]);
        assert_eq!(parsed("https://etcd", None).unwrap(), ["etcd", "etcd:443"]);
        assert_eq!(parsed("https://etcd.n.svc:1", Some("peers:2")).unwrap(), ["etcd.n.svc", "peers:2"]);
    }

    #[test]
    fn a_url_without_https_is_no_endpoint() {
        for wrong in ["http://etcd:2379", "etcd:2379", "unix:///etcd.sock", ""] {
            assert_eq!(parsed(wrong, None), None, "{wrong}");
        }
    }
}
