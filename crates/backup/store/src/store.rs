//! Lists, reads, writes and deletes the objects of timelines.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt as _};
use pki_age::Identity;

use crate::layout::{DAMAGED, ObjectName};
use crate::{
    Base, BaseManifest, BundleName, Catalog, Listing, Revision, SealedSegment, Segment, SegmentName,
    StoreConfig, StoreError, StoreUrl, Target, Timeline, TimelineInfo,
};

/// A client of a store. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    url: StoreUrl,
    objects: Arc<dyn ObjectStore>,
}

impl fmt::Debug for Store {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The client's own `Debug` may print credentials.
        formatter.debug_struct("Store").field("url", &self.url).finish_non_exhaustive()
    }
}

/// The result of reading all objects of a timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verification {
    /// The timeline, with the unreadable objects in [`Timeline::damaged`].
    pub timeline: Timeline,
    /// The number of objects that were intact.
    pub intact: usize,
    /// The path and the error of each object that was found unreadable.
    pub failures: Vec<(String, StoreError)>,
}

impl Verification {
    /// Whether no object is damaged, and the latest state can be restored.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.timeline.damaged.is_empty() && self.timeline.plan(Target::Latest).is_ok()
    }
}

impl fmt::Display for Verification {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (_, error) in &self.failures {
            writeln!(formatter, "{error}")?;
        }
        let catalog = Catalog { timelines: vec![self.timeline.clone()] };
        let (intact, damaged) = (self.intact, self.timeline.damaged.len());
        writeln!(
            formatter,
            "{}Verified:   {intact} objects intact, {damaged} damaged",
            Listing::from(&catalog)
        )
    }
}

impl Store {
    /// Reads the credentials and creates a client. Sends no request.
    ///
    /// The process must have installed its TLS provider. Open the store again to load new
    /// credentials.
    pub fn open(config: &StoreConfig) -> Result<Self, StoreError> {
        let url = config.url.clone();
        match crate::connect::connect(config) {
            Ok(objects) => Ok(Self { url, objects }),
            Err(reason) => Err(StoreError::Open { url: url.to_string(), reason }),
        }
    }

    /// Uses an existing client. `url` names the store in messages.
    #[must_use]
    pub fn with_client(url: StoreUrl, objects: Arc<dyn ObjectStore>) -> Self {
        Self { url, objects }
    }

    #[cfg(test)]
    pub(crate) fn in_memory() -> Self {
        Self { url: "memory".parse().unwrap(), objects: Arc::new(object_store::memory::InMemory::new()) }
    }

    /// Lists all timelines with their objects. Needs no key.
    pub async fn catalog(&self) -> Result<Catalog, StoreError> {
        let mut timelines = Vec::new();
        for info in self.timelines().await? {
            timelines.push(self.timeline(info).await?);
        }
        Ok(Catalog { timelines })
    }

    /// Lists the timelines, oldest first. Other folders and objects are ignored.
    pub async fn timelines(&self) -> Result<Vec<TimelineInfo>, StoreError> {
        let listed = self.objects.list_with_delimiter(None).await;
        let folders = listed.map_err(|error| StoreError::request("list", self.url.object(""), &error))?;
        let mut timelines: Vec<_> = folders
            .common_prefixes
            .iter()
            .filter_map(|folder| TimelineInfo::parse(folder.as_ref()))
            .collect();
        timelines.sort_by_key(|info| info.created);
        Ok(timelines)
    }

    /// Lists the objects of one timeline, and reads its manifests.
    pub async fn timeline(&self, info: TimelineInfo) -> Result<Timeline, StoreError> {
        let mut timeline = Timeline::new(info);
        let (id, folder) = (timeline.id.clone(), format!("{}/", timeline.id));
        let (mut snapshots, mut manifests, mut damaged) = (BTreeMap::new(), Vec::new(), Vec::new());
        // Servers differ in the order of a listing.
        let mut listing = self.objects.list(Some(&Path::from(id.as_str())));
        while let Some(object) = listing.try_next().await.map_err(|it| self.failed("list", &id, "", &it))? {
            let path = object.location.as_ref().strip_prefix(&folder).unwrap_or_default();
            match ObjectName::parse(path) {
                Some(ObjectName::BaseData(name)) => drop(snapshots.insert(name, object.size)),
                Some(ObjectName::BaseManifest(name)) => manifests.push(name),
                Some(ObjectName::Segment(name)) => {
                    timeline.segments.push(Segment { name, size: object.size });
                }
                Some(ObjectName::Bundle(name)) => timeline.add_bundle(name),
                None => damaged.extend(path.strip_suffix(DAMAGED).map(str::to_owned)),
            }
        }
        timeline.segments.sort_unstable();
        for name in manifests {
            let json = match self.read(&id, &name.manifest_path()).await {
                // Retention has deleted the base since the listing.
                Err(StoreError::Missing { .. }) => continue,
                read => read?,
            };
            let is_valid =
                |it: &BaseManifest| it.format == BaseManifest::FORMAT && it.point.revision >= name.start;
            match (serde_json::from_slice(&json).ok().filter(is_valid), snapshots.remove(&name)) {
                (None, _) => damaged.push(name.manifest_path()),
                (Some(manifest), size) if size == Some(manifest.stored_size) => {
                    timeline.add_base(Base { name, manifest });
                }
                _ => damaged.push(name.data_path()),
            }
        }
        timeline.unfinished = snapshots.into_keys().collect();
        for path in damaged {
            timeline.add_damaged(&path);
        }
        Ok(timeline)
    }

