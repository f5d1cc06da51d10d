//! Analyzes the history of a leader lease: its holders, pauses in renewal, and concurrent leaders.
//!
//! Pauses use the timestamps that the holders wrote, so a delayed watch event is not a pause.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;

use super::{Moment, Stalls, rounded};

/// The state of a lease in one watch event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseView {
    /// When the event arrived.
    pub at: Moment,
    /// The holder's identity, or empty if the lease is free.
    pub holder: String,
    /// The acquire time, as Unix time on the holder's clock.
    pub acquired: Duration,
    /// The last renewal, as Unix time on the holder's clock.
    pub renewed: Duration,
    /// The lease duration.
    pub term: Duration,
    /// Whether this view came from a list, so that earlier changes may have been missed.
    pub after_relist: bool,
}

/// The period of one holder.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Tenure {
    /// When the holder was first observed, in seconds.
    pub from: f64,
    /// `hostname_uuid`, or empty.
    pub holder: String,
}

/// The summary of a lease's history.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaseSummary {
    /// The lease's name.
    pub name: String,
    /// The holders, in order.
    pub tenures: Vec<Tenure>,
    /// The number of renewals.
    pub renewals: u64,
    /// The longest time without a renewal, in seconds.
    pub longest_pause: f64,
    /// When that pause began, in seconds.
    pub pause_from: f64,
    /// The longest pause after subtracting stalls, in seconds. This may be a different pause.
    pub longest_pause_without_stalls: f64,
    /// Each time that the lease was taken or released while its holder could still act as leader.
    pub two_leaders: Vec<String>,
}

impl LeaseSummary {
    /// Returns the number of leader changes.
    pub fn changes(&self) -> usize {
        self.tenures.iter().filter(|tenure| !tenure.holder.is_empty()).count().saturating_sub(1)
    }
}

/// Analyzes the events of one lease. `began` and `ended` are the Unix times of the run.
///
/// A holder identity (hostname and a random suffix) belongs to one process. That process exits when
/// it loses leadership: `renew` in client-go/tools/leaderelection returns, and every Kubernetes
/// component then exits. So each of these cases proves that two leaders were possible:
///
/// - The lease is taken before the last renewal expired, and was not released in between.
/// - A holder renews or acquires the lease after it was released. A lease may be released only for
///   a holder that is dead or exiting.
/// - A holder acquires the lease twice in a row. This is the previous case with a missed event.
/// - A holder renews with an acquire time from before another holder's tenure.
///
/// The history cannot show a live holder whose lease is released and then taken before its next
/// renewal. That holder exits without writing anything.
pub fn examine_lease(
    name: &str,
    views: &[LeaseView],
    began: Duration,
    ended: Duration,
    stalls: &Stalls,
) -> LeaseSummary {
    let mut summary = LeaseSummary { name: name.to_owned(), ..LeaseSummary::default() };
    let mut renewed: Option<Duration> = None;
    // Time before the run does not count as a pause.
    let of_run = |unix_time: Duration| unix_time.saturating_sub(began);
    let mut before: Option<&LeaseView> = None;
    let mut cleared: BTreeSet<&str> = BTreeSet::new();

    for (index, view) in views.iter().enumerate() {
        if summary.tenures.last().is_none_or(|last| last.holder != view.holder) {
            summary.tenures.push(Tenure { from: rounded(view.at), holder: view.holder.clone() });
        }

        if let Some(before) = before {
            if view.holder.is_empty() && !before.holder.is_empty() {
                cleared.insert(&before.holder);
            }
            let was_cleared = cleared.remove(&*view.holder);
            summary.two_leaders.extend(fault(before, view, &views[..index], was_cleared));
        }

        // Releasing a lease also writes a timestamp, but is not a renewal.
        if !view.holder.is_empty() && renewed != Some(view.renewed) {
            summary.renewals += 1;
            pause(&mut summary, of_run(renewed.unwrap_or(began)), of_run(view.renewed), stalls);
            renewed = Some(view.renewed);
        }
        before = Some(view);
    }

    pause(&mut summary, of_run(renewed.unwrap_or(began)), of_run(ended), stalls);
    summary
}

fn pause(summary: &mut LeaseSummary, from: Moment, until: Moment, stalls: &Stalls) {
    let seconds = rounded(until.saturating_sub(from));
    if seconds > summary.longest_pause {
        summary.longest_pause = seconds;
        summary.pause_from = rounded(from);
    }
    let without = rounded(stalls.adjusted(from, until));
    summary.longest_pause_without_stalls = summary.longest_pause_without_stalls.max(without);
}

fn fault(before: &LeaseView, now: &LeaseView, earlier: &[LeaseView], was_cleared: bool) -> Option<String> {
    let LeaseView { holder, acquired, .. } = now;
    if holder.is_empty() {
        return None;
    }
    let at = rounded(now.at);
    if was_cleared {
        return Some(format!("{at} s: {holder} reappeared after its lease was released"));
    }
    if *holder == before.holder {
        // A renewal does not change the acquire time.
        return (*acquired != before.acquired)
            .then(|| format!("{at} s: {holder} acquired the lease again after it was released or taken"));
    }
    let still_held = *acquired < before.renewed + before.term;
    if still_held && !before.holder.is_empty() && !now.after_relist {
        return Some(format!("{at} s: {holder} took it from {}, which still held it", before.holder));
    }
    // An old acquire time means that the holder never noticed that it had lost the lease.
    let unaware = earlier.iter().any(|view| view.holder == *holder && view.acquired == *acquired);
    unaware.then(|| format!("{at} s: {holder} renewed it after it was taken"))
}

#[cfg(test)]
mod tests;
