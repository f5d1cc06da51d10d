//! Drops a warning that repeats the previous log line, so that a retry loop logs its error once a minute.
#![expect(clippy::disallowed_types, reason = "logging also works without a tokio runtime")]

use std::fmt::{Debug, Write as _};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// A later repeat can be a new occurrence.
const WINDOW: Duration = Duration::from_secs(60);

/// Holds the fields and the time of the previous line, if that was a warning or an error.
#[derive(Debug, Default)]
pub(crate) struct WithoutRepeats(Mutex<Option<(String, Instant)>>);

impl<S: Subscriber> Layer<S> for WithoutRepeats {
    fn event_enabled(&self, event: &Event<'_>, _context: Context<'_, S>) -> bool {
        let line = warning_fields(event);

        let mut previous = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_repeat = previous
            .as_ref()
            .is_some_and(|(fields, logged)| Some(fields) == line.as_ref() && logged.elapsed() < WINDOW);
        if !is_repeat {
            *previous = line.map(|line| (line, Instant::now()));
        }
        !is_repeat
    }
}

/// The fields of a warning or an error, as text. `None` for other events.
fn warning_fields(event: &Event<'_>) -> Option<String> {
    // In tracing, the more verbose level is the greater one.
    if *event.metadata().level() > Level::WARN {
        return None;
    }

    let mut line = String::new();
    // Writing to a String cannot fail.
    event.record(&mut |field: &Field, value: &dyn Debug| _ = write!(line, "{field}={value:?} "));
    Some(line)
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn only_an_immediate_repeat_of_a_warning_is_dropped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).finish();

        tracing::subscriber::with_default(lines.with(WithoutRepeats::default()), || {
            let fail = |error| tracing::warn!(error, "cannot connect");
            ["refused", "refused", "timeout"].into_iter().for_each(fail);
            (0..2).for_each(|_| tracing::info!("connected"));
            fail("timeout");
        });

        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(["refused", "timeout", "connected"].map(|it| log.matches(it).count()), [1, 2, 2], "{log}");
    }
}
