//! Which of its configuration files kube-apiserver has in use: those it was started with, and after a change those of which it
//! tells the hash in its metrics. Refuses to conclude it from the time that has passed.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use base_telemetry::error_chain;
use net_health::StatusBoard;
use net_tls::{TlsFiles, http_client};
use supervisor_runtime::PodEvents;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::rendered::{Files, Rendered};

/// Alpha, and the same in 1.35, 1.36 and 1.37 (k8s.io/apiserver `pkg/server/options/encryptionconfig/metrics`).
const ENCRYPTION_METRIC: &str = "apiserver_encryption_config_controller_last_config_info{";
/// The same (`pkg/server/options/authenticationconfig/metrics`).
const AUTHENTICATION_METRIC: &str = "apiserver_authentication_config_controller_last_config_info{";
/// kube-apiserver looks at the keys once a minute. All its metrics are some MiB, so they are not asked for all the time.
const ASK_EVERY: Duration = Duration::from_secs(3);
/// The same while only authenticators are outstanding, which may be for days: nobody waits for them.
const ASK_SELDOM: Duration = Duration::from_secs(20);
const ASK_LIMIT: Duration = Duration::from_secs(5);
/// As often as the runtime looks at keys that a child only reads at its start.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// kube-apiserver looks at the authenticators once a minute and gives itself another to use them
/// (`pkg/kubeapiserver/options/authentication.go`).
const REFUSED_AFTER: Duration = Duration::from_secs(125);
const REFUSED: &str = "kube-apiserver does not take up the JWT authenticators that it was given, and goes on with those from \
                       before; its log says why. It does not start with wrong ones: correct them before it has to";
/// The name of the keys on the board, and of what is in the way of knowing.
const BOARD_KEY: &str = "encryption";
const KEYS_DETAIL: &str = "encryptionKeys";
const AUTHENTICATORS_DETAIL: &str = "jwtAuthenticators";

/// What is known of one kube-apiserver.
#[derive(Debug)]
pub(crate) struct ConfigurationInUse {
    metrics: String,
    authority: PathBuf,
    identity: TlsFiles,
    known: Rc<Known>,
    /// When it was asked last.
    asked: Cell<Option<Instant>>,
    under_way: RefCell<Option<AbortHandle>>,
}

#[derive(Debug)]
struct Known {
    in_use: RefCell<Files>,
    /// The authenticators that it should use, and since when.
    offered: RefCell<(String, Instant)>,
    board: StatusBoard,
    events: PodEvents,
}

impl ConfigurationInUse {
    /// Of the API server at `base`, asked with the identity in `identity`.
    pub(crate) fn new(
        base: &str,
        authority: PathBuf,
        identity: TlsFiles,
        board: StatusBoard,
        events: PodEvents,
    ) -> Self {
        Self {
            metrics: format!("{base}/metrics"),
            authority,
            identity,
            known: Rc::new(Known::new(board, events)),
            asked: Cell::new(None),
            under_way: RefCell::new(None),
        }
    }

    /// A child is started next with these files, and none runs.
    pub(crate) fn child_starts(&self, files: &Files) {
        self.forget();
        self.known.took_keys(files);
        self.known.took_authenticators(files);
    }

    /// Follows the files without end while no child runs and the next one waits, which may be for days: it will use the newest, and a
    /// rotation of the keys waits to hear so.
    pub(crate) async fn follow(&self, rendered: &Rendered) {
        loop {
            rendered.keep_fresh();
            self.child_starts(&rendered.files());
            tokio::time::sleep(FOLLOW_EVERY).await;
        }
    }

