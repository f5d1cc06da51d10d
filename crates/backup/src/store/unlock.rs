//! Finds the data keys of a store with the operator's identity. Only this module reads objects whose
//! names are not authenticated.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use pki_age::Identity;

use crate::store::data_key::DataKey;
use crate::store::layout::{BUNDLE_FOLDERS, ObjectName};
use crate::store::{Store, StoreError, Timeline, TimelineInfo};

/// The most that is read of a supposed key bundle. A real one has about 20 kB of keys, and two records of
/// at most 256 KiB.
const MAX_BUNDLE_BYTES: u64 = 2 << 20;

/// A timeline for which no data key was found.
struct Unopened {
    id: String,
    /// The failed request, if any. Without one, no bundle in the folder gave a key that fits.
    error: Option<StoreError>,
}

/// Someone who can open key bundles.
pub(crate) trait BundleOpener {
    /// Returns the key in `bundle`, or `None` if it cannot be opened.
    async fn key_in(&mut self, bundle: &[u8]) -> Option<DataKey>;
}

impl BundleOpener for &Identity {
    async fn key_in(&mut self, bundle: &[u8]) -> Option<DataKey> {
        DataKey::in_bundle(bundle, self)
    }
}

impl Store {
    /// Adds the data key of each timeline with a key bundle that `operator` opens.
    ///
    /// Fails if there are timelines and no key, or if an outage may hide a key.
    pub async fn unlock(mut self, mut operator: &Identity) -> Result<Self, StoreError> {
        let mut unopened = Vec::new();
        for info in self.folders().await? {
            let id = info.to_string();
            if self.has_key(&id) {
                continue;
            }
            match self.find_key(&id, &mut operator).await {
                Ok(Some(key)) => self.keys.push(key.into()),
                Ok(None) => unopened.push(Unopened { id, error: None }),
                Err(error) => unopened.push(Unopened { id, error: Some(error) }),
            }
        }

        // Timelines can share a key, so the bundles of a later one may have had it.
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

        let is_newer =
            |it: &TimelineInfo| it.cluster == newest.info.cluster && it.created > newest.info.created;
        match self.unverified(is_newer).await?.first() {
            Some(other) => {
                Err(StoreError::NewerWithoutKey { timeline: newest.id.clone(), other: other.to_string() })
            }
            None => Ok(()),
        }
    }

    /// Lists the `wanted` folders that have objects and no known key, oldest first. A deleted timeline
    /// leaves an empty folder in a directory.
    pub async fn unverified(
        &self,
        wanted: impl Fn(&TimelineInfo) -> bool,
    ) -> Result<Vec<TimelineInfo>, StoreError> {
        let mut found = Vec::new();
        for info in self.folders().await? {
            let id = info.to_string();
            if !wanted(&info) || self.has_key(&id) {
                continue;
            }

            // A failed listing may hide objects.
            if self.objects.list(Some(&Path::from(id))).next().await.is_some() {
                found.push(info);
            }
        }
        Ok(found)
    }

    /// Returns the newest of the `wanted` folders that claims to have a complete base.
    pub(crate) async fn newest_with_base(
        &self,
        wanted: impl Fn(&TimelineInfo) -> bool,
    ) -> Result<Option<TimelineInfo>, StoreError> {
        for info in self.folders().await?.into_iter().rev().filter(wanted) {
            let mut has_base = false;
            self.claimed(&info, "bases", |name| has_base |= matches!(name, ObjectName::BaseManifest(_)))
                .await?;
            if has_base {
                return Ok(Some(info));
            }
        }
        Ok(None)
    }

    /// The highest admin kubeconfig number that the names of the key bundles in `folder` claim, or 1.
    pub(crate) async fn claimed_admin_kubeconfig(&self, folder: &TimelineInfo) -> Result<u64, StoreError> {
        let mut highest = 1;
        for bundles in BUNDLE_FOLDERS {
            let visit = |name| {
                if let ObjectName::Bundle(bundle) = name {
                    highest = bundle.admin_kubeconfig.max(highest);
                }
            };
            self.claimed(folder, bundles, visit).await?;
        }
        Ok(highest)
    }

    /// Passes the names in a `part` of `folder` to `visit`, without checking their tags.
    async fn claimed(
        &self,
        folder: &TimelineInfo,
        part: &str,
        mut visit: impl FnMut(ObjectName),
    ) -> Result<(), StoreError> {
        let id = folder.to_string();
        let prefix = format!("{id}/");
        let mut listing = self.objects.list(Some(&Path::from(format!("{id}/{part}"))));

        while let Some(listed) = listing.next().await {
            let object = match listed.map_err(|error| self.failed("list", &id, part, &error)) {
                // etcd-backup writes no such name.
                Err(error) if error.is_invalid_name() => continue,
                listed => listed?,
            };

            let tagged = object.location.as_ref().strip_prefix(&prefix).and_then(|it| it.rsplit_once('.'));
            if let Some(name) = tagged.and_then(|(path, _tag)| ObjectName::parse(path)) {
                visit(name);
            }
        }
        Ok(())
    }

    /// Searches the key bundles of `timeline` for its data key. A failed
    /// read is reported only if no other bundle has the key.
    ///
    /// A key counts only if it fits the tag in the timeline's name, so it does not matter who stored it.
    pub(crate) async fn find_key(
        &self,
        timeline: &str,
        opener: &mut impl BundleOpener,
    ) -> Result<Option<DataKey>, StoreError> {
        let mut last_error = None;
        for folder in BUNDLE_FOLDERS {
            let mut listing = self.objects.list(Some(&Path::from(format!("{timeline}/{folder}"))));
            while let Some(object) =
                listing.try_next().await.map_err(|it| self.failed("list", timeline, folder, &it))?
            {
                match self.read_supposed_bundle(&object.location).await {
                    Ok(Some(bundle)) => {
                        if let Some(key) = opener.key_in(&bundle).await.filter(|key| key.owns(timeline)) {
                            return Ok(Some(key));
                        }
                    }
                    Ok(None) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => last_error = Some(self.failed("read", timeline, folder, &error)),
                }
            }
        }
        last_error.map_or(Ok(None), Err)
    }

    /// Returns `None` if the object is too large for a key bundle. Anybody may have stored it.
    async fn read_supposed_bundle(&self, path: &Path) -> object_store::Result<Option<Bytes>> {
        let response = self.objects.get(path).await?;
        if response.meta.size > MAX_BUNDLE_BYTES {
            return Ok(None);
        }
        response.bytes().await.map(Some)
    }
}
