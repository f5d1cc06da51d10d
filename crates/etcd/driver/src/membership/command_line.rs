//! etcd's command line for the three kinds of start: bootstrapping, joining, and on existing data.

use std::time::Duration;

use etcd_planner::Step;
use pki_certificates::{Authority, Profile};
use supervisor_flags::{EtcdFlags, InitialClusterState, TlsServerFiles};
use supervisor_runtime::Context;
use supervisor_runtime::lifecycle::PrepareError;

use crate::cluster::listen_url;
use crate::member::Member;
use crate::record::RecordError;

/// How long the other initial members wait for the first to start. etcd serves its peers about
/// 20 ms after it starts. This leaves a margin for busy machines.
const BOOTSTRAP_STAGGER: Duration = Duration::from_millis(250);

/// The values of etcd's `--initial-cluster*` flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Start {
    /// Names and peer URLs.
    members: Vec<(String, String)>,
    token: String,
    state: InitialClusterState,
}

impl Start {
    /// The start that `step` stands for, if any. Uses the record from which `step` was planned.
    pub(super) fn for_step(member: &Member, step: &Step) -> Result<Option<Self>, RecordError> {
        Ok(Some(match step {
            Step::StartNew => {
                let record = member.last_record.borrow().clone();
                let record = record.ok_or_else(|| RecordError::Missing { origin: member.record.origin() })?;
                let members =
                    record.initial_members.into_iter().map(|initial| (initial.name, initial.peer_url));
                Self { members: members.collect(), token: record.token, state: InitialClusterState::New }
            }
            Step::StartJoining(members) => Self::existing(member, members.clone()),
            Step::StartExisting => Self::on_data(member),
            _ => return Ok(None),
        }))
    }

    /// A start on existing data, for which etcd ignores the members and the token. If the data
    /// disappears at the last moment, the state `existing` prevents a second bootstrap.
    pub(crate) fn on_data(member: &Member) -> Self {
        let known = member.desired.known();
        Self::existing(
            member,
            known.iter().map(|known| (known.name.clone(), known.peer_url.clone())).collect(),
        )
    }

    fn existing(member: &Member, members: Vec<(String, String)>) -> Self {
        // etcd uses the token only for bootstrapping, so any text will do without a record.
        let token = member.last_record.borrow().as_ref().map_or("unknown", |record| &record.token).to_owned();
        Self { members, token, state: InitialClusterState::Existing }
    }

    /// How long the member `me` waits so that another member starts first.
    ///
    /// When bootstrapping, etcd asks its peers in the order of their URLs whether it is already a
    /// member. It waits 1 s for each peer that listens but does not serve yet
    /// (`etcdserver/bootstrap.go`). Members that start at the same instant delay each other by 2 s.
    pub(super) fn delay(&self, me: &str) -> Duration {
        let first = self.members.iter().min_by_key(|(_, peer_url)| peer_url);
        match self.state {
            InitialClusterState::New if first.is_some_and(|(name, _)| name != me) => BOOTSTRAP_STAGGER,
            _ => Duration::ZERO,
        }
    }

    /// Returns the settings that the supervisor owns.
    pub(crate) fn flags(self, member: &Member, context: &Context) -> EtcdFlags {
        let me = member.desired.me();
        let tls = |profile, authority| {
            let files = context.paths.tls_files(profile, authority);
            TlsServerFiles {
                trusted_authority: files.authority,
                certificate: files.certificate,
                key: files.key,
            }
        };

        EtcdFlags {
            name: member.name.clone(),
            data_directory: member.volume.data(),
            listen_peer_urls: vec![listen_url(member.addresses.peer)],
            advertise_peer_urls: vec![me.peer_url.clone()],
            listen_client_urls: vec![listen_url(member.addresses.client)],
            advertise_client_urls: vec![me.client_url.clone()],
            listen_client_http_urls: vec![listen_url(member.addresses.http)],
            initial_cluster: self.members,
            initial_cluster_token: self.token,
            initial_cluster_state: self.state,
            client_tls: tls(Profile::EtcdServer, Authority::Etcd),
            peer_tls: tls(Profile::EtcdPeer, Authority::EtcdPeer),
            quota_backend_bytes: Some(member.quota.get()),
        }
    }

    /// Renders etcd's arguments, including those that the operator added.
    pub(crate) fn arguments(self, member: &Member, context: &Context) -> Result<Vec<String>, PrepareError> {
        let flags = self.flags(member, context);
        supervisor_flags::etcd(&flags, &context.child.extra_arguments).map_err(|error| PrepareError {
            what: error.to_string(),
            remedy: "correct etcd.extraArgs".to_owned(),
            source: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_with_the_first_peer_url_bootstraps_first() {
        let member = |ordinal: u32| (format!("etcd-{ordinal}"), format!("https://etcd-{ordinal}.peers:2380"));
        let start =
            |state| Start { members: vec![member(2), member(0), member(1)], token: String::new(), state };
        let bootstrap = start(InitialClusterState::New);
        assert_eq!(bootstrap.delay("etcd-0"), Duration::ZERO);
        assert_eq!(bootstrap.delay("etcd-1"), BOOTSTRAP_STAGGER);
        assert_eq!(bootstrap.delay("etcd-2"), BOOTSTRAP_STAGGER);
        assert_eq!(start(InitialClusterState::Existing).delay("etcd-1"), Duration::ZERO);
        let alone = Start { members: vec![member(0)], token: String::new(), state: InitialClusterState::New };
        assert_eq!(alone.delay("etcd-0"), Duration::ZERO);
    }
}
