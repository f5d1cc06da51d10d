//! Confirms that no value in etcd needs an old encryption key, so that a rotation may remove the key
//! (ADR 47). The Kubernetes API cannot show this, because it may not serve all stored objects.

use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use base_names::files;
use etcd_api::{EtcdPages, etcd_client_without_timeout};
use etcd_client::{GetOptions, KvClient};
use net::health::StatusRegistry;
use pki_certificates::PublishedGenerations;
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::etcd_read::{EtcdCluster, EtcdError, EtcdQuorum};
use crate::apiserver::external_etcd::ExternalEtcd;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A scan that takes longer continues with a new connection.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// etcd counts all remaining keys for each open-ended request, so there should be few of them.
const KEYS_PER_REQUEST: usize = 1024;
/// A value has up to 1.5 MiB by default.
const VALUES_PER_REQUEST: usize = 16;
/// The longest etcd key in a status message, in bytes.
const MAX_SHOWN_KEY: usize = 400;

/// Scans etcd whenever the certificate authority requests re-encryption in the directory
/// `published`. Must be called in a `LocalSet`.
pub(crate) fn start(
    etcd: EtcdQuorum,
    external: Option<Rc<ExternalEtcd>>,
    serving: Rc<Cell<Option<EtcdCluster>>>,
    published: PathBuf,
    registry: StatusRegistry,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::task::spawn_local(async move {
        let report = |text: &str| registry.detail(PublishedGenerations::SCAN_DETAIL, text);
        let (mut scan, mut subject) = (None, None);
        loop {
            registry.next_check(POLL_INTERVAL).await;
            registry.until_awake().await;
            let content = std::fs::read(published.join(files::GENERATIONS)).unwrap_or_default();
            let request = PublishedGenerations::parse(&content);
            let Some(generation) = request.rewrite_stored else {
                subject = None;
                report("");
                continue;
            };
            // A recovery creates another cluster, and can bring old values back.
            let current = (generation, serving.get());
            if subject.replace(current) != Some(current) {
                scan = Some(Scan::new(&request.encryption_keys, &etcd.prefix));
                registry.key_generation(PublishedGenerations::SCANNED, 0);
                report("a scan of etcd for objects that need the old key");
            }
            let Some(running) = &mut scan else { continue };
            match tokio::time::timeout(ATTEMPT_TIMEOUT, running.advance(&etcd, external.as_deref())).await {
                Ok(Ok(None)) if serving.get() == current.1 => {
                    tracing::info!(generation, "no object in etcd needs the old encryption key");
                    registry.key_generation(PublishedGenerations::SCANNED, generation);
                    report("");
                    scan = None;
                }
                Ok(Ok(Some(key))) => report(&format!(
                    "{key} in etcd, which needs the old key. If this lasts, make the API servers serve its \
                     resource (check `served` in its CRD, and --runtime-config), and list the resource in \
                     apiServer.encryption.resources"
                )),
                Ok(Err(error)) => report(&format!("a scan of etcd, which failed: {error}")),
                Ok(Ok(None)) | Err(_) => report("a slow scan of etcd for objects that need the old key"),
            }
        }
    }))
}

/// One pass over all values. It never goes back, because nothing writes with the old keys any more.
pub(crate) struct Scan {
    /// The beginnings of values that need an old key.
    old_prefixes: Vec<String>,
    /// The first etcd key that has not passed the check.
    next: Vec<u8>,
    /// The end of the range, exclusive. For etcd, a zero byte means no limit.
    end: Vec<u8>,
    /// Kept until it fails, because the scan may wait for one object for days.
    client: Option<KvClient>,
}

impl Scan {
    /// All of `key_names` but the first are about to be removed.
    fn new(key_names: &[String], prefix: &str) -> Self {
        let old = key_names.iter().skip(1).map(|name| format!("k8s:enc:secretbox:v1:{name}:"));
        Self::with_prefixes(old.collect(), prefix)
    }

    /// Returns a scan for values that a KMS plugin has encrypted.
    pub(crate) fn for_kms(prefix: &str) -> Self {
        Self::with_prefixes(vec!["k8s:enc:kms:".to_owned()], prefix)
    }

    fn with_prefixes(old_prefixes: Vec<String>, prefix: &str) -> Self {
        // `0` is the byte after `/`.
        let (next, end) = prefix
            .strip_suffix('/')
            .map_or((vec![0], vec![0]), |it| (prefix.into(), format!("{it}0").into()));
        Self { old_prefixes, next, end, client: None }
    }

    fn needs_old_key(&self, value: &[u8]) -> bool {
        self.old_prefixes.iter().any(|prefix| value.starts_with(prefix.as_bytes()))
    }

    /// Returns the next etcd key whose value needs an old key, or `None` at the end. Cancel-safe.
    pub(crate) async fn advance(
        &mut self,
        etcd: &EtcdQuorum,
        external: Option<&ExternalEtcd>,
    ) -> Result<Option<String>, EtcdError> {
        let mut client = if let Some(client) = self.client.take() {
            client
        } else {
            let client = etcd_client_without_timeout(&etcd.working_endpoints().await?, &etcd.files).await?;
            client.kv_client()
        };
        let (mut key_pages, mut value_pages) =
            (EtcdPages::new(KEYS_PER_REQUEST), EtcdPages::new(VALUES_PER_REQUEST));
        loop {
            let first = value_pages.read(&client, &self.next, GetOptions::new()).await?;
            if first.kvs().iter().any(|entry| self.needs_old_key(entry.value())) {
                self.client = Some(client);
                return Ok(Some(self.next[..self.next.len().min(MAX_SHOWN_KEY)].escape_ascii().to_string()));
            }
            let keys = GetOptions::new().with_range(self.end.clone()).with_keys_only();
            let keys = key_pages.read(&client, &self.next, keys).await?;
            // A wrong prefix, or an etcd that has lost the data, would look clean.
            if let Some(external) = external
                && !external.is_owned(&mut client).await?
            {
                self.next = etcd.prefix.clone().into();
                return Err(EtcdError::NotOwned);
            }
            if keys.kvs().is_empty() {
                return Ok(None);
            }
            // At this revision, each range has a known number of values.
            let revision = keys.header().ok_or(EtcdError::NoHeader)?.revision();
            'keys: for last in keys.kvs().chunks(VALUES_PER_REQUEST).filter_map(<[_]>::last) {
                let end = [last.key(), &[0]].concat();
                let range = GetOptions::new().with_range(end.clone()).with_revision(revision);
                while self.next < end {
                    let values = value_pages.read(&client, &self.next, range.clone()).await?;
                    if let Some(old) = values.kvs().iter().find(|entry| self.needs_old_key(entry.value())) {
                        self.next = old.key().to_vec();
                        break 'keys;
                    }
                    let partial = values.kvs().last().filter(|_| values.more());
                    self.next = partial.map_or_else(|| end.clone(), |last| [last.key(), &[0]].concat());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_of_a_key_that_is_about_to_be_removed_count() {
        let scan = Scan::new(&["key10".to_owned(), "key1".to_owned()], "");
        assert!(scan.needs_old_key(b"k8s:enc:secretbox:v1:key1:\xff"));
        for value in ["k8s:enc:secretbox:v1:key10:a", "k8s:enc:kms:v2:key1:a", "k8s\0plain", ""] {
            assert!(!scan.needs_old_key(value.as_bytes()), "{value}");
        }
    }
}
