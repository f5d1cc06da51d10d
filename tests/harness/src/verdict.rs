//! Parses the verdict in `pilothouse status -o json`.

use net::health::{Problem, Reason};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The health of a control plane.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Verdict {
    /// The conditions in one word, such as `Degraded`.
    pub health: String,
    /// All problems.
    pub problems: Vec<Problem>,
}

impl Verdict {
    /// Returns the problem with this reason whose message contains `text`.
    #[must_use]
    pub fn find(&self, reason: Reason, text: &str) -> Option<&Problem> {
        self.problems.iter().find(|it| it.reason == reason && it.message.contains(text))
    }

    /// Returns whether the control plane is available, and degraded by this problem.
    #[must_use]
    pub fn is_degraded_by(&self, reason: Reason, text: &str) -> bool {
        let degrades = |problem: &Problem| problem.effect == net::health::Effect::Degraded;
        self.health == "Degraded" && self.find(reason, text).is_some_and(degrades)
    }
}

/// Returns the rows. The build that the `upgrade` suite starts from prints only those.
pub fn status_rows<T: DeserializeOwned>(output: &str) -> serde_json::Result<Vec<T>> {
    let mut status: Value = serde_json::from_str(output)?;
    serde_json::from_value(status.get_mut("instances").map(Value::take).unwrap_or(status))
}
