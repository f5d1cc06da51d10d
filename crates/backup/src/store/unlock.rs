//! Finds the data keys of a store with the operator's identity. Only this module reads objects whose
//! names are not authenticated.

use futures_util::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use pki_age::{Identity, KeyBundle};

use crate::store::data_key::DataKey;
use crate::store::layout::BUNDLE_FOLDERS;
use crate::store::{Store, StoreError, Timeline};

/// The most that is read of a supposed key bundle. A real one has about 20 kB of keys, and two records of
/// at most 256 KiB.
const MAX_BUNDLE_BYTES: u64 = 2 << 20;

/// A timeline for which no data key was found.
struct Unopened {
    id: String,
    /// The failed request, if any. Without one, no bundle in the folder gave a key that fits.
    error: Option<StoreError>,
}

impl Store {
    /// Adds the data key of each cluster with a key bundle that `operator` opens.
    ///
    /// Fails if there are timelines and no key, or if an outage may hide a key.
    pub async fn unlock(mut self, operator: &Identity) -> Result<Self, StoreError> {
        let mut unopened = Vec::new();
        for info in self.folders().await? {
            let id = info.to_string();
            if self.has_key(&id) {
                continue;
            }
            match self.find_key(&id, operator).await {
                Ok(Some(key)) => self.keys.push(key.into()),
                Ok(None) => unopened.push(Unopened { id, error: None }),
                Err(error) => unopened.push(Unopened { id, error: Some(error) }),
            }
        }

        // The bundles of a later timeline may have had the key.
        unopened.retain(|timeline| !self.has_key(&timeline.id));
        let Some(newest_unopened) = unopened.last() else { return Ok(self) };

        // One timeline must not block the others because it is archived, or because an attacker has
        // planted it. Any other error may be an outage that hides a key.
        for error in unopened.iter().filter_map(|timeline| timeline.error.as_ref()) {
            let is_archived_or_planted = error.is_denied() || error.is_invalid_name();
            if self.keys.is_empty() || !is_archived_or_planted {
                return Err(error.clone());
            }
        }

        if self.keys.is_empty() {
            return Err(StoreError::NoKey { object: self.url.object(&newest_unopened.id) });
        }
        Ok(self)
    }

    /// Fails if a folder without a known key claims to be newer than the `selected` timelines, unless
    /// `source` is a timeline's ID.
    ///
    /// Such a folder may be forged, or may be the latest backup, written for another age recipient.
    /// The two look alike, so the operator must choose.
    pub async fn check_newest(&self, selected: &[&Timeline], source: Option<&str>) -> Result<(), StoreError> {
        let Some(newest) = selected.last() else { return Ok(()) };
        if source == Some(&newest.id) {
            return Ok(());
        }

        let mut newer = self.folders().await?;
        newer.retain(|it| it.cluster == newest.info.cluster && it.created > newest.info.created);
        match newer.iter().map(ToString::to_string).find(|id| !self.has_key(id)) {
            Some(other) => Err(StoreError::NewerWithoutKey { timeline: newest.id.clone(), other }),
            None => Ok(()),
        }
    }

    /// Searches the key bundles of `timeline` for its data key. A failed read is reported only if no
    /// other bundle has the key.
    ///
    /// A key counts only if it fits the tag in the timeline's name, so it does not matter who stored it.
    async fn find_key(&self, timeline: &str, operator: &Identity) -> Result<Option<DataKey>, StoreError> {
        let mut last_error = None;
        for folder in BUNDLE_FOLDERS {
            let mut listing = self.objects.list(Some(&Path::from(format!("{timeline}/{folder}"))));
            while let Some(object) =
                listing.try_next().await.map_err(|it| self.failed("list", timeline, folder, &it))?
            {
                match self.read_key(&object.location, operator).await {
                    Ok(Some(key)) if key.owns(timeline) => return Ok(Some(key)),
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => last_error = Some(self.failed("read", timeline, folder, &error)),
                }
            }
        }
        last_error.map_or(Ok(None), Err)
    }

    /// Returns `None` unless the object is a key bundle that `operator` opens. Anybody may have stored
    /// the object, so other content is no error.
    async fn read_key(&self, path: &Path, operator: &Identity) -> object_store::Result<Option<DataKey>> {
        let response = self.objects.get(path).await?;
        if response.meta.size > MAX_BUNDLE_BYTES {
            return Ok(None);
        }

        let bundle = KeyBundle::open(&response.bytes().await?, operator);
        Ok(bundle.and_then(|opened| opened.data_identity.parse()).ok())
    }
}
