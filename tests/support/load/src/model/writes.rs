//! Write attempts and their results.

use super::{Change, Moment};

/// The result of a write, as the client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteResult {
    /// The write was applied. The response has a revision, except for a delete.
    Acknowledged(Option<u64>),
    /// The outcome is unknown after a timeout, a broken connection or a server error.
    Ambiguous,
    /// The write was rejected or never sent.
    Rejected,
}

/// One attempt at one change. A single writer makes all attempts on an object, in order.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    /// The attempted change.
    pub change: Change,
    /// When the attempt started.
    pub begun: Moment,
    /// When it finished.
    pub ended: Moment,
    /// Its result.
    pub result: WriteResult,
}
