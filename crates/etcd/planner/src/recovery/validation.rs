//! Validates a recovery request. A request is rejected if any member could still return and the
//! operator has not declared it lost.

use super::{OtherMember, Position, RecordState, RecoveryRequest, RecoverySource, RecoveryView};
use crate::observation::Data;
use crate::quorum::quorum;

/// A reason to reject a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// What prevents the recovery.
    pub problem: String,
    /// What the operator can do.
    pub remedy: String,
}

/// Returns all reasons to reject the request. An empty list allows the recovery.
#[must_use]
pub fn validate(request: &RecoveryRequest, view: &RecoveryView) -> Vec<Rejection> {
    if let Some(serving) = serving_member(view) {
        return vec![rejection(
            format!("{serving} is serving with quorum, so there is nothing to recover"),
            "members that lost their data rejoin automatically",
        )];
    }

    let mut rejections = check_names(request, view);
    rejections.extend(check_record(request, view));
    rejections.extend(check_own_data(request, view));
    if request.source != RecoverySource::Nothing {
        rejections.extend(check_prerequisites(view));
    }
    rejections.extend(view.others.iter().filter_map(|other| check_other_member(request, view, other)));
    rejections.extend(check_majority(request, view));
    rejections
}

fn serving_member(view: &RecoveryView) -> Option<&str> {
    if view.serves {
        return Some(&view.me);
    }
    view.others.iter().find(|other| other.serves).map(|other| other.name.as_str())
}

fn check_names(request: &RecoveryRequest, view: &RecoveryView) -> Vec<Rejection> {
    let known = |name: &String| *name == view.me || view.others.iter().any(|other| other.name == *name);
    let mut rejections: Vec<Rejection> = request
        .lost
        .iter()
        .chain(&request.discard_data)
        .filter(|name| !known(name))
        .map(|name| rejection(format!("{name} is not a member"), "use the names from the MEMBER column"))
        .collect();

    if request.source == RecoverySource::OwnData && request.lost.contains(&view.me) {
        rejections.push(rejection(
            format!("{} is listed in --lost, but the new cluster would start from its data", view.me),
            "remove it from --lost, or restore a snapshot file with --snapshot",
        ));
    }
    rejections
}

fn check_record(request: &RecoveryRequest, view: &RecoveryView) -> Option<Rejection> {
    match &view.record {
        RecordState::Unreadable(why) => Some(rejection(
            format!("the cluster record cannot be read: {why}"),
            "restore access to the record first, because it identifies the current cluster",
        )),
        RecordState::Absent if request.source == RecoverySource::Nothing => Some(rejection(
            "there is no cluster record",
            "members without data bootstrap a cluster automatically once all of them respond",
        )),
        _ => None,
    }
}

fn check_own_data(request: &RecoveryRequest, view: &RecoveryView) -> Option<Rejection> {
    let me = &view.me;
    let has_data = view.data == Data::Present;
    match request.source {
        RecoverySource::OwnData if !has_data => Some(rejection(
            format!("{me} has no data"),
            "run this command on a member that has data, or restore a snapshot file with --snapshot",
        )),
        RecoverySource::Snapshot if has_data && !request.lost.contains(me) => Some(rejection(
            format!("{me} has its own data, which may be newer than the snapshot"),
            format!("omit --snapshot to recover from that data, or quarantine it with --lost {me}"),
        )),
        RecoverySource::Nothing if has_data => Some(rejection(
            format!("{me} has data"),
            "omit --force-new-empty-cluster to recover from that data",
        )),
        _ => None,
    }
}

/// Checks what building the new data directory needs: etcdutl, a usable snapshot and space.
fn check_prerequisites(view: &RecoveryView) -> Vec<Rejection> {
    let mut rejections = Vec::new();
    if let Err(why) = &view.etcdutl {
        rejections.push(rejection(
            why.clone(),
            "install etcdutl of the same release in etcd's directory (upstream etcd images include it)",
        ));
    }
    if let Some(Err(why)) = &view.snapshot {
        rejections.push(rejection(why.clone(), "use a file written by `etcdctl snapshot save`"));
    }
    if let Some(why) = &view.version_mismatch {
        rejections
            .push(rejection(why.clone(), "run the etcd version of the snapshot, or the next minor version"));
    }
    if let Some(lack) = &view.space_shortage {
        rejections.push(rejection(lack.clone(), "expand the volume or free space on it"));
    }
    rejections
}

