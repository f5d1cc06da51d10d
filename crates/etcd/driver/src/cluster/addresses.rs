//! The addresses on which the local etcd listens. The supervisor reaches them without DNS.

use std::net::{IpAddr, SocketAddr};

use supervisor_runtime::RuntimeError;

use super::desired::KnownMember;

/// The listen addresses of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) peer: SocketAddr,
    pub(crate) client: SocketAddr,
    pub(crate) http: SocketAddr,
}

impl Addresses {
    /// Takes the peer and client ports from the URLs of `me`.
    pub(crate) fn new(
        me: &KnownMember,
        listen_address: IpAddr,
        http_port: u16,
    ) -> Result<Self, RuntimeError> {
        let at = |port| SocketAddr::new(listen_address, port);
        Ok(Self {
            peer: at(port_of(&me.peer_url)?),
            client: at(port_of(&me.client_url)?),
            http: at(http_port),
        })
    }

    pub(crate) fn all(&self) -> [SocketAddr; 3] {
        [self.peer, self.client, self.http]
    }
}

/// The value for one of etcd's `--listen-*-urls` flags.
pub(crate) fn listen_url(address: SocketAddr) -> String {
    format!("https://{address}")
}

/// The URL at which the supervisor reaches `address`.
pub(crate) fn local_url(address: SocketAddr) -> String {
    format!("https://{}", supervisor_runtime::probes::preflight::local_address(address.ip(), address.port()))
}

fn port_of(url: &str) -> Result<u16, RuntimeError> {
    authority(url).and_then(|authority| authority.rsplit_once(':')?.1.parse().ok()).ok_or_else(|| {
        RuntimeError::setting(
            format!("{url} is not a URL of the form https://HOST:PORT"),
            "correct peers.etcd.replicas",
        )
    })
}

/// The `HOST:PORT` part of a URL.
pub(crate) fn authority(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    Some(rest.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_come_from_the_members_urls() {
        let member = |peer: &str| KnownMember {
            name: "etcd-0".into(),
            peer_url: peer.into(),
            client_url: "https://[::1]:2379/".into(),
            health_url: None,
        };
        let addresses_of = |peer| Addresses::new(&member(peer), "0.0.0.0".parse().unwrap(), 2381);
        let addresses = addresses_of("https://etcd-0.etcd:2380").unwrap();
        assert_eq!(addresses.all().map(|address| address.port()), [2380, 2379, 2381]);
        assert_eq!(listen_url(addresses.client), "https://0.0.0.0:2379");
        assert_eq!(local_url(addresses.client), "https://127.0.0.1:2379");
        for wrong in ["etcd-0:2380", "https://etcd-0", "https://etcd-0:x"] {
            let error = addresses_of(wrong).unwrap_err().to_string();
            assert!(error.contains(wrong) && error.contains("peers.etcd.replicas"), "{error}");
        }
    }
}
