//! Formats the output of `pilothouse status`: the verdict, the instances, and the problems. No I/O.

use std::io::Write as _;

use base_names::Component;
use net::health::{HIBERNATION_DETAIL, LAST_RESTART_DETAIL, Reason, State};
use tabwriter::TabWriter;
use time::OffsetDateTime;

use crate::row::{ControlPlaneStatus, InstanceStatus};
use crate::verdict::{Finding, Health, ROOT_CAUSES, Verdict};

/// The reason comes last, so that it can be cut.
const HEADINGS: [&str; 9] =
    ["NAME", "STATE", "READY", "LEADER", "RESTARTS", "SINCE", "CERT EXPIRY", "NODE", "REASON"];
/// The columns that a narrow terminal loses, in that order.
const OPTIONAL: [&str; 5] = ["CERT EXPIRY", "SINCE", "NODE", "LEADER", "RESTARTS"];
/// The most columns of the text around the table.
const TEXT_WIDTH: usize = 100;
/// The most columns of a table that is not shown in a terminal, unless that leaves the reason less than
/// [`MIN_REASON_WIDTH`].
const TABLE_WIDTH: usize = 120;
const MIN_REASON_WIDTH: usize = 24;

/// Formats the verdict in one line, a line for each instance, and the problems with their remedies.
#[must_use]
pub fn table(status: &ControlPlaneStatus, verdict: &Verdict, now: OffsetDateTime) -> String {
    table_for_terminal(status, verdict, now, None)
}

/// Like [`table`], for a terminal with this number of columns.
#[must_use]
pub fn table_for_terminal(
    status: &ControlPlaneStatus,
    verdict: &Verdict,
    now: OffsetDateTime,
    columns: Option<usize>,
) -> String {
    let width = columns.map_or(TEXT_WIDTH, |columns| columns.clamp(MIN_REASON_WIDTH, TEXT_WIDTH));
    let parts = [
        headline(verdict, width),
        if status.is_paused() && status.instances.is_empty() {
            String::new()
        } else {
            rows(&status.instances, now, columns)
        },
        notes(status, width),
        paragraphs(&verdict.problems, width),
    ];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Formats a wrapped paragraph for each problem.
#[must_use]
pub fn problem_list<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> String {
    paragraphs(findings, TEXT_WIDTH)
}

fn paragraphs<'a>(findings: impl IntoIterator<Item = &'a Finding>, width: usize) -> String {
    let paragraph = |Finding { problem, instances }: &Finding| {
        let place = if instances.is_empty() { String::new() } else { format!(": {}", instances.join(", ")) };
        let mut text = wrapped(&format!("{} ({}){place}", problem.effect, problem.reason), "", width);
        text += &wrapped(&problem.message, "  ", width);
        if !problem.remedy.is_empty() {
            text += &remedy(&problem.remedy, width);
        }
        text
    };
    findings.into_iter().map(paragraph).collect::<Vec<_>>().join("\n")
}

/// Keeps each command in backticks on one line. A line break could separate a deletion from its check.
fn remedy(text: &str, width: usize) -> String {
    // A private-use character.
    const UNBREAKABLE_SPACE: &str = "\u{e000}";
    let spaces = [" ", UNBREAKABLE_SPACE].into_iter().cycle();
    let parts: Vec<_> = text.split('`').zip(spaces).map(|(part, space)| part.replace(' ', space)).collect();
    wrapped(&format!("Remedy: {}", parts.join("`")), "  ", width).replace(UNBREAKABLE_SPACE, " ")
}

fn headline(verdict: &Verdict, width: usize) -> String {
    let line = match (verdict.cause(), verdict.health) {
        (Some(cause), Health::Paused) => format!("Paused: {cause}"),
        // This line is never cut, because the name of a node alone can fill it.
        (Some(cause @ Finding { problem, instances }), health) if ROOT_CAUSES.contains(&problem.reason) => {
            let names_object = problem.reason == Reason::ManagementNodeNotReady
                || instances.iter().any(|name| problem.message.contains(name));
            let text = if names_object { problem.message.clone() } else { cause.to_string() };
            return format!("{health} ({}): {}\n", problem.reason, one_line(&text));
        }
        // cluster-bootstrap reports problems of the hosted cluster, so its name would mislead.
        (Some(Finding { problem, .. }), health) if problem.reason != Reason::InstanceNotReady => {
            format!("{health} ({}): {}", problem.reason, problem.message)
        }
        (Some(cause), health) => format!("{health} ({}): {cause}", cause.problem.reason),
        (None, Health::Asleep) => "Asleep: the next connection to the API wakes the control plane".to_owned(),
        (None, health) => format!("{health}: the control plane is available and up to date"),
    };
    cut(&one_line(&line), width) + "\n"
}

