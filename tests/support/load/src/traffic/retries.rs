//! How often one request may be told to try again until that is a failure. Refuses to wait: whoever asks does.

use super::trouble::{Meaning, Trouble};

/// As often as client-go sends a request again before its caller gets the error (`maxRetries` in rest/request.go).
const MOST: usize = 10;

/// Those of one request so far.
#[derive(Debug, Default)]
pub(super) struct Retries(usize);

impl Retries {
    /// What one more try without success means: told to try again once too often, the request has failed, and nothing was done.
    /// The try after a failure is another request's first.
    pub(super) fn judged(&mut self, trouble: Trouble) -> Trouble {
        let told = matches!(trouble.meaning, Meaning::TryAgain(_));
        if told && self.0 < MOST {
            self.0 += 1;
            return trouble;
        }
        self.0 = 0;
        if told {
            let kind = format!("still told to retry: {}", trouble.kind);
            return Trouble { kind, meaning: Meaning::NotDone, ..trouble };
        }
        trouble
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const AGAIN: Meaning = Meaning::TryAgain(Duration::from_secs(1));

    fn judged(retries: &mut Retries, meaning: Meaning) -> Trouble {
        retries.judged(Trouble::new("HTTP 429", "too many requests", meaning))
    }

    #[test]
    fn a_request_that_is_told_to_retry_without_an_end_has_failed() {
        let mut retries = Retries::default();
        for _request in 0..2 {
            for _retry in 0..MOST {
                assert_eq!(judged(&mut retries, AGAIN).meaning, AGAIN);
            }
            let last = judged(&mut retries, AGAIN);
            assert_eq!((&*last.kind, last.meaning), ("still told to retry: HTTP 429", Meaning::NotDone));
        }
    }

    #[test]
    fn another_failure_is_what_it_was_and_ends_the_request_too() {
        let mut retries = Retries::default();
        judged(&mut retries, AGAIN);
        let failed = judged(&mut retries, Meaning::Unclear);
        assert_eq!((&*failed.kind, failed.meaning), ("HTTP 429", Meaning::Unclear));
        assert_eq!(retries.0, 0);
    }
}
