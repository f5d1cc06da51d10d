//! The desired members, and clients for their etcd processes and supervisors.

mod access;
mod addresses;
mod desired;
pub(crate) mod hosts_file;
mod local;
pub(crate) mod objects;
mod peer_status;
mod peers;

pub(crate) use addresses::{Addresses, listen_url};
pub(crate) use desired::{DesiredMembers, Lookup, count_voters, display_name};
pub(crate) use desired::{KnownMember, MemberSource, StatefulSetMembers};
pub(crate) use local::LocalEtcd;
pub(crate) use peer_status::{PeerStatus, PeerStatusPublisher};
pub(crate) use peers::{Peers, REQUEST_TIMEOUT};
