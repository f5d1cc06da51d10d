//! Asks the other members: their etcd (do they have quorum, who leads) and their supervisors (do they stay, have they data).
//! Every question is bounded and goes to all at once. Refuses to remember answers.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use etcd_planner::recovery::OtherMember;
use etcd_planner::{
    LiveView, MemberClient, MemberId, MemberStatus, PeerAtDeparture, PeerIntent, PeerReport, PeerView, Quorum,
};
use net_health::{HealthClient, State, StatusDocument};
use net_tls::TlsFiles;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::KnownMember;
use crate::addresses::authority;
use crate::members::Members;

/// A member that does not answer for so long is taken for one that does not answer.
const ETCD_LIMIT: Duration = Duration::from_secs(2);
/// The name of the detail by which a supervisor tells its peers about its volume.
pub(crate) const VOLUME_DETAIL: &str = "volume";
pub(crate) const VOLUME_HAS_DATA: &str = "data";
pub(crate) const VOLUME_IS_EMPTY: &str = "empty";
/// The name of the detail by which it tells what is free there, in bytes.
pub(crate) const DISK_FREE_DETAIL: &str = "diskFreeBytes";
/// The name of the detail by which a member that never served yet tells how much of its first copy has arrived, in bytes.
pub(crate) const ARRIVED_DETAIL: &str = "arrivedBytes";
/// The name of the detail that is there while a member rewrites its database.
pub(crate) const REWRITING_DETAIL: &str = "rewriting";
/// The name of the detail that is there while a member's etcd runs on without its data directory.
pub(crate) const DELETED_DETAIL: &str = "dataDirectory";
/// The name of the detail by which a member that leaves tells how far its restart is: that of the last one, or after a crash.
pub(crate) const RESTART_DETAIL: &str = "restartBeforeLeaving";
pub(crate) const RESTART_IS_UNDER_WAY: &str = "under way";
pub(crate) const RESTART_IS_OVER: &str = "over";

/// What a member's supervisor says of its disk and its database file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SpaceReport {
    /// Bytes that its disk has free.
    pub(crate) disk_free_bytes: Option<u64>,
    /// Whether it rewrites its database, whoever asked it to.
    pub(crate) rewrites: bool,
    /// Bytes of its first copy that have arrived, while it never served yet.
    pub(crate) arrived_bytes: Option<u64>,
}

impl SpaceReport {
    fn of(document: &StatusDocument) -> Self {
        let bytes = |detail| document.details.get(detail).and_then(|bytes| bytes.parse().ok());
        Self {
            disk_free_bytes: bytes(DISK_FREE_DETAIL),
            rewrites: document.details.contains_key(REWRITING_DETAIL),
            arrived_bytes: bytes(ARRIVED_DETAIL),
        }
    }
}

/// The other members, whoever they are at each question.
#[derive(Clone)]
pub(crate) struct Peers {
    members: Rc<Members>,
    files: TlsFiles,
    health: HealthClient,
}

impl Peers {
    pub(crate) fn new(members: Rc<Members>, files: TlsFiles, health: HealthClient) -> Self {
        Self { members, files, health }
    }

    /// Everything that the planner wants to know from others.
    pub(crate) async fn live_view(&self) -> LiveView {
        let answers = self
            .of_askable(|peer, files, health| async move {
                let (etcd, report) = tokio::join!(ask_etcd(&peer, &files), ask_report(&peer, &health));
                let view = PeerView { name: peer.name, etcd_answers: etcd.is_some(), report };
                (view, etcd.flatten())
            })
            .await;
        let quorum = answers.iter().find_map(|(_, quorum)| quorum.clone());
        let mut peers: Vec<PeerView> = answers.into_iter().map(|(view, _)| view).collect();
        peers.sort_by(|a, b| a.name.cmp(&b.name));
        LiveView { quorum, peers }
    }

    /// How many of the others have a quorum behind them, and how many voters it lists.
    pub(crate) async fn serving(&self, limit: Duration) -> (usize, usize) {
        let answers = self
            .of_each(move |peer, files, _| async move {
                let quorum = reach(&peer, &files).await?.quorum(limit).await.ok()?;
                Some(quorum.voters())
            })
            .await;
        let voters: Vec<usize> = answers.into_iter().flatten().collect();
        (voters.len(), voters.into_iter().max().unwrap_or_default())
    }

    /// The names of the others whose etcd runs on without its data directory, as their supervisors say.
    pub(crate) async fn without_data_directory(&self) -> Vec<String> {
        let answers = self
            .of_each(|peer, _, health| async move {
                let document = document(&peer, &health).await?;
                document.details.contains_key(DELETED_DETAIL).then_some(peer.name)
            })
            .await;
        answers.into_iter().flatten().collect()
    }

    /// Which of these answer a linearizable read, by their names.
    pub(crate) async fn serving_of(&self, members: Vec<KnownMember>) -> BTreeSet<String> {
        let answers = self
            .of_all(members, |peer, files, _| async move {
                serving(&peer, &files, ETCD_LIMIT).await.map(|_client| peer.name)
            })
            .await;
        answers.into_iter().flatten().collect()
    }

