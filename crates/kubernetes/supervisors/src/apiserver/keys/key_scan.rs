//! Confirms that no value in etcd needs an old encryption key, an old KMS key, or a KMS plugin that
//! only decrypts. They may be removed after a rotation (`docs/design/keys.md#key-scan`). The Kubernetes
//! API cannot show this, because it may not serve all stored objects.

mod listing;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use base_fs::FileChanges;
use etcd_api::{EtcdPages, RangeScan};
use etcd_client::{GetOptions, KvClient};
use etcd_planner::encryption::{DecryptionKeys, KmsPlugin, NeededKey};
use pki_certificates::{Authority, Profile, PublishedGenerations, RuntimeDirectory, sha256_hex};
use supervisor_runtime::Context;
use supervisor_runtime::config::Config;
use supervisor_runtime::config::values::KmsMode;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use self::listing::Listing;
use crate::apiserver::etcd::external::ExternalEtcd;
use crate::apiserver::etcd::read::{EtcdCluster, EtcdError, EtcdQuorum};
use crate::apiserver::metrics::scrape;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A scan that takes longer continues with a new connection.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// A range ends early after this time, because the next attempt repeats an unfinished range.
const RANGE_TIME: Duration = Duration::from_secs(10);
/// The most keys in a range. etcd 3.6 loads their values even if it is asked only for the keys.
const KEYS_PER_RANGE: usize = 128;
/// The most values per request. A value has up to 1.5 MiB by default.
const VALUES_PER_REQUEST: usize = 16;
/// The longest etcd key in a status message, in bytes.
const MAX_SHOWN_KEY: usize = 400;
/// The report while the rotation does not wait for a scan.
const NOTHING: &str = "";
/// An alpha metric: when the KMS plugin last named each key ID as its current one (k8s.io/apiserver
/// `pkg/storage/value/encrypt/envelope/metrics`).
pub(crate) const KMS_KEY_METRIC: &str =
    "apiserver_envelope_encryption_key_id_hash_status_last_timestamp_seconds{";
/// kube-apiserver asks a healthy plugin for its key ID at most this often.
const KMS_KEY_INTERVAL: Duration = Duration::from_secs(20);

/// Scans etcd whenever the certificate authority requests re-encryption. `base` is the URL of the
/// API server. Must be called in a `LocalSet`.
pub(crate) fn start(
    etcd: EtcdQuorum,
    external: Option<Rc<ExternalEtcd>>,
    serving: Rc<Cell<Option<EtcdCluster>>>,
    base: &str,
    context: Context,
) -> AbortOnDropHandle<()> {
    let scanner = Scanner { etcd, external, serving, metrics: format!("{base}/metrics"), context };
    AbortOnDropHandle::new(tokio::task::spawn_local(scanner.run()))
}

/// What the result of a scan applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Subject {
    generation: u64,
    /// A recovery creates another cluster, and can bring old values back.
    cluster: Option<EtcdCluster>,
}

/// The KMS key that encrypts, as kube-apiserver has last reported it.
struct KmsKey {
    /// `None` before the first lookup, and if no plugin encrypts.
    hash: Option<String>,
    next_lookup: Instant,
}

/// The task that runs the scans of one API server.
struct Scanner {
    etcd: EtcdQuorum,
    external: Option<Rc<ExternalEtcd>>,
    serving: Rc<Cell<Option<EtcdCluster>>>,
    /// The URL of the API server's metrics.
    metrics: String,
    context: Context,
}

