//! Tracks which encryption and authentication configuration kube-apiserver has loaded. After a
//! change, the file hash in its metrics confirms the reload.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use base_telemetry::error_chain;
use net::health::{Problem, Reason, StatusRegistry};
use net::tls::TlsFiles;
use supervisor_runtime::PodEvents;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::apiserver::config_files::{ConfigFiles, FileHashes};
use crate::apiserver::metrics::scrape;

/// An alpha metric, unchanged in 1.35 to 1.38 (k8s.io/apiserver
/// `pkg/server/options/encryptionconfig/metrics`).
const ENCRYPTION_METRIC: &str = "apiserver_encryption_config_controller_last_config_info{";
/// Also alpha and unchanged (`pkg/server/options/authenticationconfig/metrics`).
const AUTHENTICATION_METRIC: &str = "apiserver_authentication_config_controller_last_config_info{";
/// Scrape interval while new keys are pending. kube-apiserver reads them once a minute, and a
/// scrape is several MiB.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(3);
/// Scrape interval while only authenticators are pending. That can last for days and blocks
/// nothing.
const SLOW_SCRAPE_INTERVAL: Duration = Duration::from_secs(20);
/// How often the configuration files are refreshed while no child runs. The runtime polls the other
/// shared keys at the same interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// kube-apiserver reads the authenticators once a minute and allows another minute to apply them
/// (`pkg/kubeapiserver/options/authentication.go`).
const REJECTED_AFTER: Duration = Duration::from_secs(125);
const REJECTED: &str =
    "kube-apiserver has not loaded the new JWT authenticators and still uses the previous ones";
const REMEDY: &str =
    "see its log for the reason, and correct them before it restarts, or it will fail to start";
/// The name of the key set in the status.
const KEY_SET: &str = "encryption";
const KEYS_DETAIL: &str = "encryptionKeys";
const AUTHENTICATORS_CHECK: &str = "jwtAuthenticators";

/// Tracks the reloads of one kube-apiserver.
#[derive(Debug)]
pub(crate) struct ReloadTracker {
    metrics: String,
    front_proxy: TlsFiles,
    state: Rc<ReloadState>,
    /// The time of the last scrape.
    last_scrape: Cell<Option<Instant>>,
    in_progress: RefCell<Option<AbortHandle>>,
}

#[derive(Debug)]
struct ReloadState {
    loaded: RefCell<FileHashes>,
    /// The hash of the desired authenticators, and when they were written.
    desired: RefCell<(String, Instant)>,
    registry: StatusRegistry,
    events: PodEvents,
}

impl ReloadTracker {
    /// Returns a tracker for the API server at the URL `base`.
    pub(crate) fn new(
        base: &str,
        front_proxy: TlsFiles,
        registry: StatusRegistry,
        events: PodEvents,
    ) -> Self {
        Self {
            metrics: format!("{base}/metrics"),
            front_proxy,
            state: Rc::new(ReloadState::new(registry, events)),
            last_scrape: Cell::new(None),
            in_progress: RefCell::new(None),
        }
    }

    /// Marks these files as loaded. Call this while no child runs.
    pub(crate) fn child_starts(&self, files: &FileHashes) {
        self.reset();
        self.state.keys_loaded(files);
        self.state.authenticators_loaded(files);
    }

    /// Keeps the files current and marks them as loaded, forever. This runs while the next child
    /// waits to start, which can take days and must not block a key rotation.
    pub(crate) async fn follow(&self, config_files: &ConfigFiles) {
        loop {
            config_files.refresh_or_report(&self.state.registry);
            self.child_starts(&config_files.files());
            self.state.registry.next_check(REFRESH_INTERVAL).await;
        }
    }

    /// Scrapes the child's metrics in the background until it is known to use `files`.
    pub(crate) fn poll(&self, files: FileHashes) {
        let (keys, authenticators) =
            (self.state.awaits_keys(&files), self.state.awaits_authenticators(&files));
        let pause = if keys { SCRAPE_INTERVAL } else { SLOW_SCRAPE_INTERVAL };
        let just_scraped = self.last_scrape.get().is_some_and(|at| at.elapsed() < pause);
        // Restarting a slow scrape would only delay the result.
        let in_progress = self.in_progress.borrow().as_ref().is_some_and(|task| !task.is_finished());
        if !(keys || authenticators) || just_scraped || in_progress {
            return;
        }
        self.last_scrape.set(Some(Instant::now()));
        let identity = self.front_proxy.clone();
        let (url, state) = (self.metrics.clone(), Rc::clone(&self.state));
        let task = tokio::task::spawn_local(async move {
            match scrape(&url, &identity, &[ENCRYPTION_METRIC, AUTHENTICATION_METRIC]).await {
                Ok(metrics) => state.apply_metrics(&metrics, &files, keys),
                Err(error) => state.scrape_failed(keys, &error_chain(&error)),
            }
        });
        *self.in_progress.borrow_mut() = Some(task.abort_handle());
    }

