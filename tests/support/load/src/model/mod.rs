//! What happened, as values with times, and what follows from it (pure): counts, gaps, lost writes, missed events, leaders.
//! Refuses clocks and connections: whoever saw something says when.

mod changes;
mod clock_jumps;
mod history;
mod leases;
mod requests;
mod standstills;
mod watches;
mod work;
mod writes;

use std::time::Duration;

pub use changes::{Change, Step};
pub use clock_jumps::without_jumps;
pub use history::{History, ReadSummary, WriteSummary};
pub use leases::{LeaseSummary, LeaseView, Tenure, examine_lease};
pub use requests::{
    Gap, Operation, OperationSummary, Outcome, Request, Second, gap, seconds, slowest_failure, summarize,
};
pub use standstills::{Standstill, Standstills};
pub use watches::{GROUPS, WatchEntry, WatchLog, WatchSummary, examine_watches};
pub use work::{Work, WorkSummary};
pub use writes::{Attempt, Fate};

/// Time since the load began.
pub type Moment = Duration;

/// Whole milliseconds, as seconds: what reports show.
#[must_use]
pub fn rounded(duration: Duration) -> f64 {
    duration.as_millis() as f64 / 1000.0
}
