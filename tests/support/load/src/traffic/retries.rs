//! Turns too many retryable responses to one request into a failure.

use super::failure::{Effect, Failure};

/// The same as client-go (`maxRetries` in rest/request.go).
const MAX_RETRIES: usize = 10;

/// The number of retries of the current request.
#[derive(Debug, Default)]
pub(super) struct Retries(usize);

impl Retries {
    /// Counts an unsuccessful attempt, and makes it a failure if no retries are left. Any failure
    /// resets the count for the next request.
    pub(super) fn classify(&mut self, failure: Failure) -> Failure {
        let retryable = matches!(failure.effect, Effect::Retry(_));
        if retryable && self.0 < MAX_RETRIES {
            self.0 += 1;
            return failure;
        }
        self.0 = 0;
        if retryable {
            let kind = format!("retries exhausted: {}", failure.kind);
            return Failure { kind, effect: Effect::NotApplied, ..failure };
        }
        failure
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const AGAIN: Effect = Effect::Retry(Duration::from_secs(1));

    fn classify(retries: &mut Retries, effect: Effect) -> Failure {
        retries.classify(Failure::new("HTTP 429", "too many requests", effect))
    }

    #[test]
    fn a_request_fails_when_its_retries_are_exhausted() {
        let mut retries = Retries::default();
        for _request in 0..2 {
            for _retry in 0..MAX_RETRIES {
                assert_eq!(classify(&mut retries, AGAIN).effect, AGAIN);
            }
            let last = classify(&mut retries, AGAIN);
            assert_eq!((&*last.kind, last.effect), ("retries exhausted: HTTP 429", Effect::NotApplied));
        }
    }

    #[test]
    fn another_failure_is_unchanged_and_resets_the_count() {
        let mut retries = Retries::default();
        classify(&mut retries, AGAIN);
        let failed = classify(&mut retries, Effect::Unknown);
        assert_eq!((&*failed.kind, failed.effect), ("HTTP 429", Effect::Unknown));
        assert_eq!(retries.0, 0);
    }
}
