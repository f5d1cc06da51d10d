//! Reports rejected settings as Events on the supervisor's Pod. Writes run in the background and
//! are retried while the management API is unavailable.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base_names::Component;
use base_wait::Backoff;
use net::management_api::{PodReference, create_warning_event};
use tokio::time::Instant;

use crate::context::management::Management;

/// The `reason` field of the Event.
const REASON: &str = "Rejected";
/// About ten minutes of retries. The rejection is on /statusz in any case.
const ATTEMPTS: u32 = 30;
/// How often the Event for an unchanged rejection is repeated. Events expire after an hour by
/// default, and a rejection can last for days. Repeats update the same Event.
const REPEAT_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// Writes Events. Clones are cheap and share the deduplication state.
#[derive(Debug, Clone)]
pub struct PodEvents {
    /// The client that writes the Events, and the Pod that they are about. `None` disables Events.
    target: Option<(Management, PodReference)>,
    component: Component,
    last: Arc<Mutex<Option<LastEvent>>>,
}

/// The most recent Event.
#[derive(Debug)]
struct LastEvent {
    why: String,
    at: Instant,
}

impl LastEvent {
    /// Returns whether this Event has reported `why`, and is not yet due to be repeated.
    fn is_current(&self, why: &str) -> bool {
        self.why == why && self.at.elapsed() < REPEAT_INTERVAL
    }
}

impl PodEvents {
    pub(crate) fn new(target: Option<(Management, PodReference)>, component: Component) -> Self {
        Self { target, component, last: Arc::default() }
    }

    /// Returns an instance that writes nothing, as outside a Pod.
    pub fn disabled(component: Component) -> Self {
        Self::new(None, component)
    }

    /// Returns whether the supervisor runs in a Pod.
    pub(crate) fn is_enabled(&self) -> bool {
        self.target.is_some()
    }

    /// Reports a rejection unless it was reported recently. Call this repeatedly while the
    /// rejection lasts, inside a `LocalSet`.
    pub fn report_rejection(&self, why: &str) {
        let Some((management, pod)) = &self.target else { return };

        // A poisoned lock still holds a valid previous value.
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_some_and(|event| event.is_current(why)) {
            return;
        }
        *last = Some(LastEvent { why: why.to_owned(), at: Instant::now() });

        let write = write_event(management.clone(), pod.clone(), self.component, why.to_owned());
        drop(tokio::task::spawn_local(write));
    }
}

async fn write_event(management: Management, pod: PodReference, component: Component, why: String) {
    let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
    for _attempt in 0..ATTEMPTS {
        let event = match management.api() {
            Ok(api) => create_warning_event(&api, &pod, component.supervisor(), REASON, &why).await,
            Err(error) => {
                tracing::warn!(error = base_telemetry::error_chain(&error), "cannot write Events");
                return;
            }
        };

        match event {
            Ok(_) => return,
            // The Role of a custom chart may not allow Events. A retry would not help.
            Err(error) if error.is_forbidden() => {
                tracing::info!(error = error.summary(), "no permission to write an Event");
                return;
            }
            Err(error) => {
                tracing::debug!(error = error.summary(), "cannot write an Event; retrying");
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lasting_rejection_is_reported_again() {
        let event = LastEvent { why: "too old".to_owned(), at: Instant::now() };
        assert!(event.is_current("too old") && !event.is_current("too new"));
        tokio::time::advance(REPEAT_INTERVAL).await;
        assert!(!event.is_current("too old"));
    }
}
