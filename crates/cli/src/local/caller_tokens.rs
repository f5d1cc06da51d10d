//! Manages the tokens with which instances authenticate to the certificate authority.
//!
//! Tokens are issued at startup and rotated at half their lifetime.

use std::collections::BTreeMap;
use std::time::Duration;

use base_names::Component;
use base_wait::Backoff;
use pki_authority::authn::{Caller, RegistryError};
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::local::paths::{SELF, StatePaths};
use crate::local::plan::Plan;

/// The lifetime of a token. A rotated token stays valid until it expires.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// The interval between checks. Timers stop while the machine is suspended, but tokens still expire.
/// After a long suspend or a clock jump, no instance gets a certificate until the next check.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The longest delay between retries. Each failed attempt can leave a hash in the registry until
/// that hash expires.
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// Gives each planned instance a valid token and revokes the tokens of all other callers.
pub(crate) fn enroll_all(plan: &Plan, paths: &StatePaths) -> Result<(), RegistryError> {
    let now = OffsetDateTime::now_utc();
    for (instance, component) in callers(plan) {
        let caller = Caller { component, instance: instance.to_owned(), names: Vec::new() };
        pki_authority::authn::enroll(
            &paths.callers(),
            &caller,
            &paths.caller_token(instance),
            now,
            LIFETIME,
        )?;
    }

    for known in known_callers(paths) {
        if !callers(plan).any(|(instance, _)| instance == known) {
            pki_authority::authn::unenroll(&paths.callers(), &known)?;
        }
    }
    Ok(())
}

/// Rotates tokens until the future is dropped. `clock` returns the wall-clock time.
pub(crate) async fn rotate_periodically(plan: &Plan, paths: &StatePaths, clock: impl Fn() -> OffsetDateTime) {
    let mut failures: BTreeMap<&str, Failure> = BTreeMap::new();
    loop {
        base_wait::next_tick(POLL_INTERVAL).await;
        for (instance, _) in callers(plan) {
            if failures.get(instance).is_some_and(|failure| Instant::now() < failure.not_before) {
                continue;
            }

            let token = paths.caller_token(instance);
            match pki_authority::authn::rotate_if_due(&paths.callers(), instance, &token, clock(), LIFETIME) {
                Ok(enrollment) => {
                    failures.remove(instance);
                    if enrollment.fresh_token {
                        tracing::info!(instance, "caller token rotated");
                    }
                }
                Err(error) => failures.entry(instance).or_default().record(instance, &error),
            }
        }
    }
}

/// The retry state of a token that could not be rotated.
struct Failure {
    /// The last error in the log, so that it is not repeated. Empty before the first.
    logged: String,
    backoff: Backoff,
    not_before: Instant,
}

impl Default for Failure {
    fn default() -> Self {
        let backoff = Backoff::new(POLL_INTERVAL, MAX_BACKOFF);
        Self { logged: String::new(), backoff, not_before: Instant::now() }
    }
}

impl Failure {
    /// Delays the next attempt, and logs `error` if it is new.
    fn record(&mut self, instance: &str, error: &RegistryError) {
        self.not_before = Instant::now() + self.backoff.next_delay();

        let error = base_telemetry::error_chain(error);
        if self.logged != error {
            tracing::error!(
                instance,
                error,
                "cannot rotate the caller token; certificate renewal will fail once it expires"
            );
            self.logged = error;
        }
    }
}

/// Lists the instance name and the component of each client of the certificate authority.
///
/// `pilothouse` itself is enrolled with the component of the certificate authority, so that it may
/// request the admin certificate. This grants nothing new, because it can read the CA keys anyway.
fn callers(plan: &Plan) -> impl Iterator<Item = (&str, Component)> {
    plan.instances
        .iter()
        .filter(|instance| instance.component != Component::CertificateAuthority)
        .map(|instance| (instance.name.as_str(), instance.component))
        .chain([(SELF, Component::CertificateAuthority)])
}

