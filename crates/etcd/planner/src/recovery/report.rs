//! Formats the report that an operator reads before confirming a recovery.

use std::fmt::Write as _;

use super::{
    OtherMember, Position, RecoveryRequest, RecoverySource, RecoveryView, Rejection, SnapshotContent,
};
use crate::observation::{Data, PeerVolume};

/// What a recovery means for the other members.
const OTHERS: &str = "\
    - All other members rejoin as learners, one at a time, with an empty data directory.\n\
    - If a lost member returns with data of the old cluster, that data is quarantined on its volume.\n";
const MAY_BE_SLOW: &str = "\nThe members with data are enough for a quorum. If their etcd is only slow to \
    start and does not crash, wait for it instead: no data is lost that way.\n";
const HEADINGS: [&str; 7] = ["MEMBER", "LOST", "SUPERVISOR", "ETCD", "DATA", "REVISION", "RAFT INDEX"];
const UNKNOWN: &str = "unknown";

/// The cells of one line of the table, in the order of [`HEADINGS`].
type Row = [String; 7];

/// Returns a table of the members, followed by the rejections or by the effects of the recovery.
pub fn report(request: &RecoveryRequest, view: &RecoveryView, rejections: &[Rejection]) -> String {
    let mut text = table(request, view);

    // Writing to a String cannot fail.
    if let Some(Ok(snapshot)) = &view.snapshot {
        let SnapshotContent { revision, keys, bytes, .. } = snapshot;
        let size = if *bytes == 0 { String::new() } else { format!(", {keys} keys, {bytes} bytes") };
        let _ = writeln!(text, "\nThe snapshot is valid: revision {revision}{size}.");
    }

    if rejections.is_empty() {
        text.push_str(&effects(request, view));
        if view.has_data_of_a_quorum() {
            text.push_str(MAY_BE_SLOW);
        }
    } else {
        text.push_str("\nThe recovery is rejected:\n");
        for Rejection { problem, remedy } in rejections {
            let _ = writeln!(text, "- {problem}; {remedy}");
        }
    }
    text
}

fn table(request: &RecoveryRequest, view: &RecoveryView) -> String {
    let mut rows = vec![HEADINGS.map(str::to_owned), local_row(request, view)];
    rows.extend(view.others.iter().map(|other| other_row(request, other)));
    aligned(&rows)
}

fn local_row(request: &RecoveryRequest, view: &RecoveryView) -> Row {
    // Only an etcd that responds reports its raft index.
    let etcd_answers = view.position.is_some_and(|position| position.applied.is_some());
    [
        format!("{} (local)", view.me),
        yes_or_no(request.lost.contains(&view.me)).to_owned(),
        "running".to_owned(),
        etcd_state(view.serves, etcd_answers).to_owned(),
        yes_or_no(view.data == Data::Present).to_owned(),
        revision(view.position),
        raft_index(view.position),
    ]
}

fn other_row(request: &RecoveryRequest, other: &OtherMember) -> Row {
    let (supervisor, data) = match other.report {
        PeerVolume::NoEndpoint => (UNKNOWN, UNKNOWN),
        PeerVolume::Unresponsive => ("unresponsive", UNKNOWN),
        PeerVolume::Empty => ("running", "no"),
        PeerVolume::Data => ("running", "yes"),
    };
    [
        other.name.clone(),
        yes_or_no(request.lost.contains(&other.name)).to_owned(),
        supervisor.to_owned(),
        etcd_state(other.serves, other.etcd_answers).to_owned(),
        data.to_owned(),
        revision(other.position),
        raft_index(other.position),
    ]
}

fn etcd_state(serves: bool, answers: bool) -> &'static str {
    match (serves, answers) {
        (true, _) => "serving",
        (false, true) => "no quorum",
        (false, false) => "unresponsive",
    }
}

fn revision(position: Option<Position>) -> String {
    position.map_or_else(|| UNKNOWN.to_owned(), |position| position.revision.to_string())
}

fn raft_index(position: Option<Position>) -> String {
    let applied = position.and_then(|position| position.applied);
    applied.map_or_else(|| UNKNOWN.to_owned(), |index| index.to_string())
}

/// Returns one line per row, with each column padded to its widest cell.
fn aligned(rows: &[Row]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or_default();
    let widths: [usize; 7] = std::array::from_fn(width);

    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}   "));
        let _ = writeln!(text, "{}", cells.collect::<String>().trim_end());
    }
    text
}

/// Describes what the recovery may lose, and what it does.
fn effects(request: &RecoveryRequest, view: &RecoveryView) -> String {
    let me = &view.me;
    match request.source {
        RecoverySource::OwnData => {
            let after = view.position.map_or_else(
                || format!("the last one stored on {me} (revision unknown)"),
                |own| format!("revision {} of {me}", own.revision),
            );
            let line = |name: &String| format!("- any newer writes on {name} (--discard-data)\n");
            let discarded = request.discard_data.iter().map(line).collect::<Vec<_>>().concat();

            format!(
                "\nWhat may be lost:\n\
                 - every write after {after}, including acknowledged writes\n{discarded}\
                 All earlier writes are kept.\n\
                 \nWhat the recovery does:\n\
                 - It stops etcd on {me} and restores its data into a new single-member cluster.\n\
                 - The new cluster starts at a revision far above all earlier revisions.\n\
                 - The old data directory is quarantined on the volume.\n{OTHERS}"
            )
        }
        RecoverySource::Snapshot => format!(
            "\nWhat may be lost:\n\
             - every write after the snapshot was taken\n\
             \nWhat the recovery does:\n\
             - It restores the snapshot into a new cluster with {me} as the only member.\n\
             - The new cluster starts at a revision far above the snapshot's revision.\n\
             - It stops without a change if the API servers could not use the data.\n{OTHERS}"
        ),
        RecoverySource::Nothing => "\nWhat is lost: every stored object.\n\
             \nWhat the recovery does:\n\
             - It resets the cluster record. The members then bootstrap a new, empty cluster.\n"
            .to_owned(),
    }
}

fn yes_or_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}
