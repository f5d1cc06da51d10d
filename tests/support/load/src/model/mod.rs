//! The recorded events of a run, and the checks and statistics derived from them. No I/O.

mod changes;
mod clock_jumps;
mod history;
mod leases;
mod requests;
mod stalls;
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
pub use stalls::{Stall, Stalls};
pub use watches::{GROUPS, WatchEntry, WatchLog, WatchSummary, examine_watches};
pub use work::{Work, WorkSummary};
pub use writes::{Attempt, WriteResult};

/// Time since the load began.
pub type Moment = Duration;

/// Converts to seconds with millisecond precision, the format used in reports.
pub fn rounded(duration: Duration) -> f64 {
    duration.as_millis() as f64 / 1000.0
}