    fn reset(&self) {
        if let Some(task) = self.in_progress.borrow_mut().take() {
            task.abort();
        }
    }
}

impl Drop for ReloadTracker {
    fn drop(&mut self) {
        self.reset();
    }
}

impl ReloadState {
    fn new(registry: StatusRegistry, events: PodEvents) -> Self {
        let desired = RefCell::new((String::new(), Instant::now()));
        Self { loaded: RefCell::default(), desired, registry, events }
    }

    /// Returns whether the child may still use other keys.
    fn awaits_keys(&self, files: &FileHashes) -> bool {
        let (same_generation, same_keys) = {
            let loaded = self.loaded.borrow();
            (loaded.generation == files.generation, loaded.encryption == files.encryption)
        };
        if same_keys && !same_generation {
            self.keys_loaded(files);
        }
        !same_keys && !same_generation
    }

    /// Returns whether the child may still use other authenticators.
    fn awaits_authenticators(&self, files: &FileHashes) -> bool {
        let mut desired = self.desired.borrow_mut();
        if desired.0 != files.authentication {
            *desired = (files.authentication.clone(), Instant::now());
            self.registry.problem(AUTHENTICATORS_CHECK, None);
        }
        self.loaded.borrow().authentication != files.authentication
    }

    /// Checks in the metrics whether the child has loaded `files`. Checks the keys only if `keys`
    /// is set.
    fn apply_metrics(&self, metrics: &str, files: &FileHashes, keys: bool) {
        if keys && loaded_last(metrics, ENCRYPTION_METRIC, &files.encryption) == Some(true) {
            self.keys_loaded(files);
        } else if keys {
            let generation = files.generation;
            self.set_keys_detail(&format!(
                "waiting for kube-apiserver to load generation {generation}; it reloads once a minute"
            ));
        }
        match loaded_last(metrics, AUTHENTICATION_METRIC, &files.authentication) {
            Some(true) => self.authenticators_loaded(files),
            Some(false) if self.desired.borrow().1.elapsed() >= REJECTED_AFTER => {
                let problem = Problem::new(Reason::ConfigurationNotLoaded, REJECTED, REMEDY);
                self.registry.problem(AUTHENTICATORS_CHECK, Some(problem));
                self.events.report_rejection(&format!("{REJECTED}; {REMEDY}"));
            }
            // Not a rejection: the reload is not overdue, or the metric is absent.
            Some(false) | None => {}
        }
    }

    /// Reports a failed scrape. It appears in the status only if `keys` are pending.
    fn scrape_failed(&self, keys: bool, why: &str) {
        if keys {
            self.set_keys_detail(&format!(
                "cannot determine which encryption keys kube-apiserver uses: {why}"
            ));
        } else {
            tracing::debug!(why, "cannot determine which authenticators kube-apiserver uses");
        }
    }

    fn keys_loaded(&self, files: &FileHashes) {
        let mut loaded = self.loaded.borrow_mut();
        loaded.generation = files.generation;
        loaded.encryption.clone_from(&files.encryption);
        self.registry.key_generation(KEY_SET, files.generation);
        self.set_keys_detail("");
    }

    fn authenticators_loaded(&self, files: &FileHashes) {
        self.loaded.borrow_mut().authentication.clone_from(&files.authentication);
        // A reload can succeed late, for example after an outage of the issuer.
        self.registry.problem(AUTHENTICATORS_CHECK, None);
    }

    /// Shows why the loaded keys are not confirmed.
    fn set_keys_detail(&self, what: &str) {
        self.registry.detail(KEYS_DETAIL, what);
    }
}