/// Requires that `other` is either declared lost and shows no data, or has data that is not newer.
fn check_other_member(
    request: &RecoveryRequest,
    view: &RecoveryView,
    other: &OtherMember,
) -> Option<Rejection> {
    let name = &other.name;
    // A member whose data is discarded need not respond or be listed as lost. Its etcd may keep
    // crashing, and its supervisor then exits periodically.
    if request.source != RecoverySource::Nothing && request.discard_data.contains(name) {
        return None;
    }

    let is_declared_lost = request.lost.contains(name);
    match (is_declared_lost, other.has_data()) {
        (true, false) => None,
        (true, true) => Some(rejection(
            format!("{name} is listed in --lost, but it responds and has data"),
            format!(
                "remove it from --lost and consider recovering from it instead of {}. If its data is \
                 corrupt, use --discard-data {name}",
                view.me
            ),
        )),
        (false, false) => Some(rejection(
            format!("{name} may still come back and is not listed in --lost"),
            format!("restart it, or add --lost {name} if its data is permanently lost"),
        )),
        (false, true) => check_survivor(request, view, other),
    }
}

/// Checks a surviving member that is not the source. Writes that only this member has would be
/// lost.
fn check_survivor(request: &RecoveryRequest, view: &RecoveryView, other: &OtherMember) -> Option<Rejection> {
    let name = &other.name;
    if request.source != RecoverySource::OwnData {
        let alternative = if request.source == RecoverySource::Snapshot {
            format!(", or discard it with --discard-data {name}")
        } else {
            String::new()
        };
        return Some(rejection(
            format!("{name} has data"),
            format!("run this command on {name} to recover from its data{alternative}"),
        ));
    }

    match (view.position, other.position) {
        (Some(mine), Some(remote)) if !may_be_newer(remote, mine) => None,
        (Some(mine), Some(remote)) => Some(rejection(
            format!(
                "{name} has newer data: revision {}{}, while {} has revision {}{}",
                remote.revision,
                describe_index(remote),
                view.me,
                mine.revision,
                describe_index(mine)
            ),
            format!(
                "run this command on {name} instead, or discard its newer writes with --discard-data {name}"
            ),
        )),
        _ => Some(rejection(
            format!("{name} has data that may be newer"),
            format!(
                "run this command without --yes on {name} too and compare the revisions. To discard the \
                 data of {name}, use --discard-data {name}"
            ),
        )),
    }
}

/// Whether `remote` may have writes that `mine` lacks. Positions in different clusters cannot be
/// compared, so that case counts too.
fn may_be_newer(remote: Position, mine: Position) -> bool {
    let has_applied_more = remote.applied.zip(mine.applied).is_some_and(|(remote, mine)| remote > mine);
    remote.cluster != mine.cluster || has_applied_more || remote.revision > mine.revision
}

fn describe_index(position: Position) -> String {
    position.applied.map_or_else(String::new, |applied| format!(" and raft index {applied}"))
}

/// Rejects a recovery if the survivors can form a quorum on their own.
fn check_majority(request: &RecoveryRequest, view: &RecoveryView) -> Option<Rejection> {
    let own_data_counts = request.source == RecoverySource::OwnData && view.data == Data::Present;
    let voters = view.others.len() + 1;
    let alive =
        view.others.iter().filter(|other| is_survivor(request, other)).count() + usize::from(own_data_counts);
    if alive < quorum(voters) {
        return None;
    }

    Some(rejection(
        format!("{alive} of {voters} members respond and have data, which is enough for a quorum"),
        "wait for them to connect, and check the network if they do not. If a member's status says that \
         its data is damaged, or the member was removed earlier, discard its data with --discard-data",
    ))
}

/// Whether `other` could help to form a quorum without a recovery.
///
/// A member whose data is discarded does not count, unless its etcd responds. Such a member has had
/// quorum since it started, so its data works and something else separates the members.
fn is_survivor(request: &RecoveryRequest, other: &OtherMember) -> bool {
    other.etcd_answers || (other.has_data() && !request.discard_data.contains(&other.name))
}

fn rejection(problem: impl Into<String>, remedy: impl Into<String>) -> Rejection {
    Rejection { problem: problem.into(), remedy: remedy.into() }
}
