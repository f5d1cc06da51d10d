//! Tracks the current and previous token issuers of the management cluster. No I/O.

use time::OffsetDateTime;

use super::jwt::Claims;
use super::timing::LEEWAY;

/// How many previous issuers are remembered. Issuers change rarely, but during a change the API
/// servers may alternate between the old and the new issuer.
const MAX_PREVIOUS: usize = 4;

/// The issuers that were published while this process was running.
///
/// kube-apiserver accepts tokens from every `--service-account-issuer`, but publishes only the
/// first, which issues new tokens. After a change, running Pods present tokens from the previous
/// issuer until kubelet replaces them. For the chart's one-hour tokens, that takes up to 48
/// minutes.
///
/// Issuers from before this process started are unknown, so Pods with such tokens are rejected and
/// retry until their token is replaced. Verification by `TokenReview` has no such gap.
#[derive(Debug, Clone, Default)]
pub(super) struct Issuers {
    current: String,
    /// Oldest first.
    previous: Vec<PreviousIssuer>,
}

#[derive(Debug, Clone)]
struct PreviousIssuer {
    name: String,
    /// The time until which it may have issued tokens.
    until: OffsetDateTime,
}

impl PreviousIssuer {
    /// Whether the token names this issuer, and dates from before its replacement.
    fn may_have_issued(&self, claims: &Claims) -> bool {
        self.name == claims.issuer && claims.not_before <= self.until.unix_timestamp() + LEEWAY
    }
}

impl Issuers {
    pub(super) fn of(current: String) -> Self {
        Self { current, previous: Vec::new() }
    }

    /// Records that `published` is the issuer at `now`.
    #[must_use]
    pub(super) fn observe(mut self, published: String, now: OffsetDateTime) -> Self {
        if published == self.current {
            return self;
        }

        self.previous.retain(|issuer| issuer.name != published && issuer.name != self.current);
        let replaced = std::mem::replace(&mut self.current, published);
        self.previous.push(PreviousIssuer { name: replaced, until: now });

        let too_many = self.previous.len().saturating_sub(MAX_PREVIOUS);
        self.previous.drain(..too_many);
        self
    }

    /// The currently published issuer.
    pub(super) fn current(&self) -> &str {
        &self.current
    }

    /// Whether the token is from the current issuer, or from a previous issuer before its
    /// replacement.
    pub(super) fn accepts(&self, claims: &Claims) -> bool {
        claims.issuer == self.current || self.previous.iter().any(|issuer| issuer.may_have_issued(claims))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(seconds: i64) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + time::Duration::seconds(seconds)
    }

    fn accepts(issuers: &Issuers, issuer: &str, not_before: i64) -> bool {
        let account = json!({ "name": "demo-etcd", "uid": "1" });
        let claims = json!({
            "iss": issuer, "sub": "s", "aud": "a", "exp": not_before + 3600, "nbf": not_before,
            "kubernetes.io": { "namespace": "n", "serviceaccount": account },
        });
        issuers.accepts(&serde_json::from_value(claims).unwrap())
    }

    #[test]
    fn a_previous_issuer_is_accepted_for_tokens_from_before_its_replacement() {
        let issuers = Issuers::of("old".to_owned()).observe("old".to_owned(), at(500));
        assert!(accepts(&issuers, "old", 9_000) && !accepts(&issuers, "new", 9_000));

        let issuers = issuers.observe("new".to_owned(), at(1_000));
        assert_eq!(issuers.current(), "new");
        assert!(
            accepts(&issuers, "new", 900) && accepts(&issuers, "old", 900) && accepts(&issuers, "old", 1_060)
        );
        assert!(!accepts(&issuers, "old", 1_061) && !accepts(&issuers, "other", 900));

        // During a rollout, API servers with the old and the new issuer respond alternately.
        let issuers = issuers.observe("old".to_owned(), at(2_000)).observe("new".to_owned(), at(3_000));
        assert!(
            accepts(&issuers, "old", 3_000)
                && accepts(&issuers, "new", 9_000)
                && !accepts(&issuers, "old", 3_061)
        );
    }

    #[test]
    fn only_the_last_few_are_remembered() {
        let issuers = (0..9).fold(Issuers::of("first".to_owned()), |issuers, number| {
            issuers.observe(number.to_string(), at(1_000 + number))
        });
        let counts: Vec<bool> =
            ["first", "3", "4", "7", "8"].iter().map(|name| accepts(&issuers, name, 500)).collect();
        assert_eq!(counts, [false, false, true, true, true]);
    }
}