/// Returns whether the last loaded file has this hash, or `None` if the metric is absent.
fn loaded_last(metrics: &str, metric: &str, hash: &str) -> Option<bool> {
    let wanted = format!(",hash=\"sha256:{hash}\"");
    let mut lines = metrics.lines().filter(|line| line.starts_with(metric)).peekable();
    lines.peek()?;
    Some(lines.any(|line| line.contains(&wanted)))
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use pki_certificates::{RuntimeDirectory, SharedKeySet, SharedKeys};
    use supervisor_runtime::Paths;

    use super::*;

    fn line(metric: &str, id: &str, hash: &str) -> String {
        format!("# HELP x\n{metric}apiserver_id_hash=\"sha256:{id}\",hash=\"sha256:{hash}\"}} 1\n")
    }

    #[test]
    fn the_file_hash_is_not_confused_with_the_server_id_hash() {
        let metrics = line(ENCRYPTION_METRIC, "1d", "f11e");
        assert_eq!(loaded_last(&metrics, ENCRYPTION_METRIC, "f11e"), Some(true));
        assert_eq!(loaded_last(&metrics, ENCRYPTION_METRIC, "1d"), Some(false));
        assert_eq!(loaded_last(&metrics, ENCRYPTION_METRIC, "f1"), Some(false));
        assert_eq!(loaded_last(&metrics, AUTHENTICATION_METRIC, "f11e"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn new_keys_count_as_loaded_while_no_child_runs() {
        let root = tempfile::tempdir().unwrap();
        let (store, paths) = (RuntimeDirectory::new(root.path()), Paths::new(root.path().to_owned()));
        store.create().unwrap();
        base_fs::create_private_directory(&paths.configuration("")).unwrap();
        let registry = StatusRegistry::new("kube-apiserver-0", Component::KubeApiserver, "0");
        let loaded = ReloadTracker::new(
            "https://127.0.0.1:1",
            TlsFiles { authority: "a".into(), certificate: "c".into(), key: "k".into() },
            registry.clone(),
            PodEvents::disabled(Component::KubeApiserver),
        );
        let config_files = ConfigFiles::new(&paths, crate::apiserver::config_files::FileSettings::default());
        let rotation = async {
            for generation in [1, 2, 3] {
                let key = r#"[{"name":"key","secret":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="}]"#;
                let files = [(SharedKeySet::ENCRYPTION.to_owned(), key.to_owned())].into();
                store.write_keys(SharedKeySet::Encryption, &SharedKeys { generation, files }).unwrap();
                tokio::time::sleep(REFRESH_INTERVAL * 2).await;
                assert_eq!(registry.document().key_generations.get(KEY_SET), Some(&generation));
            }
        };
        tokio::select! {
            () = loaded.follow(&config_files) => panic!("the tracker returned"),
            () = rotation => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_authenticators_are_reported_until_they_are_replaced_or_loaded() {
        let registry = StatusRegistry::new("kube-apiserver-0", Component::KubeApiserver, "0");
        let state = ReloadState::new(registry.clone(), PodEvents::disabled(Component::KubeApiserver));
        let files = |authentication: &str| FileHashes {
            authentication: authentication.into(),
            ..FileHashes::default()
        };
        let metrics = |hash| line(AUTHENTICATION_METRIC, "1d", hash);
        let reported =
            || registry.document().problems.iter().any(|it| it.reason == Reason::ConfigurationNotLoaded);
        state.authenticators_loaded(&files("good"));
        assert!(!state.awaits_authenticators(&files("good")));

        let wrong = files("wrong");
        assert!(state.awaits_authenticators(&wrong));
        state.apply_metrics(&metrics("good"), &wrong, false);
        assert!(!reported(), "the reload is not overdue yet");
        tokio::time::advance(REJECTED_AFTER).await;
        assert!(state.awaits_authenticators(&wrong));
        state.apply_metrics("", &wrong, false);
        assert!(!reported(), "the metric is absent");
        state.apply_metrics(&metrics("good"), &wrong, false);
        assert!(reported());

        assert!(
            !state.awaits_authenticators(&files("good")) && !reported(),
            "the previous authenticators are restored"
        );
        assert!(state.awaits_authenticators(&wrong));
        tokio::time::advance(REJECTED_AFTER).await;
        state.apply_metrics(&metrics("good"), &wrong, false);
        assert!(reported());
        state.apply_metrics(&metrics("wrong"), &wrong, false);
        assert!(!reported() && !state.awaits_authenticators(&wrong), "a late reload clears the report");
        assert_eq!(registry.document().details.get(KEYS_DETAIL), None, "the keys never changed");
    }
}
