//! What an instance reports when something needs attention. No I/O.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The most characters of a message or remedy. A message can quote a tenant's text.
const MAX_CHARS: usize = 1000;

/// Something that needs attention. A problem never makes a Pod unready by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The kind of problem.
    pub reason: Reason,
    /// What is wrong, and with which object.
    pub message: String,
    /// What the operator can do.
    pub remedy: String,
    /// The condition of the control plane that the problem changes.
    pub effect: Effect,
    /// What `pilothouse wait` does while the problem exists.
    pub on_wait: OnWait,
}

/// What a problem means for the control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Clients cannot read and write through the API.
    Unavailable,
    /// A change is being applied.
    Progressing,
    /// The cluster works. No condition changes.
    Notice,
    /// A part of the cluster does not work, or is at risk. An unknown effect counts as this one.
    #[serde(other)]
    Degraded,
}

/// What `pilothouse wait` does about a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnWait {
    /// It prints the problem, and does not wait for it.
    Report,
    /// It fails before its timeout, because the change cannot complete without the operator.
    Fail,
    /// It waits until the problem is gone. An unknown value counts as this one.
    #[serde(other)]
    Wait,
}

/// The kind of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reason {
    /// A new Pod does not start because of a changed or mistyped value. The old Pods keep serving.
    ChangeRejected,
    /// An update is not applied, because replacing a Pod would delete data.
    UpdateBlocked,
    /// A reason of a newer version of Pilothouse.
    #[serde(other)]
    Unknown,
}

impl Reason {
    fn consequences(self) -> (Effect, OnWait) {
        match self {
            Self::ChangeRejected | Self::UpdateBlocked => (Effect::Degraded, OnWait::Fail),
            Self::Unknown => (Effect::Degraded, OnWait::Wait),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl Problem {
    /// Creates a problem with the consequences of its reason. Write both texts like error messages:
    /// in lower case, and without a final period. Each is cut to one line of 1,000 characters.
    #[must_use]
    pub fn new(reason: Reason, message: impl AsRef<str>, remedy: impl AsRef<str>) -> Self {
        let (effect, on_wait) = reason.consequences();
        Self {
            reason,
            message: one_line(message.as_ref()),
            remedy: one_line(remedy.as_ref()),
            effect,
            on_wait,
        }
    }
}

fn one_line(text: &str) -> String {
    format!("{text:.MAX_CHARS$}").replace(char::is_control, " ")
}