impl Scanner {
    async fn run(self) {
        let registry = &self.context.registry;
        let mut subject = None;
        // `None` once the subject is confirmed.
        let mut scan = None;
        let mut kms_key = KmsKey { hash: None, next_lookup: Instant::now() };
        let mut files = FileChanges::default();

        loop {
            registry.next_check(POLL_INTERVAL).await;
            registry.until_awake().await;

            let request = RuntimeDirectory::published_generations(&self.context.published);
            let Some(generation) = request.rewrite_stored else {
                subject = None;
                self.report(NOTHING);
                files.changed().await;
                continue;
            };

            let current = Subject { generation, cluster: self.serving.get() };
            if subject != Some(current) {
                subject = Some(current);
                scan = Some(Scan::new(&self.etcd.prefix));
                kms_key.next_lookup = Instant::now();
                // Generation 0 withdraws an earlier confirmation.
                registry.key_generation(PublishedGenerations::SCANNED, 0);
                self.report("a scan of etcd for objects that need the old key");
            }
            let Some(running) = &mut scan else { continue };

            if let Err(why) = self.follow_kms_key(&mut kms_key, running).await {
                self.report(&format!("kube-apiserver to report the current KMS key: {why}"));
                tokio::time::sleep(KMS_KEY_INTERVAL).await;
                continue;
            }

            let is_confirmed = self.attempt(running, current, &request, kms_key.hash.as_deref()).await;
            if is_confirmed {
                scan = None;
            }
        }
    }

    /// Looks up the KMS key if that is due, and restarts `scan` if the key has changed. The error is
    /// a status message.
    async fn follow_kms_key(&self, key: &mut KmsKey, scan: &mut Scan) -> Result<(), String> {
        if Instant::now() < key.next_lookup {
            return Ok(());
        }

        let hash = Box::pin(current_kms_key(&self.metrics, &self.context)).await?;
        // The values that have passed so far may need the previous KMS key.
        if hash != key.hash {
            *scan = Scan::new(&self.etcd.prefix);
        }
        *key = KmsKey { hash, next_lookup: Instant::now() + KMS_KEY_INTERVAL };
        Ok(())
    }

    /// Continues `scan`, and reports the result. Returns whether no value needs an old key.
    async fn attempt(
        &self,
        scan: &mut Scan,
        Subject { generation, cluster }: Subject,
        request: &PublishedGenerations,
        kms_key: Option<&str>,
    ) -> bool {
        let keys =
            DecryptionKeys { secretbox: &request.encryption_keys, kms: kms_plugin(&self.context.config) };
        let retiring = |value: &[u8]| keys.retiring(value, |id| kms_key == Some(sha256_hex(id).as_str()));
        let attempt = Box::pin(scan.advance(&self.etcd, self.external.as_deref(), retiring));
        let result = timeout(ATTEMPT_TIMEOUT, attempt).await;

        match result {
            Ok(Ok(None)) if self.serving.get() == cluster => {
                tracing::info!(generation, "no object in etcd needs the old encryption key");
                self.context.registry.key_generation(PublishedGenerations::SCANNED, generation);
                self.report(NOTHING);
                return true;
            }
            Ok(Ok(Some(Found { etcd_key, needs }))) => self.report(&format!(
                "{etcd_key} in etcd, which needs the old key ({needs}). If this lasts, make the API \
                 servers serve its resource (check `served` in its CRD, and --runtime-config), and list \
                 the resource in apiServer.encryption.resources"
            )),
            Ok(Err(error)) => self.report(&format!("a scan of etcd, which failed: {error}")),
            // The cluster was replaced during the scan, or the attempt has timed out.
            Ok(Ok(None)) | Err(_) => self.report("a slow scan of etcd for objects that need the old key"),
        }
        false
    }

    /// Shows what the rotation waits for. That may be [`NOTHING`].
    fn report(&self, awaited: &str) {
        let registry = &self.context.registry;
        registry.detail(PublishedGenerations::SCAN_DETAIL, awaited);
        registry.signal(|it| it.scans_for_old_key = !awaited.is_empty());
    }
}

/// Returns the plugin with which an API server decrypts.
pub(crate) fn kms_plugin(config: &Config) -> KmsPlugin<'_> {
    config.api_server.encryption.plugin().map_or(KmsPlugin::Absent, |kms| KmsPlugin::Named(&kms.name))
}

