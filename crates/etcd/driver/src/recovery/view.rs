//! Gathers the observations from which the planner validates a recovery.

use std::collections::BTreeSet;

use base_fs::copy_private;
use base_telemetry::error_chain;
use etcd_planner::recovery::{
    OtherMember, Position, RecordState, RecoverySource, RecoveryView, SnapshotContent,
};
use etcd_planner::{ClusterId, Data, ListedMember, PeerVolume};
use supervisor_flags::Release;
use supervisor_flags::skew::{self, SkewCheck};

use super::etcdutl::Etcdutl;
use super::files::{AcceptedRequest, Request};
use crate::cluster::REQUEST_TIMEOUT;
use crate::error::StepError;
use crate::member::{Member, RECORD_TIMEOUT};
use crate::record::ClusterRecord;
use crate::snapshot::verify_file;
use crate::volume::{DATABASE, MIB, MIN_FREE_BYTES, VolumeError, VolumeFiles, WORKING_BYTES, io_error};

/// Observes the member, its peers and the record. Once etcd is stopped, `accepted` supplies what
/// etcd reported earlier.
pub(super) async fn observe(
    member: &Member,
    etcdutl: &Etcdutl,
    request: &Request,
    accepted: Option<&AcceptedRequest>,
) -> Result<RecoveryView, StepError> {
    let volume = member.volume.blocking(VolumeFiles::read).await?;
    let local = async {
        let etcd = member.etcd.grpc().await.ok()?;
        let (status, read, listed) = tokio::join!(
            etcd.status(REQUEST_TIMEOUT),
            etcd.read_linearizable(REQUEST_TIMEOUT),
            etcd.member_list(REQUEST_TIMEOUT)
        );
        let listed = match listed {
            Ok(listed) => Some(listed),
            Err(_) => member.etcd.stored_member_list().await,
        };
        Some((status.ok(), read.is_ok(), listed.unwrap_or_default()))
    };
    let (local, mut others) = tokio::join!(local, member.peers.for_recovery());
    let (status, serves, listed) = local.unwrap_or_default();
    let is_surplus = |name: &str| name != member.name && !others.iter().any(|other| other.name == name);
    let earlier = accepted.map(|accepted| accepted.others.as_slice()).unwrap_or_default();
    let surplus = surplus_voters(listed, earlier, is_surplus);
    others.extend(surplus);
    let record = record_state(member).await;
    let snapshot = match (request.options.source, accepted.and_then(|it| it.snapshot.clone())) {
        (_, Some(inspected)) => Some(Ok(inspected)),
        (RecoverySource::Snapshot, None) => Some(inspect_snapshot(member, etcdutl, request).await?),
        _ => None,
    };
    let stored = accepted.and_then(|accepted| accepted.position).map(Position::from);
    let mut position = status.map(|status| status.position()).or(stored);
    if let (None, Data::Present, Some(identity)) = (position, volume.data, &volume.identity) {
        position = read_position(member, etcdutl, request, identity.cluster).await?;
    }
    Ok(RecoveryView {
        me: member.name.clone(),
        data: volume.data,
        serves,
        position,
        others,
        record,
        etcdutl: etcdutl.version().await.map_err(|error| error_chain(&error)),
        version_mismatch: snapshot
            .iter()
            .flatten()
            .find_map(|content| version_mismatch(member, content.version.as_deref()?)),
        snapshot,
        space_shortage: space_shortage(member, request).await?,
    })
}

/// Reads the cluster record. The error says whether it is absent or unreadable.
pub(super) async fn read_record(member: &Member) -> Result<ClusterRecord, RecordState> {
    match tokio::time::timeout(RECORD_TIMEOUT, member.record.read()).await {
        Ok(Ok(Some(record))) => Ok(record),
        Ok(Ok(None)) => Err(RecordState::Absent),
        Ok(Err(error)) => Err(RecordState::Unreadable(error_chain(&error))),
        Err(_elapsed) => Err(RecordState::Unreadable(format!(
            "cannot read {} within {RECORD_TIMEOUT:?}",
            member.record.origin()
        ))),
    }
}

pub(super) async fn record_state(member: &Member) -> RecordState {
    match read_record(member).await {
        Ok(record) => RecordState::Present { recovery: record.recovery },
        Err(state) => state,
    }
}

/// Reads the revision from the database file. A running etcd locks the file, so etcdutl gets a
/// copy. The copy is consistent, because an etcd without a quorum is idle.
async fn read_position(
    member: &Member,
    etcdutl: &Etcdutl,
    request: &Request,
    cluster: ClusterId,
) -> Result<Option<Position>, StepError> {
    let database = member.volume.database();
    let copy = member.volume.recovery_snapshot(&format!("{}-inspect", request.nonce));
    let is_running = member.status.document().pid.is_some();
    if is_running {
        let (from, to) = (database.clone(), copy.clone());
        let copy_if_it_fits = move |volume: &VolumeFiles| {
            let size = from.metadata().map_or(0, |metadata| metadata.len());
            if volume.free_bytes().is_some_and(|free| free < size + MIN_FREE_BYTES) {
                return Ok(false);
            }
            let mut file = std::fs::File::open(&from).map_err(io_error("open", &from))?;
            copy_private(&to, &mut file)?;
            Ok(true)
        };
        if !member.volume.blocking(copy_if_it_fits).await? {
            return Ok(None);
        }
    }
    let content = etcdutl.status(if is_running { &copy } else { &database }).await;
    if is_running {
        member
            .volume
            .blocking(move |_| std::fs::remove_file(&copy).map_err(io_error("remove", &copy)))
            .await?;
    }
    Ok(content.ok().map(|content| Position { cluster, revision: content.revision, applied: None }))
}