    /// Returns a key bundle as the certificate authority encrypted it. Checks its SHA-256.
    pub async fn read_bundle(&self, timeline: &str, name: &BundleName) -> Result<Vec<u8>, StoreError> {
        let bundle = self.read(timeline, &name.path()).await?;
        if BundleName::checksum(&bundle) != name.sha256 {
            let reason = "its SHA-256 differs from the one in its name".to_owned();
            return Err(StoreError::Damaged { object: self.object(timeline, &name.path()), reason });
        }
        Ok(bundle)
    }

    /// Stores a key bundle, and reads it back.
    pub async fn write_bundle(
        &self,
        timeline: &str,
        name: &BundleName,
        bundle: Bytes,
    ) -> Result<(), StoreError> {
        self.put(timeline, &name.path(), bundle).await?;
        let read = self.read_bundle(timeline, name).await;
        if matches!(read, Err(StoreError::Damaged { .. })) {
            // If the bucket forbids deletes, the next verification marks the object.
            drop(self.delete(timeline, &[name.path()]).await);
        }
        read.map(drop)
    }

    /// Returns the revisions of a segment, oldest first.
    pub async fn read_segment(
        &self,
        timeline: &str,
        name: SegmentName,
        identity: &Identity,
    ) -> Result<Vec<Revision>, StoreError> {
        let content = self.read(timeline, &name.path()).await?;
        crate::segment::open(name, &content, identity)
            .map_err(|reason| StoreError::Damaged { object: self.object(timeline, &name.path()), reason })
    }

    /// Stores a segment.
    pub async fn write_segment(
        &self,
        timeline: &str,
        segment: &SealedSegment,
    ) -> Result<Segment, StoreError> {
        self.put(timeline, &segment.name.path(), segment.content.clone()).await?;
        Ok(Segment { name: segment.name, size: segment.content.len() as u64 })
    }

    /// Excludes the object at `path` from all later catalogs. The object itself is kept.
    pub async fn mark_damaged(
        &self,
        timeline: &str,
        path: &str,
        error: &StoreError,
    ) -> Result<(), StoreError> {
        self.put(timeline, &format!("{path}{DAMAGED}"), format!("{error}\n").into()).await
    }

    /// Deletes objects one after the other, and stops at the first failure.
    pub async fn delete(&self, timeline: &str, paths: &[String]) -> Result<(), StoreError> {
        for path in paths {
            match self.objects.delete(&location(timeline, path)).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("delete", timeline, path, &error)),
            }
        }
        Ok(())
    }

    /// Reads every object of `timeline`. Fails only if the store does not respond.
    pub async fn verify(&self, timeline: &Timeline, identity: &Identity) -> Result<Verification, StoreError> {
        let id = timeline.id.as_str();
        let bases = stream::iter(&timeline.bases)
            .then(|base| async move { (base.name.data_path(), self.verify_base(id, base, identity).await) });
        let segments = stream::iter(&timeline.segments).map(|segment| async move {
            (segment.name.path(), self.read_segment(id, segment.name, identity).await.map(drop))
        });
        let bundles = stream::iter(&timeline.bundles)
            .then(|name| async move { (name.path(), self.read_bundle(id, name).await.map(drop)) });
        let mut results = std::pin::pin!(bundles.chain(bases).chain(segments.buffered(4)));
        let mut verification = Verification { timeline: timeline.clone(), intact: 0, failures: Vec::new() };
        while let Some((path, result)) = results.next().await {
            match result {
                Ok(()) => verification.intact += 1,
                Err(error @ (StoreError::Damaged { .. } | StoreError::Missing { .. })) => {
                    verification.timeline.add_damaged(&path);
                    verification.failures.push((path, error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(verification)
    }

    pub(crate) async fn put(&self, timeline: &str, path: &str, content: Bytes) -> Result<(), StoreError> {
        let written = self.objects.put(&location(timeline, path), content.into()).await;
        written.map(drop).map_err(|error| self.failed("write", timeline, path, &error))
    }

    pub(crate) async fn put_multipart(
        &self,
        timeline: &str,
        path: &str,
    ) -> Result<Box<dyn MultipartUpload>, StoreError> {
        let started = self.objects.put_multipart(&location(timeline, path)).await;
        started.map_err(|error| self.failed("write", timeline, path, &error))
    }

    pub(crate) async fn get(
        &self,
        timeline: &str,
        path: &str,
    ) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, StoreError> {
        let object = self.object(timeline, path);
        let failed = move |error| StoreError::request("read", object.clone(), &error);
        let response = self.objects.get(&location(timeline, path)).await.map_err(&failed)?;
        Ok(response.into_stream().map_err(failed).boxed())
    }

    pub(crate) async fn read(&self, timeline: &str, path: &str) -> Result<Vec<u8>, StoreError> {
        let chunks: Vec<_> = self.get(timeline, path).await?.try_collect().await?;
        Ok(chunks.concat())
    }

    pub(crate) fn object(&self, timeline: &str, path: &str) -> String {
        self.url.object(&format!("{timeline}/{path}"))
    }

    fn failed(
        &self,
        action: &'static str,
        timeline: &str,
        path: &str,
        error: &object_store::Error,
    ) -> StoreError {
        StoreError::request(action, self.object(timeline, path), error)
    }
}

fn location(timeline: &str, path: &str) -> Path {
    Path::from(format!("{timeline}/{path}"))
}
