//! Drops a warning that repeats the previous log line, so that a retry loop logs its error once a minute.
#![expect(clippy::disallowed_types, reason = "logging also works without a tokio runtime")]

use std::fmt::{Debug, Write as _};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// How long repeats are dropped. A later one is logged, because it can be a new occurrence.
const WINDOW: Duration = Duration::from_secs(60);

/// A layer that drops repeats. It holds the previous line, if that was a warning or an error.
#[derive(Debug, Default)]
pub(crate) struct WithoutRepeats(Mutex<Option<Warning>>);

/// A warning or an error that was logged.
#[derive(Debug)]
struct Warning {
    fields: String,
    logged: Instant,
}

impl Warning {
    fn is_repeated_by(&self, fields: &str) -> bool {
        self.fields == fields && self.logged.elapsed() < WINDOW
    }
}

impl<S: Subscriber> Layer<S> for WithoutRepeats {
    fn event_enabled(&self, event: &Event<'_>, _context: Context<'_, S>) -> bool {
        let fields = warning_fields(event);

        let mut previous = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(fields) = &fields
            && previous.as_ref().is_some_and(|warning| warning.is_repeated_by(fields))
        {
            return false;
        }

        *previous = fields.map(|fields| Warning { fields, logged: Instant::now() });
        true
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