    /// Whether this member's etcd runs or is about to: by what its supervisor says, or, where that is silent, because somebody listens.
    pub(crate) async fn runs(&self, member: &KnownMember) -> bool {
        match self.document(member).await {
            Some(document) => document.pid.is_some() || restart_is(&document, RESTART_IS_UNDER_WAY),
            None => connects(&member.client_url).await,
        }
    }

    /// What this member's supervisor tells, if it does.
    pub(crate) async fn document(&self, member: &KnownMember) -> Option<StatusDocument> {
        document(member, &self.health).await
    }

    /// What matters when this member wants to stop.
    pub(crate) async fn at_departure(&self) -> Vec<PeerAtDeparture> {
        self.of_each(|peer, files, health| async move {
            if peer.health_url.is_some() {
                let document = document(&peer, &health).await;
                return departing(peer.name, document.as_ref());
            }
            let serves = serving(&peer, &files, ETCD_LIMIT).await.is_some();
            PeerAtDeparture {
                name: peer.name,
                serves,
                intent: if serves { PeerIntent::Stays } else { PeerIntent::Unknown },
            }
        })
        .await
    }

    /// What each answering member says about itself.
    pub(crate) async fn statuses(&self) -> Vec<MemberStatus> {
        let answers = self
            .of_each(
                |peer, files, _| async move { reach(&peer, &files).await?.status(ETCD_LIMIT).await.ok() },
            )
            .await;
        answers.into_iter().flatten().collect()
    }

    /// What the others' supervisors say of disks and databases, by their names: of those that answer.
    pub(crate) async fn space_reports(&self) -> BTreeMap<String, SpaceReport> {
        let answers = self
            .of_each(|peer, _, health| async move {
                let document = document(&peer, &health).await?;
                Some((peer.name, SpaceReport::of(&document)))
            })
            .await;
        answers.into_iter().flatten().collect()
    }

    /// Who leads according to the others, unless it is `me`.
    pub(crate) async fn leader_other_than(&self, me: Option<MemberId>) -> Option<MemberId> {
        self.statuses()
            .await
            .into_iter()
            .filter_map(|status| status.leader)
            .find(|leader| Some(*leader) != me)
    }

    /// The client URLs of those that answer a linearizable read. Others that are reached may belong to a cluster that was given up.
    pub(crate) async fn with_quorum(&self) -> Vec<String> {
        let answers = self
            .of_askable(|peer, files, _| async move {
                serving(&peer, &files, ETCD_LIMIT).await.map(|_client| peer.client_url)
            })
            .await;
        answers.into_iter().flatten().collect()
    }

    /// A client of the first that answers a linearizable read: the right one to send changes to.
    pub(crate) async fn serving_client(&self) -> Option<MemberClient> {
        let mut asked = self.ask_all(self.members.askable(), |peer, files, _| async move {
            serving(&peer, &files, ETCD_LIMIT).await
        });
        // Who is frozen holds up nobody.
        while let Some(answer) = asked.join_next().await {
            if let Ok(Some(client)) = answer {
                return Some(client);
            }
        }
        None
    }

    /// Everything that counts when a majority may be lost for good.
    pub(crate) async fn for_recovery(&self) -> Vec<OtherMember> {
        let mut others = self
            .of_each(|peer, files, health| async move {
                let etcd = async {
                    let client = reach(&peer, &files).await?;
                    Some(tokio::join!(client.status(ETCD_LIMIT), client.read_linearizable(ETCD_LIMIT)))
                };
                let (etcd, report) = tokio::join!(etcd, ask_report(&peer, &health));
                let (status, serves) =
                    etcd.map_or((None, false), |(status, read)| (status.ok(), read.is_ok()));
                OtherMember {
                    etcd_answers: status.is_some() || serves,
                    serves,
                    position: status.map(|status| status.position()),
                    report,
                    name: peer.name,
                }
            })
            .await;
        others.sort_by(|a, b| a.name.cmp(&b.name));
        others
    }

    /// The files by which members are asked.
    pub(crate) fn files(&self) -> &TlsFiles {
        &self.files
    }

    async fn of_each<T, F>(&self, ask: impl Fn(KnownMember, TlsFiles, HealthClient) -> F) -> Vec<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.of_all(self.members.others(), ask).await
    }

    async fn of_askable<T, F>(&self, ask: impl Fn(KnownMember, TlsFiles, HealthClient) -> F) -> Vec<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.of_all(self.members.askable(), ask).await
    }

    async fn of_all<T, F>(
        &self,
        members: Vec<KnownMember>,
        ask: impl Fn(KnownMember, TlsFiles, HealthClient) -> F,
    ) -> Vec<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.ask_all(members, ask).join_all().await
    }

    /// Their answers as they come.
    fn ask_all<T, F>(
        &self,
        members: Vec<KnownMember>,
        ask: impl Fn(KnownMember, TlsFiles, HealthClient) -> F,
    ) -> JoinSet<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let mut asked = JoinSet::new();
        for peer in members {
            asked.spawn(ask(peer, self.files.clone(), self.health.clone()));
        }
        asked
    }
}

