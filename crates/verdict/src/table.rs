//! Formats the output of `pilothouse status`: the verdict, the instances, and the problems. No I/O.

use std::io::Write as _;

use base_names::Component;
use base_status::{HIBERNATION_DETAIL, LAST_RESTART_DETAIL, Reason, State};
use tabwriter::TabWriter;
use time::OffsetDateTime;

use crate::row::{ControlPlaneStatus, InstanceStatus};
use crate::verdict::{Finding, Health, Verdict};

/// The columns that a narrow terminal loses, in that order. The problems repeat every reason that
/// matters.
const OPTIONAL: [Column; 6] =
    [Column::CertExpiry, Column::Since, Column::Node, Column::Restarts, Column::Reason, Column::State];
/// The greatest width of the text around the table.
const TEXT_WIDTH: usize = 100;
/// The greatest width of a table that is not shown in a terminal, unless that leaves the reason less
/// than [`MIN_REASON_WIDTH`].
const TABLE_WIDTH: usize = 120;
const MIN_REASON_WIDTH: usize = 24;
/// A `max_length` that cuts nothing.
const UNCUT: usize = usize::MAX;
/// The most characters of the first line. That fits a cause with three names of Pods or nodes.
const HEADLINE_LENGTH: usize = 240;

/// A column of the table of instances.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Name,
    State,
    Ready,
    Leader,
    Restarts,
    Since,
    CertExpiry,
    Node,
    Reason,
}

impl Column {
    /// The reason comes last, so that it can be cut.
    const ALL: [Self; 9] = [
        Self::Name,
        Self::State,
        Self::Ready,
        Self::Leader,
        Self::Restarts,
        Self::Since,
        Self::CertExpiry,
        Self::Node,
        Self::Reason,
    ];

    fn heading(self) -> &'static str {
        match self {
            Self::Name => "NAME",
            Self::State => "STATE",
            Self::Ready => "READY",
            Self::Leader => "LEADER",
            Self::Restarts => "RESTARTS",
            Self::Since => "SINCE",
            Self::CertExpiry => "CERT EXPIRY",
            Self::Node => "NODE",
            Self::Reason => "REASON",
        }
    }

    fn cell(self, row: &InstanceStatus, now: OffsetDateTime) -> String {
        match self {
            Self::Name => row.name.clone(),
            Self::State => row.state.to_string(),
            Self::Ready => yes_or_no(row.ready).to_owned(),
            Self::Leader => row.leader.map_or("", yes_or_no).to_owned(),
            Self::Restarts => restarts(row),
            Self::Since => row.since.map_or(String::new(), |since| rounded(now - since)),
            Self::CertExpiry => first_expiry(row, now),
            Self::Node => row.node.clone().unwrap_or_default(),
            Self::Reason => shown_reason(row).to_owned(),
        }
    }
}

/// The size of a terminal.
#[derive(Debug, Clone, Copy)]
pub struct Screen {
    /// The number of characters in a line.
    pub columns: usize,
    /// The number of lines.
    pub lines: usize,
}

impl Screen {
    /// Returns whether the text fits. The terminal wraps long lines, and the cursor needs a line
    /// too.
    fn fits(self, text: &str) -> bool {
        let heights = text.lines().map(|line| line.chars().count().div_ceil(self.columns.max(1)).max(1));
        heights.sum::<usize>() < self.lines
    }
}

/// Formats the verdict in one line, a line for each instance, and the problems with their remedies.
pub fn table(status: &ControlPlaneStatus, verdict: &Verdict, now: OffsetDateTime) -> String {
    table_for_terminal(status, verdict, now, None)
}

/// Like [`table`], but leaves out what does not fit on the screen. The verdict, the leaders and the
/// first problem always stay.
pub fn table_for_terminal(
    status: &ControlPlaneStatus,
    verdict: &Verdict,
    now: OffsetDateTime,
    screen: Option<Screen>,
) -> String {
    let screen_width = screen.map(|it| it.columns);
    let width = screen_width.map_or(TEXT_WIDTH, |it| it.clamp(MIN_REASON_WIDTH, TEXT_WIDTH));

    let mut instances: Vec<_> = status.instances.iter().collect();
    // The instances at fault come first.
    instances.sort_by_key(|row| !is_at_fault(row, verdict));

    let (steps, mut problems): (Vec<_>, Vec<_>) =
        verdict.problems.iter().partition(|it| it.problem.reason == Reason::RollingOut);
    problems.retain(|finding| !verdict.is_quoted_by_outage(finding));
    let progress: String = steps.iter().map(|it| wrapped(&format!("In progress: {it}"), "", width)).collect();

    let mut text = join_sections(&[
        headline(verdict),
        rows(&instances, now, screen_width),
        notes(status, width) + &progress,
        paragraphs(&problems, width, UNCUT),
    ]);
    let Some(screen) = screen else { return text };

    for Extent { row_count, problem_count } in shrinking_extents(&instances, problems.len(), verdict) {
        if screen.fits(&text) {
            break;
        }

        let footer = format!(
            "Showing {row_count} of {} rows, {problem_count} of {} problems. Add `| less` to see \
             everything.\n",
            instances.len(),
            problems.len()
        );
        text = join_sections(&[
            headline(verdict),
            rows(&most_important(&instances, row_count, verdict), now, screen_width),
            paragraphs(&problems[..problem_count], width, HEADLINE_LENGTH),
            footer,
        ]);
    }
    text
}

