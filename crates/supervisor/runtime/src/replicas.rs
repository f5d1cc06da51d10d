//! The other replicas of the component, found anew at each look: a list, or the addresses behind a name.
//! Refuses to remember who they were: Pods come and go.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use net_health::{HealthClient, StatusDocument};
use tokio::time::Instant;

use crate::ReplicaName;

/// A replica that is being replaced has no address for a while, and DNS is behind: only who sees nobody for so long is alone.
const ALONE_AFTER: Duration = Duration::from_secs(5 * 60);

/// Where the other replicas are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Replicas {
    /// At these URLs; there are no others.
    Listed(Vec<String>),
    /// At the addresses of a name that has all of them, ready or not, but for our own.
    Behind {
        /// The name with the addresses of each of them: where Pods have two families, two.
        service: ReplicaName,
        /// All of our own addresses.
        own: Vec<IpAddr>,
    },
}

/// What is known of the other replicas of the component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Others {
    /// There are none.
    None,
    /// None of them is ready.
    NoneReady,
    /// At least one is ready.
    SomeReady {
        /// One that is ready has not taken up yet what it was asked for.
        behind: bool,
    },
}

/// What a replica is to trust: fingerprints of each bundle, by the CA's name.
pub(crate) type Trusted = BTreeMap<&'static str, Vec<String>>;

/// Looks at the others, again and again.
pub(crate) struct Lookout {
    replicas: Replicas,
    health: HealthClient,
    /// For how long nobody else was there; a time without DNS does not count.
    alone_for: Duration,
    /// When we last looked, if nobody else was there.
    alone_at: Option<Instant>,
}

impl Lookout {
    pub(crate) fn new(replicas: Replicas, health: HealthClient) -> Self {
        Self { replicas, health, alone_for: Duration::ZERO, alone_at: None }
    }

    /// How the others are now, and whether those that are ready trust what they are to trust.
    pub(crate) async fn look(&mut self, expected: &Trusted) -> Others {
        let endpoints = match &self.replicas {
            Replicas::Listed(endpoints) if endpoints.is_empty() => return Others::None,
            Replicas::Listed(endpoints) => endpoints.clone(),
            Replicas::Behind { service, own } => {
                let Some(others) = look_up(service, own).await else {
                    // We are behind that name ourselves: that nobody was found says nothing about the others.
                    self.alone_at = None;
                    return Others::NoneReady;
                };
                others
            }
        };
        if endpoints.is_empty() {
            let now = Instant::now();
            self.alone_for += now.duration_since(self.alone_at.replace(now).unwrap_or(now));
            return if self.alone_for >= ALONE_AFTER { Others::None } else { Others::NoneReady };
        }
        (self.alone_for, self.alone_at) = (Duration::ZERO, None);
        let mut others = Others::NoneReady;
        for endpoint in &endpoints {
            if !self.health.is_ready(endpoint).await {
                continue;
            }
            let behind = !expected.is_empty() && self.is_behind(endpoint, expected).await;
            others = Others::SomeReady { behind };
            if behind || expected.is_empty() {
                break;
            }
        }
        others
    }

    /// Who cannot be asked is not waited for.
    async fn is_behind(&self, endpoint: &str, expected: &Trusted) -> bool {
        self.health.status(endpoint).await.is_ok_and(|document| differs(&document, expected))
    }
}

fn differs(document: &StatusDocument, expected: &Trusted) -> bool {
    let in_use = |authority: &str| document.authorities.get(authority).map(|in_use| &in_use.trusted);
    expected.iter().any(|(authority, trusted)| in_use(authority) != Some(trusted))
}