fn rows(instances: &[InstanceStatus], now: OffsetDateTime, columns: Option<usize>) -> String {
    let cells: Vec<_> = instances.iter().map(|status| cells(status, now)).collect();
    let has_nodes = instances.iter().any(|status| status.node.is_some());
    let mut omitted = if has_nodes { Vec::new() } else { vec!["NODE"] };
    let min_width = |text: &str| text.find("REASON").unwrap_or(0) + MIN_REASON_WIDTH;
    let mut text = aligned(&cells, &omitted);
    for heading in OPTIONAL {
        if columns.is_some_and(|columns| min_width(&text) > columns) {
            omitted.push(heading);
            text = aligned(&cells, &omitted);
        }
    }
    let width = columns.unwrap_or(TABLE_WIDTH.max(min_width(&text))).max(MIN_REASON_WIDTH);
    text.lines().map(|line| cut(line, width) + "\n").collect()
}

fn aligned(rows: &[[String; 9]], omitted: &[&str]) -> String {
    let mut writer = TabWriter::new(Vec::new());
    for row in std::iter::once(&HEADINGS.map(str::to_owned)).chain(rows) {
        let shown = row.iter().zip(HEADINGS).filter(|(_, heading)| !omitted.contains(heading));
        let shown: Vec<String> = shown.map(|(cell, _)| one_line(cell)).collect();
        // Writing to a Vec cannot fail.
        let _ = writeln!(writer, "{}", shown.join("\t"));
    }
    String::from_utf8_lossy(&writer.into_inner().unwrap_or_default()).into_owned()
}

/// Formats the facts that are no problems, and do not fit into the table.
fn notes(status: &ControlPlaneStatus, width: usize) -> String {
    let mut notes = Vec::new();
    let agents = status.agents().filter(|_| !status.is_asleep());
    if let Some(nodes) = status.nodes().filter(|nodes| nodes.total > 0) {
        let agents = agents.map(|it| format!(" Konnectivity agents: {it} connected.")).unwrap_or_default();
        notes.push(format!("Nodes: {} of {} ready.{agents}", nodes.ready, nodes.total));
    }
    for instance in status.instances.iter().filter(|it| it.ready && it.is_in(State::Running)) {
        if instance.component == Component::EtcdBackup {
            notes.push(format!("Backup: {}", instance.reason));
        }
        if let Some(need) = instance.details.get(HIBERNATION_DETAIL) {
            notes.push(format!("{} is awake: {need}", instance.name));
        }
    }
    for instance in &status.instances {
        if let Some(restart) = instance.details.get(LAST_RESTART_DETAIL) {
            notes.push(format!("{} last restarted at {restart}", instance.name));
        }
    }
    notes.iter().map(|note| wrapped(note, "", width)).collect()
}

/// Replaces tabs and line breaks, which would break the layout.
fn one_line(text: &str) -> String {
    text.replace(char::is_whitespace, " ")
}

fn cut(line: &str, width: usize) -> String {
    let kept = width - "...".len();
    if line.chars().count() > width { format!("{line:.kept$}...") } else { line.to_owned() }
}

/// Breaks lines only at spaces, so that names and flags can be copied.
fn wrapped(text: &str, indent: &str, width: usize) -> String {
    let options = textwrap::Options::new(width)
        .initial_indent(indent)
        // A wrapped line of a tenant's text must not look like the start of a remedy.
        .subsequent_indent("    ")
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .break_words(false);
    textwrap::fill(&one_line(text), options) + "\n"
}

fn cells(status: &InstanceStatus, now: OffsetDateTime) -> [String; 9] {
    let leader = status.leader.map_or("", |leads| if leads { "yes" } else { "no" });
    let since = status.since.map_or(String::new(), |since| rounded(now - since));
    let expires = status.certificates.iter().map(|certificate| certificate.not_after).min().map_or(
        String::new(),
        |end| {
            if end <= now { "EXPIRED".into() } else { format!("in {}", rounded(end - now)) }
        },
    );
    [
        status.name.clone(),
        status.state.to_string(),
        if status.ready { "yes" } else { "no" }.to_owned(),
        leader.to_owned(),
        restarts(status),
        since,
        expires,
        status.node.clone().unwrap_or_default(),
        if status.ready && status.signals.is_slow() {
            "slow to respond".to_owned()
        } else {
            status.reason.clone()
        },
    ]
}

/// Formats the child's restart count, and the supervisor's if it is not zero.
fn restarts(status: &InstanceStatus) -> String {
    match status.supervisor_restarts {
        0 => status.restarts.to_string(),
        supervisor => format!("{} (+{supervisor} supervisor)", status.restarts),
    }
}

/// Formats a duration with its two largest units, like the ages in kubectl.
fn rounded(duration: time::Duration) -> String {
    let seconds = duration.whole_seconds().max(0);
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, minutes) => format!("{minutes}m{}s", seconds % 60),
        (0, hours, minutes) => format!("{hours}h{minutes}m"),
        (days, hours, _) => format!("{days}d{hours}h"),
    }
}

#[cfg(test)]
mod tests;