/// How much a shortened table shows. It has no notes.
struct Extent {
    row_count: usize,
    problem_count: usize,
}

/// Returns the extents to try, from the largest to the smallest.
fn shrinking_extents(instances: &[&InstanceStatus], all_problems: usize, verdict: &Verdict) -> Vec<Extent> {
    let leaders = instances.iter().filter(|row| is_leader(row)).count();
    let important = instances.iter().filter(|row| is_leader(row) || is_at_fault(row, verdict)).count();
    let mut extents = Vec::new();

    // First the instances go that neither lead nor are at fault.
    for row_count in (important..=instances.len()).rev() {
        extents.push(Extent { row_count, problem_count: all_problems });
    }

    // Then all problems but the first.
    for problem_count in (1..all_problems).rev() {
        extents.push(Extent { row_count: important, problem_count });
    }

    // Then the instances at fault, except the leaders.
    for row_count in (leaders..important).rev() {
        extents.push(Extent { row_count, problem_count: all_problems.min(1) });
    }
    extents
}

/// The order in which rows keep their place on a small screen. The lowest stays longest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Dispensability {
    is_no_leader: bool,
    has_no_fault: bool,
    is_ready: bool,
}

/// Returns the `count` least dispensable of `instances`, in their given order.
fn most_important<'a>(
    instances: &[&'a InstanceStatus],
    count: usize,
    verdict: &Verdict,
) -> Vec<&'a InstanceStatus> {
    let mut indexes: Vec<usize> = (0..instances.len()).collect();
    indexes.sort_by_key(|index| {
        let row = instances[*index];
        Dispensability {
            is_no_leader: !is_leader(row),
            has_no_fault: !is_at_fault(row, verdict),
            is_ready: row.ready,
        }
    });

    indexes.truncate(count);
    indexes.sort_unstable();
    indexes.into_iter().map(|index| instances[index]).collect()
}

fn is_leader(row: &InstanceStatus) -> bool {
    row.leader == Some(true)
}

fn is_at_fault(row: &InstanceStatus, verdict: &Verdict) -> bool {
    verdict.problems.iter().any(|Finding { problem, instances }| {
        problem.reason != Reason::RollingOut && problem.effect.is_fault() && instances.contains(&row.name)
    })
}

/// Puts a blank line between the sections that are not empty.
fn join_sections(sections: &[String]) -> String {
    sections.iter().map(String::as_str).filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Formats a wrapped paragraph for each problem.
pub fn problem_list<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> String {
    paragraphs(&findings.into_iter().collect::<Vec<_>>(), TEXT_WIDTH, UNCUT)
}

/// Formats a paragraph for each finding, wrapped at `width`. Cuts each heading and message to
/// `max_length` characters.
fn paragraphs(findings: &[&Finding], width: usize, max_length: usize) -> String {
    let mut texts = Vec::new();
    for (index, Finding { problem, instances }) in findings.iter().copied().enumerate() {
        let place = if instances.is_empty() { String::new() } else { format!(": {}", instances.join(", ")) };
        let heading = format!("{} ({}){place}", problem.effect, problem.reason);
        let mut text = wrapped(&cut(&heading, max_length), "", width);
        text += &wrapped(&cut(&problem.message, max_length), "  ", width);

        // An outage shares the remedy of its cause, which is shown once.
        let is_repeated = findings[..index].iter().any(|earlier| earlier.problem.remedy == problem.remedy);
        if !problem.remedy.is_empty() && !is_repeated {
            let label =
                if problem.effect.is_fault() && problem.reason != Reason::Paused { "Remedy" } else { "Hint" };
            text += &advice(&format!("{label}: {}", problem.remedy), width);
        }
        texts.push(text);
    }
    texts.join("\n")
}

/// Wraps a remedy, but keeps each command in backticks on one line. If a command first checks and
/// then deletes, a line break could let the reader copy the deletion without its check.
fn advice(text: &str, width: usize) -> String {
    // A private-use character, which stands in for spaces during the wrapping.
    const UNBREAKABLE_SPACE: &str = "\u{e000}";
    // The parts between backticks alternate between prose and commands.
    let spaces = [" ", UNBREAKABLE_SPACE].into_iter().cycle();
    let parts: Vec<_> = text.split('`').zip(spaces).map(|(part, space)| part.replace(' ', space)).collect();
    wrapped(&parts.join("`"), "  ", width).replace(UNBREAKABLE_SPACE, " ")
}

fn headline(verdict: &Verdict) -> String {
    let line = match (verdict.cause(), verdict.health) {
        (Some(cause), Health::Paused) => format!("Paused: {cause}"),
        (Some(cause @ Finding { problem, .. }), health) => {
            let line = format!("{health} ({}): {}", problem.reason, problem.message);
            match cause.subject() {
                Some(subject) if is_about_its_instance(problem.reason) => format!("{line} ({subject})"),
                _ => line,
            }
        }
        (None, Health::Asleep) => "Asleep: the next connection to the API wakes the control plane".to_owned(),
        (None, health) => format!("{health}: the control plane is available and up to date"),
    };
    cut(&one_line(&line), HEADLINE_LENGTH) + "\n"
}

/// Returns whether the headline should name the instance that has a problem. For other reasons the name
/// could mislead: cluster-bootstrap, for example, reports problems of the hosted cluster.
fn is_about_its_instance(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::InstanceNotReady | Reason::RollingOut | Reason::EtcdDataDeleted | Reason::APIServerOverloaded
    )
}

