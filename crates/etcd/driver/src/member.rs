//! The clients and state that last as long as the supervisor. State that belongs to a single etcd
//! process is in [`crate::child`].

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use base_status::StatusRegistry;
use base_telemetry::error_chain;
use etcd_api::RejoinLock;
use etcd_planner::{DiskMonitor, HandoverPlanner};
use net::health::HealthClient;
use pki_certificates::{Authority, Profile};
use supervisor_runtime::config::Config;
use supervisor_runtime::{Context, RuntimeError};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::cluster::{Addresses, DesiredMembers, KnownMember, LocalEtcd, PeerStatusPublisher, Peers};
use crate::configuration::EtcdConfiguration;
use crate::record::{ClusterRecord, InitialMember, RecordStore};
use crate::volume::{CrashHistory, VolumeFiles};

/// Timeout of a status request. A peer's supervisor serves `/statusz` from memory.
const PEER_STATUS_TIMEOUT: Duration = Duration::from_millis(700);
/// Timeout for reading the cluster record. It exceeds that of one request to the management cluster.
pub(crate) const RECORD_TIMEOUT: Duration = Duration::from_secs(6);

/// The member that this supervisor runs.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) config: Arc<Config>,
    pub(crate) addresses: Addresses,
    pub(crate) status: StatusRegistry,
    pub(crate) peer_status: PeerStatusPublisher,
    pub(crate) volume: VolumeFiles,
    pub(crate) desired: Rc<DesiredMembers>,
    pub(crate) record: RecordStore,
    pub(crate) etcd: LocalEtcd,
    pub(crate) peers: Peers,
    /// The cluster record as last read. It is the basis for recreating a deleted record.
    pub(crate) last_record: RefCell<Option<ClusterRecord>>,
    /// Acquired before a rejoining etcd starts, and released once that etcd is a voter.
    pub(crate) rejoin_lock: RefCell<Option<RejoinLock>>,
    /// Whether another process was found to run as this member.
    pub(crate) has_duplicate: Cell<bool>,
    /// The quota that the member should have, in bytes. A full cluster can raise it above the configured one.
    pub(crate) wanted_quota: Cell<u64>,
    /// The quota of the running or next etcd, in bytes. It is below the wanted one while the volume is too small.
    pub(crate) quota: Cell<u64>,
    /// The version of the etcd binary, once it is known.
    pub(crate) version: Cell<Option<supervisor_flags::Release>>,
    /// The origin of the times in `disk` and `handover`.
    pub(crate) started: Instant,
    pub(crate) disk: Cell<DiskMonitor>,
    /// Ends the pause before the next measurement of the disk.
    pub(crate) flush_due: Notify,
    pub(crate) handover: RefCell<HandoverPlanner>,
    /// A copy of the file on the volume, which stays correct if the file cannot be written.
    crashes: RefCell<CrashHistory>,
}

impl Member {
    pub(crate) fn new(configuration: &EtcdConfiguration, context: &Context) -> Result<Self, RuntimeError> {
        let config = Arc::clone(&context.config);
        let desired = Rc::new(DesiredMembers::new(configuration.members(context)?, &context.instance)?);
        let addresses = Addresses::new(desired.me(), config.listen_address, config.instance.ports.etcd_http)?;
        let client_tls = context.paths.tls_files(Profile::EtcdMemberClient, Authority::Etcd);
        let peer_tls = context.paths.tls_files(Profile::EtcdPeer, Authority::EtcdPeer);

        Ok(Self {
            name: context.instance.clone(),
            addresses,
            status: context.registry.clone(),
            peer_status: PeerStatusPublisher::new(context.registry.clone()),
            volume: VolumeFiles::new(config.instance.data_directory.clone()),
            record: configuration.record(context)?,
            etcd: LocalEtcd::new(addresses, client_tls.clone(), peer_tls),
            peers: Peers::new(Rc::clone(&desired), client_tls, HealthClient::new(PEER_STATUS_TIMEOUT)?),
            desired,
            last_record: RefCell::default(),
            rejoin_lock: RefCell::default(),
            has_duplicate: Cell::new(false),
            wanted_quota: Cell::new(config.etcd.quota.0),
            quota: Cell::new(config.etcd.quota.0),
            version: Cell::default(),
            started: Instant::now(),
            disk: Cell::default(),
            flush_due: Notify::new(),
            handover: RefCell::default(),
            crashes: RefCell::default(),
            config,
        })
    }

    pub(crate) fn crashes(&self) -> CrashHistory {
        self.crashes.borrow().clone()
    }

    /// Reads the crash history of the previous supervisor. An unreadable file counts as empty.
    pub(crate) async fn load_crashes(&self) {
        self.crashes.replace(self.volume.blocking(VolumeFiles::crash_history).await.unwrap_or_default());
    }

    /// Replaces the crash history and stores it for the next supervisor.
    pub(crate) async fn save_crashes(&self, history: CrashHistory) {
        if self.crashes.replace(history.clone()) == history {
            return;
        }
        if let Err(error) = self.volume.blocking(move |volume| volume.write_crash_history(&history)).await {
            tracing::warn!(error = error_chain(&error), "failed to write the crash history");
        }
    }

    /// The record that this member, which has data, writes if the cluster record was deleted.
    pub(crate) fn replacement_record(&self, volume_id: Option<&str>) -> ClusterRecord {
        let members = initial_members(&self.desired.known());
        ClusterRecord::from_survivor(members, &self.name, volume_id, self.last_record.borrow().as_ref())
    }
}

/// Converts `members` to the initial members of a cluster record.
pub(crate) fn initial_members(members: &[KnownMember]) -> Vec<InitialMember> {
    let initial =
        |member: &KnownMember| InitialMember { name: member.name.clone(), peer_url: member.peer_url.clone() };
    members.iter().map(initial).collect()
}

/// Seconds since the Unix epoch.
pub(crate) fn unix_time() -> i64 {
    time::OffsetDateTime::now_utc().unix_timestamp()
}