/// Returns the SHA-256 of the ID of the KMS key that encrypts, or `None` if no plugin encrypts. The
/// error is a status message.
async fn current_kms_key(url: &str, context: &Context) -> Result<Option<String>, String> {
    if context.config.api_server.encryption.plugin().is_none_or(|kms| kms.mode != KmsMode::Encrypt) {
        return Ok(None);
    }

    let identity = context.paths.tls_files(Profile::ApiserverFrontProxyClient, Authority::Cluster);
    let metrics = scrape(url, &identity, &[KMS_KEY_METRIC])
        .await
        .map_err(|error| base_telemetry::error_chain(&error))?;

    let name = KMS_KEY_METRIC.trim_end_matches('{');
    let hash = newest_key_hash(&metrics).ok_or_else(|| format!("it lacks the metric {name}"))?;
    Ok(Some(hash.to_owned()))
}

/// Returns the hash of the key ID that the KMS plugin has named last.
pub(crate) fn newest_key_hash(metrics: &str) -> Option<&str> {
    let samples = metrics.lines().filter_map(kms_key_sample);
    let (_time, hash) = samples.max_by(|(one, _), (other, _)| one.total_cmp(other))?;
    Some(hash)
}

/// Parses a line of [`KMS_KEY_METRIC`] into its Unix time and the hash of the key ID.
fn kms_key_sample(line: &str) -> Option<(f64, &str)> {
    let (_, from_hash) = line.split_once("key_id_hash=\"sha256:")?;
    let (hash, _) = from_hash.split_once('"')?;
    let (_, time) = line.rsplit_once(' ')?;
    Some((time.parse().ok()?, hash))
}

/// A value at which a scan has stopped.
pub(crate) struct Found<T = NeededKey> {
    /// Shortened and escaped for a status message.
    pub(crate) etcd_key: String,
    pub(crate) needs: T,
}

/// One pass over all values. It never goes back, because nothing writes with the old keys any more.
/// It moves past a range only if a separate count confirms that it has seen every key
/// (`docs/design/etcd.md#kine`).
pub(crate) struct Scan {
    /// The first etcd key that has not passed the check.
    next: Vec<u8>,
    /// The end of the range, exclusive. For etcd, a zero byte means no limit.
    end: Vec<u8>,
    /// Kept until it fails, because the scan may wait for one object for days.
    client: Option<KvClient>,
}

/// The values of a range that have passed the check.
struct Passed {
    listing: Listing,
    /// The first key that has not passed, if the range has ended early.
    stopped_at: Option<Vec<u8>>,
}

impl Scan {
    /// Starts a scan of the keys under `prefix`, which is empty or ends with a slash.
    pub(crate) fn new(prefix: &str) -> Self {
        match prefix.strip_suffix('/') {
            // `0` is the byte after `/`.
            Some(directory) => {
                Self { next: prefix.into(), end: format!("{directory}0").into(), client: None }
            }
            // Without a prefix, the scan covers all keys.
            None => Self { next: vec![0], end: vec![0], client: None },
        }
    }