/// The contents of the snapshot, or the text for the report if it is unusable.
async fn inspect_snapshot(
    member: &Member,
    etcdutl: &Etcdutl,
    request: &Request,
) -> Result<Result<SnapshotContent, String>, StepError> {
    if request.staged
        && let Some(summary) = member.volume.blocking(VolumeFiles::staged_summary).await?
    {
        // The download was verified, and etcdutl verifies the checksum again.
        let version = Some(summary.etcd_version);
        return Ok(Ok(SnapshotContent { revision: summary.revision, keys: 0, bytes: 0, version }));
    }
    let path = member.volume.recovery_snapshot(&request.nonce);
    let file = path.clone();
    let bytes =
        match member.volume.blocking(move |_| verify_file(&file).map_err(io_error("read", &file))).await {
            Ok(Ok(bytes)) => bytes,
            Ok(Err(invalid)) => return Ok(Err(invalid.to_string())),
            // The command was interrupted and removed its copy.
            Err(VolumeError::Directory { .. }) => return Ok(Err("the snapshot no longer exists".to_owned())),
            Err(error) => return Err(error.into()),
        };
    let content = etcdutl.status(&path).await;
    Ok(content.map(|content| SnapshotContent { bytes, ..content }).map_err(|error| error_chain(&error)))
}

/// etcdutl restores a snapshot of any version, and etcd then exits at every start.
pub(super) fn version_mismatch(member: &Member, snapshot: &str) -> Option<String> {
    let (own, written_by) = (member.version.get()?, Release::parse(snapshot).ok()?);
    matches!(skew::etcd_member(own, Some(written_by)), SkewCheck::Rejected(_))
        .then(|| format!("the snapshot is from etcd {}, which etcd {own} cannot read", written_by.series()))
}

/// Describes the shortage if a second data directory, with a database and a new log, does not fit.
async fn space_shortage(member: &Member, request: &Request) -> Result<Option<String>, StepError> {
    let source = match request.options.source {
        RecoverySource::OwnData => member.volume.database(),
        RecoverySource::Snapshot => member.volume.recovery_snapshot(&request.nonce),
        RecoverySource::Nothing => return Ok(None),
    };
    let shortage = move |volume: &VolumeFiles| {
        let size = source.metadata().map_or(0, |metadata| metadata.len());
        let needed = size + WORKING_BYTES;
        // The output of an interrupted attempt is removed before the next one.
        let reclaimable = volume.built().join(DATABASE).metadata().map_or(0, |metadata| metadata.len());
        let too_little = volume.free_bytes().map(|free| free + reclaimable).filter(|free| *free < needed);
        Ok(too_little.map(|free| {
            format!(
                "the volume has {} MiB free, but a second copy of the data needs {} MiB",
                free / MIB,
                needed / MIB
            )
        }))
    };
    Ok(member.volume.blocking(shortage).await?)
}

/// Voters that are no longer desired but that etcd still counts. Once etcd is stopped, their names
/// come from `earlier`.
fn surplus_voters(
    listed: Vec<ListedMember>,
    earlier: &[String],
    is_surplus: impl Fn(&str) -> bool,
) -> Vec<OtherMember> {
    let voters = listed.into_iter().filter(|member| !member.learner && !member.name.is_empty());
    let names: BTreeSet<String> = voters.map(|member| member.name).chain(earlier.iter().cloned()).collect();
    let unreachable = |name| OtherMember {
        name,
        report: PeerVolume::NoEndpoint,
        etcd_answers: false,
        serves: false,
        position: None,
    };
    names.into_iter().filter(|name| is_surplus(name)).map(unreachable).collect()
}

#[cfg(test)]
mod tests {
    use etcd_planner::MemberId;

    use super::*;

    #[test]
    fn surplus_voters_still_count_after_etcd_has_stopped() {
        let listed = |name: &str| ListedMember {
            id: MemberId(1),
            name: name.into(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            started: true,
            learner: name == "etcd-3",
        };
        let is_surplus = |name: &str| name != "etcd-0";
        let members = ["etcd-2", "etcd-1", "etcd-0", "etcd-3", ""].map(listed);
        let first = surplus_voters(members.into(), &[], is_surplus);
        let names: Vec<String> = first.iter().map(|other| other.name.clone()).collect();
        assert_eq!(names, ["etcd-1", "etcd-2"]);
        assert_eq!(surplus_voters(Vec::new(), &names, is_surplus), first);
    }
}