/// The health endpoints behind a name, but for our own; none when it could not be looked up.
async fn look_up(service: &ReplicaName, own: &[IpAddr]) -> Option<Vec<String>> {
    match service.look_up().await {
        Ok(addresses) => {
            let is_own = |ip: IpAddr| own.iter().any(|ours| ours.to_canonical() == ip.to_canonical());
            let others = addresses.iter().filter(|address| !is_own(address.ip()));
            Some(others.map(|address| format!("http://{address}")).collect())
        }
        Err(why) => {
            tracing::debug!(%service, why, "the replicas cannot be looked up");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use net_health::{AuthorityInUse, StatusBoard};

    use super::*;

    fn behind(service: &str, own: &[&str]) -> Replicas {
        let own = own.iter().map(|address| address.parse().unwrap()).collect();
        Replicas::Behind { service: service.parse().unwrap(), own }
    }

    fn lookout(replicas: Replicas) -> Lookout {
        net_tls::install_provider();
        Lookout::new(replicas, HealthClient::new(Duration::from_secs(1)).unwrap())
    }

    #[tokio::test]
    async fn all_of_our_own_addresses_are_left_out() {
        for (service, others) in [
            ("127.0.0.1:8686", vec![]),
            ("[::1]:8686", vec![]),
            ("127.0.0.2:8686", vec!["http://127.0.0.2:8686".to_owned()]),
            ("[::2]:8686", vec!["http://[::2]:8686".to_owned()]),
        ] {
            for own in [["127.0.0.1", "::1"], ["::1", "::ffff:127.0.0.1"]] {
                let own: [IpAddr; 2] = own.map(|address| address.parse().unwrap());
                let found = look_up(&service.parse().unwrap(), &own).await;
                assert_eq!(found.as_ref(), Some(&others), "{service} {own:?}");
            }
        }
    }

    #[test]
    fn behind_is_who_has_another_bundle_in_use_or_tells_of_none() {
        let board = StatusBoard::new("etcd-1", Component::Etcd, "1");
        let expected = Trusted::from([("etcd", vec!["old".to_owned(), "new".to_owned()])]);
        assert!(differs(&board.document(), &expected));
        let trusts = |trusted: &[&str]| AuthorityInUse {
            trusted: trusted.iter().map(ToString::to_string).collect(),
            signed_by: Vec::new(),
        };
        board.authority("etcd", trusts(&["old"]));
        assert!(differs(&board.document(), &expected));
        board.authority("etcd", trusts(&["old", "new"]));
        assert!(!differs(&board.document(), &expected));
        assert!(!differs(&board.document(), &Trusted::new()));
    }

    /// Its connection is refused, as by a replica whose supervisor starts again and again.
    #[tokio::test(start_paused = true)]
    async fn who_is_there_and_not_ready_is_waited_for_without_an_end() {
        let mut lookout = lookout(behind("127.0.0.1:1", &["127.0.0.2"]));
        assert_eq!(lookout.look(&Trusted::new()).await, Others::NoneReady);
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(lookout.look(&Trusted::new()).await, Others::NoneReady);
    }

    #[tokio::test(start_paused = true)]
    async fn who_sees_nobody_else_for_long_is_alone() {
        let mut lookout = lookout(behind("127.0.0.1:1", &["127.0.0.1"]));
        assert_eq!(lookout.look(&Trusted::new()).await, Others::NoneReady);
        tokio::time::advance(Duration::from_secs(299)).await;
        assert_eq!(lookout.look(&Trusted::new()).await, Others::NoneReady);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(lookout.look(&Trusted::new()).await, Others::None);
    }

    /// Nor does an answer that is lost now and then make a single replica wait for ever.
    #[tokio::test(start_paused = true)]
    async fn a_time_without_dns_does_not_make_anybody_alone() {
        let alone = || behind("127.0.0.1:1", &["127.0.0.1"]);
        // A label of 64 characters is refused before any name server is asked.
        let without_dns = || behind(&format!("{}.invalid:1", "n".repeat(64)), &["127.0.0.1"]);
        let mut lookout = lookout(alone());
        for (replicas, seconds, others) in [
            (without_dns(), 3600, Others::NoneReady),
            (without_dns(), 0, Others::NoneReady),
            (alone(), 299, Others::NoneReady),
            (alone(), 0, Others::NoneReady),
            (without_dns(), 3600, Others::NoneReady),
            (alone(), 1, Others::NoneReady),
            (alone(), 0, Others::None),
        ] {
            lookout.replicas = replicas;
            assert_eq!(lookout.look(&Trusted::new()).await, others);
            tokio::time::advance(Duration::from_secs(seconds)).await;
        }
    }
}
