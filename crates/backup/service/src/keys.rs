//! Stores each key bundle, and only then confirms its generations.
//!
//! A rotation waits for that confirmation, so no key is used before it is backed up.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use backup_store::{BundleName, whole_milliseconds};
use base64::Engine as _;
use pki_certificates::RuntimeDirectory;
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::error::Error;
use crate::service::{Service, Task};
use crate::session::Session;

/// How often the published generations are read from the local volume, as in every supervisor.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the certificate-authority is polled for changes without a generation: the version
/// record and the recipients.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn store_bundles(service: &Service, session: &Session) -> Infallible {
    let published = || RuntimeDirectory::published_generations(&service.context.published).key_sets;
    loop {
        let seen =
            service.retry(Task::Keys, async || store_bundle(service, session, published()).await).await;
        let next_poll = Instant::now() + POLL_INTERVAL;
        while Instant::now() < next_poll
            && published() == seen
            && session.timeline.borrow().newest_bundle().is_some()
        {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Stores the current bundle unless the timeline ends with it. Returns `published`.
async fn store_bundle(
    service: &Service,
    session: &Session,
    published: BTreeMap<String, u64>,
) -> Result<BTreeMap<String, u64>, Error> {
    let keys = service.context.authority.backup_keys().await?;
    // A restore takes its CAs from the newest bundle, so an older one must not follow it.
    if published.iter().any(|(set, known)| keys.generations.get(set).is_some_and(|offered| offered < known)) {
        service.context.authority.reconnect();
        return Err(Error::InvalidKeys("keys that are older than the published ones"));
    }
    if keys.identity.parse::<pki_age::Identity>()?.recipient() != service.identity.recipient() {
        return Err(Error::InvalidKeys("another data identity; delete this Pod to begin a new timeline"));
    }
    if session.timeline.borrow().newest_bundle().is_none_or(|newest| newest.id != keys.bundle_id) {
        let bundle = base64::engine::general_purpose::STANDARD.decode(&keys.bundle).ok();
        let bundle = bundle.filter(|_| keys.bundle_id.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let bundle = bytes::Bytes::from(bundle.ok_or(Error::InvalidKeys("a malformed key bundle"))?);
        let revision = session.connect(service).await?.revision;
        let now = whole_milliseconds(OffsetDateTime::now_utc());
        let name =
            BundleName { revision, time: now, id: keys.bundle_id, sha256: BundleName::checksum(&bundle) };
        let name = session.timeline.borrow().place_bundle(name);
        service.store()?.write_bundle(&session.id, &name, bundle).await?;
        service.uploaded();
        tracing::info!(revision = name.revision, id = name.id, "key bundle stored");
        session.change_timeline(|timeline| timeline.add_bundle(name));
    }
    for (set, generation) in &keys.generations {
        service.context.registry.key_generation(set, *generation);
    }
    Ok(published)
}