/// Formats the instances as a table. A table that is too wide for the terminal, if there is one,
/// loses [`OPTIONAL`] columns.
fn rows(instances: &[&InstanceStatus], now: OffsetDateTime, screen_width: Option<usize>) -> String {
    if instances.is_empty() {
        return String::new();
    }

    let mut columns = Column::ALL.to_vec();
    if instances.iter().all(|row| row.node.is_none()) {
        columns.retain(|column| *column != Column::Node);
    }
    let mut text = aligned(instances, &columns, now);

    for optional in OPTIONAL {
        if screen_width.is_some_and(|available| min_width(&text) > available) {
            columns.retain(|column| *column != optional);
            text = aligned(instances, &columns, now);
        }
    }

    let width = screen_width.unwrap_or(TABLE_WIDTH.max(min_width(&text))).max(MIN_REASON_WIDTH);
    text.lines().map(|line| cut(line.trim_end(), width) + "\n").collect()
}

/// Returns the width that aligned rows need if their reasons are cut to [`MIN_REASON_WIDTH`].
fn min_width(aligned_rows: &str) -> usize {
    let heading = aligned_rows.lines().next().unwrap_or_default();
    heading.find(Column::Reason.heading()).map_or(heading.len(), |start| start + MIN_REASON_WIDTH)
}

fn aligned(instances: &[&InstanceStatus], columns: &[Column], now: OffsetDateTime) -> String {
    let headings: Vec<_> = columns.iter().map(|column| column.heading()).collect();
    let mut lines = vec![headings.join("\t")];
    for row in instances {
        let cells: Vec<_> = columns.iter().map(|column| one_line(&column.cell(row, now))).collect();
        lines.push(cells.join("\t"));
    }

    let mut writer = TabWriter::new(Vec::new());
    for line in lines {
        // Writing to a Vec cannot fail.
        let _ = writeln!(writer, "{line}");
    }
    String::from_utf8_lossy_owned(writer.into_inner().unwrap_or_default())
}

/// Formats the facts that are no problems, and do not fit into the table.
fn notes(status: &ControlPlaneStatus, width: usize) -> String {
    let mut notes = Vec::new();
    if let Some(nodes) = status.nodes()
        && nodes.total > 0
    {
        let agents = match status.agents() {
            Some(count) if !status.is_asleep() => format!(" Konnectivity agents: {count} connected."),
            _ => String::new(),
        };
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

fn yes_or_no(answer: bool) -> &'static str {
    if answer { "yes" } else { "no" }
}

/// Formats when the first of the instance's certificates expires. A distant deadline is shown as its day.
fn first_expiry(row: &InstanceStatus, now: OffsetDateTime) -> String {
    match row.certificates.iter().map(|certificate| certificate.not_after).min() {
        None => String::new(),
        Some(end) if end <= now => "EXPIRED".to_owned(),
        Some(end) if end - now > time::Duration::WEEK => end.to_utc().date().to_string(),
        Some(end) => format!("in {}", rounded(end - now)),
    }
}

fn shown_reason(row: &InstanceStatus) -> &str {
    if row.signals.unresponsive {
        "it does not respond"
    } else if row.ready && row.signals.is_slow() {
        "slow to respond"
    } else {
        &row.reason
    }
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
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;

    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, minutes) => format!("{minutes}m{}s", seconds % 60),
        (0, hours, minutes) => format!("{hours}h{minutes}m"),
        (days, hours, _) => format!("{days}d{hours}h"),
    }
}

#[cfg(test)]
mod tests;
