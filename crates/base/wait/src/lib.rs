//! Polling for conditions with progress reports, background jobs, and exponential backoff.
//!
//! A [`Condition`] describes what it waits for and what it last observed. [`wait_for`] polls it
//! without a deadline. Wrap the call in `tokio::time::timeout` to add one.

pub mod job;
mod retry;
mod tick;
mod wait;

pub use retry::{Backoff, jitter};
pub use tick::next_tick;
pub use wait::{CheckResult, Condition, LONG_WAIT, Pace, Progress, Silent, WaitLog, wait_for};