/// Returns the names of the enrolled callers, or none if the registry cannot be read.
fn known_callers(paths: &StatePaths) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(paths.callers()) else { return Vec::new() };
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".json").map(str::to_owned))
        .filter(|name| !name.starts_with('.'))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tempfile::TempDir;
    use tokio::time::timeout;

    use super::*;
    use crate::local::Manifest;

    fn plan(paths: &StatePaths, api_servers: u32) -> Plan {
        let manifest = Manifest::with_values(&format!("apiServer: {{replicas: {api_servers}}}"));
        Plan::recorded(&manifest, paths)
    }

    #[test]
    fn tokens_survive_a_restart_and_are_removed_with_their_instance() {
        let state = TempDir::new().unwrap();
        let paths = StatePaths::new(state.path().to_owned());
        enroll_all(&plan(&paths, 2), &paths).unwrap();
        let token = |instance| base_fs::read_private(&paths.caller_token(instance), 1024).unwrap();
        let before = token("kube-apiserver-0");

        assert!(known_callers(&paths).contains(&"kube-apiserver-1".to_owned()));
        assert!(known_callers(&paths).contains(&SELF.to_owned()));
        assert!(!known_callers(&paths).contains(&"certificate-authority-0".to_owned()));

        enroll_all(&plan(&paths, 1), &paths).unwrap();
        assert_eq!(token("kube-apiserver-0"), before);
        assert!(!known_callers(&paths).contains(&"kube-apiserver-1".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn tokens_are_rotated_soon_after_a_clock_jump() {
        let state = TempDir::new().unwrap();
        let paths = StatePaths::new(state.path().to_owned());
        let plan = plan(&paths, 2);
        enroll_all(&plan, &paths).unwrap();
        let token = |instance| base_fs::read_private(&paths.caller_token(instance), 1024).unwrap();
        let (before, clock) = (token("etcd-0"), Cell::new(OffsetDateTime::now_utc()));
        let mut rotate = std::pin::pin!(rotate_periodically(&plan, &paths, || clock.get()));

        timeout(Duration::from_secs(3600), &mut rotate).await.unwrap_err();
        assert_eq!(token("etcd-0"), before);

        // Simulate a suspend: the wall clock advances, but timers do not.
        clock.set(clock.get() + LIFETIME);
        timeout(Duration::from_secs(10), &mut rotate).await.unwrap_err();
        for instance in ["etcd-0", SELF] {
            let now = pki_authority::authn::rotate_if_due(
                &paths.callers(),
                instance,
                &paths.caller_token(instance),
                clock.get(),
                LIFETIME,
            );
            assert!(!now.unwrap().fresh_token, "{instance} still had an expired token");
        }
        assert_ne!(token("etcd-0"), before);
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_that_cannot_be_written_does_not_fill_the_registry() {
        let state = TempDir::new().unwrap();
        let paths = StatePaths::new(state.path().to_owned());
        let plan = plan(&paths, 1);
        enroll_all(&plan, &paths).unwrap();
        std::fs::remove_file(paths.caller_token("etcd-0")).unwrap();
        std::fs::create_dir(paths.caller_token("etcd-0")).unwrap();

        let mut rotate = std::pin::pin!(rotate_periodically(&plan, &paths, OffsetDateTime::now_utc));
        timeout(Duration::from_secs(3600), &mut rotate).await.unwrap_err();
        let entry = base_fs::read_private(&paths.callers().join("etcd-0.json"), 64 * 1024).unwrap();
        let entry: serde_json::Value = serde_json::from_slice(&entry).unwrap();
        let tokens = entry["tokens"].as_array().unwrap().len();
        assert!((5..30).contains(&tokens), "{tokens}");

        std::fs::remove_dir(paths.caller_token("etcd-0")).unwrap();
        timeout(MAX_BACKOFF * 2 + POLL_INTERVAL, &mut rotate).await.unwrap_err();
        assert!(paths.caller_token("etcd-0").is_file());
    }
}
