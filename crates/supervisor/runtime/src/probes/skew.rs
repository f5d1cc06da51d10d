//! Reports the result of a version skew check, in the same way for all components.

use net::health::{Problem, StatusRegistry};
use supervisor_flags::skew::SkewCheck;

use crate::process::pod_events::PodEvents;

const CHECK: &str = "version";

/// Returns `Ok` if the child may start, and otherwise the reason. A rejection is also reported as a
/// problem and as an Event. Must be called in a `LocalSet`.
pub fn report_skew(skew: SkewCheck, registry: &StatusRegistry, events: &PodEvents) -> Result<(), String> {
    match skew {
        SkewCheck::Allowed => {
            registry.problem(CHECK, None);
            Ok(())
        }
        SkewCheck::Wait(reason) => {
            registry.problem(CHECK, None);
            Err(reason)
        }
        SkewCheck::Rejected(reason) => {
            registry.problem(CHECK, Some(Problem::rejected(&reason)));
            events.report_rejection(&reason);
            Err(reason)
        }
    }
}