    /// Asks the child from time to time, in the background, as long as it is not known to use the present files.
    pub(crate) fn look(&self, files: Files) {
        let (keys, authenticators) =
            (self.known.awaits_keys(&files), self.known.awaits_authenticators(&files));
        let pause = if keys { ASK_EVERY } else { ASK_SELDOM };
        let just_asked = self.asked.get().is_some_and(|at| at.elapsed() < pause);
        // A slow answer is waited for: to ask anew would only make it later.
        let under_way = self.under_way.borrow().as_ref().is_some_and(|asking| !asking.is_finished());
        if !(keys || authenticators) || just_asked || under_way {
            return;
        }
        self.asked.set(Some(Instant::now()));
        // Made anew: its certificate may have been renewed, and it is needed for a minute in a year.
        let client = match http_client(&self.authority, Some(&self.identity), ASK_LIMIT) {
            Ok(client) => client,
            Err(error) => return self.known.not_told(keys, &error_chain(&error)),
        };
        let (url, known) = (self.metrics.clone(), Rc::clone(&self.known));
        let asking = tokio::task::spawn_local(async move {
            match ask(&client, &url).await {
                Ok(metrics) => known.learn(&metrics, &files, keys),
                Err(why) => known.not_told(keys, &why),
            }
        });
        *self.under_way.borrow_mut() = Some(asking.abort_handle());
    }

    fn forget(&self) {
        if let Some(asking) = self.under_way.borrow_mut().take() {
            asking.abort();
        }
    }
}

impl Drop for ConfigurationInUse {
    fn drop(&mut self) {
        self.forget();
    }
}

impl Known {
    fn new(board: StatusBoard, events: PodEvents) -> Self {
        let offered = RefCell::new((String::new(), Instant::now()));
        Self { in_use: RefCell::default(), offered, board, events }
    }

    /// Whether it may still use other keys.
    fn awaits_keys(&self, files: &Files) -> bool {
        let (same_generation, same_keys) = {
            let in_use = self.in_use.borrow();
            (in_use.generation == files.generation, in_use.encryption == files.encryption)
        };
        if same_keys && !same_generation {
            self.took_keys(files);
        }
        !same_keys && !same_generation
    }

    /// Whether it may still use other authenticators.
    fn awaits_authenticators(&self, files: &Files) -> bool {
        let mut offered = self.offered.borrow_mut();
        if offered.0 != files.authentication {
            *offered = (files.authentication.clone(), Instant::now());
            self.board.detail(AUTHENTICATORS_DETAIL, "");
        }
        self.in_use.borrow().authentication != files.authentication
    }

    /// Reads in its metrics whether these are the files that it has loaded last; of the `keys` only if it may still use others.
    fn learn(&self, metrics: &str, files: &Files, keys: bool) {
        if keys && loaded_last(metrics, ENCRYPTION_METRIC, &files.encryption) == Some(true) {
            self.took_keys(files);
        } else if keys {
            let generation = files.generation;
            self.tell_keys(&format!(
                "generation {generation} is in the file, which kube-apiserver reads once a minute"
            ));
        }
        match loaded_last(metrics, AUTHENTICATION_METRIC, &files.authentication) {
            Some(true) => self.took_authenticators(files),
            Some(false) if self.offered.borrow().1.elapsed() >= REFUSED_AFTER => {
                if !self.board.document().details.contains_key(AUTHENTICATORS_DETAIL) {
                    tracing::warn!("{REFUSED}");
                }
                self.board.detail(AUTHENTICATORS_DETAIL, REFUSED);
                self.events.refused(REFUSED);
            }
            // It has time, or does not know this metric: that is no refusal.
            Some(false) | None => {}
        }
    }

    /// Why it does not tell what it uses. Only `keys` are waited for.
    fn not_told(&self, keys: bool, why: &str) {
        if keys {
            self.tell_keys(&format!("kube-apiserver does not tell which encryption keys it uses: {why}"));
        } else {
            tracing::debug!(why, "kube-apiserver does not tell which authenticators it uses");
        }
    }

    fn took_keys(&self, files: &Files) {
        let mut in_use = self.in_use.borrow_mut();
        in_use.generation = files.generation;
        in_use.encryption.clone_from(&files.encryption);
        self.board.key_generation(BOARD_KEY, files.generation);
        self.tell_keys("");
    }

    fn took_authenticators(&self, files: &Files) {
        self.in_use.borrow_mut().authentication.clone_from(&files.authentication);
        // They may have taken their time: their issuer was away.
        self.board.detail(AUTHENTICATORS_DETAIL, "");
    }

    /// What is in the way of knowing the keys.
    fn tell_keys(&self, what: &str) {
        self.board.detail(KEYS_DETAIL, what);
    }
}