/// A client, if it answers a linearizable read.
async fn serving(peer: &KnownMember, files: &TlsFiles, limit: Duration) -> Option<MemberClient> {
    let client = reach(peer, files).await?;
    client.read_linearizable(limit).await.ok().map(|()| client)
}

/// None: no answer at all. Some(None): an answer, but no quorum behind it.
async fn ask_etcd(peer: &KnownMember, files: &TlsFiles) -> Option<Option<Quorum>> {
    let client = reach(peer, files).await?;
    let (status, quorum) = tokio::join!(client.status(ETCD_LIMIT), client.quorum(ETCD_LIMIT));
    match (quorum, status) {
        (Ok(quorum), _) => Some(Some(quorum)),
        (Err(_), Ok(_)) => Some(None),
        (Err(error), Err(_)) => {
            tracing::debug!(peer = peer.name, error = error.told(), "no answer");
            None
        }
    }
}

/// A client, if anybody listens: the client library itself would keep trying until its own deadline.
async fn reach(peer: &KnownMember, files: &TlsFiles) -> Option<MemberClient> {
    if !connects(&peer.client_url).await {
        return None;
    }
    match MemberClient::new(&peer.client_url, files).await {
        Ok(client) => Some(client),
        Err(error) => {
            tracing::warn!(
                peer = peer.name,
                error = base_telemetry::error_chain(&error),
                "a peer cannot be asked"
            );
            None
        }
    }
}

async fn connects(url: &str) -> bool {
    let Some(address) = authority(url) else { return false };
    matches!(tokio::time::timeout(ETCD_LIMIT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

async fn document(peer: &KnownMember, health: &HealthClient) -> Option<StatusDocument> {
    health.status(peer.health_url.as_ref()?).await.ok()
}

/// Whether it tells this of its restart before it leaves.
pub(crate) fn restart_is(document: &StatusDocument, told: &str) -> bool {
    document.details.get(RESTART_DETAIL).is_some_and(|detail| detail == told)
}

async fn ask_report(peer: &KnownMember, health: &HealthClient) -> PeerReport {
    if peer.health_url.is_none() {
        return PeerReport::NotAskable;
    }
    let Some(document) = document(peer, health).await else { return PeerReport::Silent };
    match document.details.get(VOLUME_DETAIL).map(String::as_str) {
        Some(VOLUME_HAS_DATA) => PeerReport::Data,
        Some(VOLUME_IS_EMPTY) => PeerReport::Empty,
        _ => PeerReport::Silent,
    }
}

fn departing(name: String, document: Option<&StatusDocument>) -> PeerAtDeparture {
    let Some(document) = document else {
        return PeerAtDeparture { name, serves: false, intent: PeerIntent::Unknown };
    };
    let runs = document.pid.is_some();
    let intent = match document.state {
        State::Draining | State::Stopped => PeerIntent::Leaves { runs },
        State::Restarting if runs => PeerIntent::Restarts,
        _ => PeerIntent::Stays,
    };
    // Whoever holds its SIGTERM back is looked at as before. Once it is sent nobody may count on it, though it runs for seconds more.
    PeerAtDeparture { name, serves: document.ready, intent }
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use etcd_planner::{Departure, SelfAtDeparture, departure};
    use net_health::StatusBoard;

    use super::*;

    #[test]
    fn a_peer_that_restarts_serves_until_its_etcd_ends_and_comes_back() {
        let board = StatusBoard::new("etcd-1", Component::Etcd, "1");
        let at_departure = || {
            let peer = departing("etcd-1".to_owned(), Some(&board.document()));
            (peer.serves, peer.intent)
        };
        board.child(Some(1));
        board.enter(State::Restarting, "held back");
        board.readiness(Ok(()));
        assert_eq!(at_departure(), (true, PeerIntent::Restarts));
        board.enter(State::Restarting, "SIGTERM sent");
        assert_eq!(at_departure(), (false, PeerIntent::Restarts));
        board.child(None);
        assert_eq!(at_departure(), (false, PeerIntent::Stays));
    }

    /// Two members of three that are told to stop one after the other, while the first still drains, must not both go.
    #[test]
    fn nobody_counts_on_a_peer_whose_sigterm_was_sent() {
        let board = StatusBoard::new("etcd-2", Component::Etcd, "1");
        let own = SelfAtDeparture { serves: true, leads: false, voters: 3 };
        let stays = PeerAtDeparture { name: "etcd-1".into(), serves: true, intent: PeerIntent::Stays };
        let etcd_0_goes = || {
            let leaves = departing("etcd-2".to_owned(), Some(&board.document()));
            assert_eq!(leaves.intent, PeerIntent::Leaves { runs: true });
            departure("etcd-0", own, &[stays.clone(), leaves]) == Departure::Go
        };
        board.child(Some(1));
        board.enter(State::Draining, "SIGTERM is held back");
        board.readiness(Ok(()));
        assert!(etcd_0_goes(), "etcd-2 waits until it is back");
        board.enter(State::Draining, "SIGTERM sent");
        assert!(!etcd_0_goes());
    }
}