    /// Returns the next value for which `check` returns `Some`, or `None` at the end. Cancel-safe.
    pub(crate) async fn advance<T>(
        &mut self,
        etcd: &EtcdQuorum,
        external: Option<&ExternalEtcd>,
        check: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Option<Found<T>>, EtcdError> {
        let mut client = if let Some(client) = self.client.take() {
            client
        } else {
            etcd.client_without_timeout().await?.kv_client()
        };
        let mut boundaries = self.boundaries_after(&self.next);
        let mut value_pages = EtcdPages::new(VALUES_PER_REQUEST);

        loop {
            // Only a range's first value is ever reported. A range ends before a value that fails
            // the check, which makes that value the first of the next range.
            let first = EtcdPages::new(1).read(&client, &self.next, GetOptions::new()).await?;
            if let Some(needs) = first.kvs().iter().find_map(|entry| check(entry.value())) {
                self.client = Some(client);
                return Ok(Some(Found { etcd_key: self.position(), needs }));
            }

            let boundary_page = boundaries.read(&client).await?;
            // A wrong prefix, or an etcd that has lost the data, would look clean. The ranges that
            // have passed then prove nothing, so the scan starts over.
            if let Some(external) = external
                && !external.is_owned(&mut client).await?
            {
                self.next = etcd.prefix.clone().into();
                return Err(EtcdError::NotOwned);
            }

            let revision = boundary_page.header().ok_or(EtcdError::NoHeader)?.revision();
            // The end is an existing key, because PostgreSQL rejects an appended zero byte there.
            let mut range_end = match boundary_page.kvs().last() {
                Some(last) if !boundaries.is_finished() => last.key().to_vec(),
                _ => self.end.clone(),
            };

            let passed = self.check_range(&client, &mut value_pages, &range_end, revision, &check).await?;
            if let Some(key) = passed.stopped_at {
                range_end = key;
                boundaries = self.boundaries_after(&range_end);
            }

            let is_last = range_end == self.end;
            let is_empty = range_end == self.next;
            // An empty range is not counted, because etcd denies that to a user who is limited to a
            // prefix.
            if is_empty && !is_last {
                continue;
            }

            let count_only = range_until(&range_end, revision).with_count_only();
            let count = client.get(self.next.as_slice(), Some(count_only)).await?.count();
            if !passed.listing.is_complete(&range_end, count) {
                return Err(EtcdError::Inconsistent(self.position()));
            }

            if is_last {
                return Ok(None);
            }
            self.next = range_end;
        }
    }

    /// Checks the values from the next key until `end`. Stops at the first one for which `check`
    /// returns `Some`, or after [`RANGE_TIME`].
    async fn check_range<T>(
        &self,
        client: &KvClient,
        pages: &mut EtcdPages,
        end: &[u8],
        revision: i64,
        check: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Passed, EtcdError> {
        let mut listing = Listing::new(&self.next);
        let began = Instant::now();

        loop {
            let values = pages.read(client, listing.next_start(), range_until(end, revision)).await?;
            for entry in values.kvs() {
                // The first key is never late, so that even a slow scan advances.
                let is_late = began.elapsed() >= RANGE_TIME && entry.key() > self.next.as_slice();
                if is_late || check(entry.value()).is_some() {
                    return Ok(Passed { listing, stopped_at: Some(entry.key().to_vec()) });
                }
                if !listing.add(entry.key()) {
                    return Err(EtcdError::Inconsistent(self.position()));
                }
            }

            if !values.more() || values.kvs().is_empty() {
                return Ok(Passed { listing, stopped_at: None });
            }
        }
    }

    /// Returns a scan of the keys after `key`. They only choose where each range ends, so a wrong answer
    /// cannot hide a value.
    fn boundaries_after(&self, key: &[u8]) -> RangeScan {
        RangeScan::new([key, &[0]].concat(), self.end.clone(), KEYS_PER_RANGE)
            .with_options(GetOptions::new().with_keys_only())
    }

    /// Returns the next key, shortened and escaped for a status message.
    fn position(&self) -> String {
        self.next[..self.next.len().min(MAX_SHOWN_KEY)].escape_ascii().to_string()
    }
}

fn range_until(end: &[u8], revision: i64) -> GetOptions {
    GetOptions::new().with_range(end).with_revision(revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_kms_key_is_the_one_that_the_plugin_named_last() {
        let lines = [("a", "1.7e+09"), ("b", "1.7000000205e+09"), ("c", "9e+08")].map(|(hash, time)| {
            format!("{KMS_KEY_METRIC}key_id_hash=\"sha256:{hash}\",provider_name=\"kms\"}} {time}\n")
        });
        assert_eq!(newest_key_hash(&lines.concat()), Some("b"));
        assert_eq!(newest_key_hash(""), None);
    }
}