async fn ask(client: &reqwest::Client, url: &str) -> Result<String, String> {
    let answer =
        client.get(url).send().await.map_err(|error| supervisor_probes::health::why_no_answer(&error))?;
    if !answer.status().is_success() {
        return Err(format!(
            "{url} answers {}; cluster-bootstrap binds the role system:monitoring to it",
            answer.status().as_u16()
        ));
    }
    answer.text().await.map_err(|error| supervisor_probes::health::why_no_answer(&error))
}

/// Whether the last file of this kind that was loaded has this hash; none if the metrics say nothing of such files.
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
    fn the_hash_of_the_file_is_found_among_the_metrics_and_the_servers_own_is_not_taken_for_it() {
        let metrics = line(ENCRYPTION_METRIC, "1d", "f11e");
        assert_eq!(loaded_last(&metrics, ENCRYPTION_METRIC, "f11e"), Some(true));
        assert_eq!(loaded_last(&metrics, ENCRYPTION_METRIC, "1d"), Some(false));
        assert_eq!(loaded_last(&metrics, ENCRYPTION_METRIC, "f1"), Some(false));
        assert_eq!(loaded_last(&metrics, AUTHENTICATION_METRIC, "f11e"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn while_the_next_child_waits_each_new_key_counts_as_in_use() {
        let root = tempfile::tempdir().unwrap();
        let (store, paths) = (RuntimeDirectory::new(root.path()), Paths::new(root.path().to_owned()));
        store.create().unwrap();
        base_fs::create_private_directory(&paths.configuration("")).unwrap();
        let board = StatusBoard::new("kube-apiserver-0", Component::KubeApiserver, "0");
        let in_use = ConfigurationInUse::new(
            "https://127.0.0.1:1",
            root.path().to_owned(),
            TlsFiles { authority: "a".into(), certificate: "c".into(), key: "k".into() },
            board.clone(),
            PodEvents::untold(Component::KubeApiserver),
        );
        let rendered = Rendered::new(&paths, None);
        let rotation = async {
            for generation in [1, 2, 3] {
                let key = r#"[{"name":"key","secret":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="}]"#;
                let files = [(SharedKeySet::ENCRYPTION.to_owned(), key.to_owned())].into();
                store.write_keys(SharedKeySet::Encryption, &SharedKeys { generation, files }).unwrap();
                tokio::time::sleep(FOLLOW_EVERY * 2).await;
                assert_eq!(board.document().key_generations.get(BOARD_KEY), Some(&generation));
            }
        };
        tokio::select! {
            () = in_use.follow(&rendered) => panic!("it ends"),
            () = rotation => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn authenticators_that_kube_apiserver_refuses_are_told_until_it_has_others() {
        let board = StatusBoard::new("kube-apiserver-0", Component::KubeApiserver, "0");
        let known = Known::new(board.clone(), PodEvents::untold(Component::KubeApiserver));
        let files =
            |authentication: &str| Files { authentication: authentication.into(), ..Files::default() };
        let metrics = |hash| line(AUTHENTICATION_METRIC, "1d", hash);
        let told = || board.document().details.contains_key(AUTHENTICATORS_DETAIL);
        known.took_authenticators(&files("good"));
        assert!(!known.awaits_authenticators(&files("good")));

        let wrong = files("wrong");
        assert!(known.awaits_authenticators(&wrong));
        known.learn(&metrics("good"), &wrong, false);
        assert!(!told(), "it has a minute to look at them, and another to use them");
        tokio::time::advance(REFUSED_AFTER).await;
        assert!(known.awaits_authenticators(&wrong));
        known.learn("", &wrong, false);
        assert!(!told(), "it does not say what it uses");
        known.learn(&metrics("good"), &wrong, false);
        assert!(told());

        assert!(!known.awaits_authenticators(&files("good")) && !told(), "those from before are back");
        assert!(known.awaits_authenticators(&wrong));
        tokio::time::advance(REFUSED_AFTER).await;
        known.learn(&metrics("good"), &wrong, false);
        assert!(told());
        known.learn(&metrics("wrong"), &wrong, false);
        assert!(!told() && !known.awaits_authenticators(&wrong), "only their issuer was away");
        assert_eq!(board.document().details.get(KEYS_DETAIL), None, "the keys were in use all the time");
    }
}
