//! The rotation backend for a management cluster.
//!
//! The first replica to update a Secret advances the rotation. A replica serves only keys that it
//! has read recently, so it rereads the Secrets on demand.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base_names::{Component, labels, ports};
use base_wait::job::{self, Job, Next, RETRY, TICK};
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, Secret};
use net::management_api::{ManagementError, PodExt as _, find, list, replace};
use pki_certificates::{DesiredKeys, PublishedGenerations, RotationTarget};
use time::OffsetDateTime;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::reconcile::{ReconcileError, TaskError};
use super::release::Release;
use super::secret_contents::{Contents, Data, stored_data, without_manifest};
use crate::AuthorityKeys;
use crate::generate::{MANIFEST, STORED_SETS};
use crate::key_set_id::KeySetId;
use crate::rotation::{DesiredError, InstanceStatus, RotationBackend, Stage, StoreError, StoredKeys};

/// How long keys are served after a read. Must be less than the backend's `SETTLE`. Both use
/// monotonic clocks: this period starts before the first Secret is read, and `SETTLE` when a stage
/// is observed.
pub(super) const FRESH_FOR: Duration = Duration::from_secs(25);
/// An unresponsive Pod is ignored this long after its deletion time. Its node is dead, and its
/// token is no longer accepted.
const DEAD_POD_TIMEOUT: Duration = Duration::from_secs(60);

/// Stores rotation stages in Secrets, and finds instances by listing the release's Pods.
pub(super) struct ClusterBackend {
    pub(super) release: Rc<Release>,
    /// The data of each key Secret, as this replica last read or wrote it.
    pub(super) contents: Rc<RefCell<BTreeMap<KeySetId, Data>>>,
    pub(super) keys: Rc<AuthorityKeys>,
    /// Wakes the reconciler of the trust ConfigMap.
    pub(super) trust_due: Rc<Notify>,
    /// Whether backups are configured.
    pub(super) backed_up: bool,
}

impl ClusterBackend {
    /// Returns the error for a write that another replica has preceded, and requests a refresh to get
    /// that replica's keys.
    fn refresh_after_conflict(&self) -> StoreError {
        self.keys.refresh_due.notify_one();
        StoreError::Conflict
    }
}

impl RotationBackend for ClusterBackend {
    const SETTLE: Duration = Duration::from_secs(30);

    fn desired(&self) -> Result<DesiredKeys, DesiredError> {
        if self.release.rolled_back.get() {
            return Err(DesiredError::RolledBack { trust: self.release.objects.trust() });
        }
        // In a release, only the command line requests key numbers.
        Ok(DesiredKeys::default())
    }

    async fn instances(&self, target: RotationTarget) -> Result<Vec<InstanceStatus>, ManagementError> {
        let concerned: &[Component] = match target {
            RotationTarget::CertificateAuthorities => &Component::ALL,
            RotationTarget::ServiceAccount | RotationTarget::Encryption => &[
                Component::KubeApiserver,
                Component::KubeControllerManager,
                Component::ClusterBootstrap,
                Component::EtcdBackup,
            ],
        };

        let labels = labels::selector(&self.release.objects, concerned);
        let now = OffsetDateTime::now_utc().unix_timestamp();
        let mut statuses = Vec::new();
        for pod in list::<Pod>(&self.release.api, &labels).await? {
            let Some(component) = component_of(&pod) else { continue };
            if !may_hold_keys(&pod) {
                continue;
            }
            let seen = self.release.status_of(&pod, component).await;
            if !is_gone(&pod, &seen, now) {
                statuses.push(seen);
            }
        }

        if self.backed_up {
            require_backup(&mut statuses);
        }
        Ok(statuses)
    }

    async fn store(&self, id: KeySetId, before: &StoredKeys, after: &StoredKeys) -> Result<(), StoreError> {
        let name = id.secret(&self.release.objects);
        let read = find::<Secret>(&self.release.api, &name).await?;
        let mut secret = read.ok_or(StoreError::SecretMissing(name))?;
        if without_manifest(&secret).as_ref() != Some(&stored_data(id, before)) {
            return Err(self.refresh_after_conflict());
        }

        let mut data = stored_data(id, after);
        // The first Secret also holds the manifest, which must be preserved.
        let manifest = secret.data.as_mut().and_then(|data| data.remove_entry(MANIFEST));
        data.extend(manifest);
        secret.data = Some(data.clone());

        match replace(&self.release.api, &secret).await {
            Ok(_) => {
                self.contents.borrow_mut().insert(id, data);
                Ok(())
            }
            Err(error) if error.is_conflict() => Err(self.refresh_after_conflict()),
            Err(error) => Err(error.into()),
        }
    }

    fn publish(&self, _keys: &AuthorityKeys, generations: &PublishedGenerations) {
        if *self.release.published.borrow() == *generations {
            return;
        }
        generations.clone_into(&mut self.release.published.borrow_mut());

        self.trust_due.notify_one();
        self.release.kubeconfig_due.notify_one();
        self.release.metrics_client_due.notify_one();
        for secret in &self.release.client_secrets {
            secret.due.notify_one();
        }
    }
}

/// The job of [`Release::refresh_keys`].
struct Refresh<'a> {
    release: &'a Release,
    keys: &'a AuthorityKeys,
    contents: &'a RefCell<BTreeMap<KeySetId, Data>>,
    has_failed: bool,
}

impl Job for Refresh<'_> {
    async fn pass(&mut self) -> Next {
        let Self { release, keys, contents, .. } = *self;
        let refreshed = mark_fresh_after(keys, release.refresh_once(keys, contents)).await;
        self.has_failed = refreshed.is_err();

        // Failures affect readiness only once the keys are stale.
        let outcome = if keys.are_stale() { refreshed.map_err(TaskError::Reconcile) } else { Ok(()) };
        release.reports.required("keys", outcome);
        if self.has_failed { Next::Retry(RETRY) } else { Next::Idle }
    }

    /// Callers can neither shorten a backoff, nor cause more than one refresh per tick.
    async fn woken(&mut self) {
        if self.has_failed {
            return std::future::pending().await;
        }
        tokio::time::sleep(TICK).await;
        self.keys.refresh_due.notified().await;
    }
}

impl Release {
    /// Reads the `/statusz` of a Pod. Without an address or after any error, it counts as unresponsive.
    pub(super) async fn status_of(&self, pod: &Pod, component: Component) -> InstanceStatus {
        let document = match address_of(pod) {
            Some(endpoint) => self.health.status(&endpoint).await.ok(),
            None => None,
        };
        InstanceStatus::new(pod.metadata.name.clone().unwrap_or_default(), component, document)
    }

    /// Rereads the key Secrets on demand, and adopts stages that another replica has stored.
    pub(super) async fn refresh_keys(
        &self,
        keys: &AuthorityKeys,
        contents: &RefCell<BTreeMap<KeySetId, Data>>,
    ) -> ! {
        keys.refresh_due.notified().await;
        job::run_forever(Refresh { release: self, keys, contents, has_failed: false }).await
    }

    /// Rereads the key sets that may have changed.
    async fn refresh_once(
        &self,
        keys: &AuthorityKeys,
        contents: &RefCell<BTreeMap<KeySetId, Data>>,
    ) -> Result<(), ReconcileError> {
        let first = to_refresh(keys);
        self.read_and_adopt(keys, contents, &first).await?;

        // If the first CA has changed, the others may have changed too.
        let rest: Vec<KeySetId> = to_refresh(keys).into_iter().filter(|id| !first.contains(id)).collect();
        self.read_and_adopt(keys, contents, &rest).await
    }

    /// Reads the Secrets concurrently. Sequential reads could take longer than the keys stay fresh.
    async fn read_and_adopt(
        &self,
        keys: &AuthorityKeys,
        contents: &RefCell<BTreeMap<KeySetId, Data>>,
        ids: &[KeySetId],
    ) -> Result<(), ReconcileError> {
        let names: Vec<String> = ids.iter().map(|id| id.secret(&self.objects)).collect();
        let secrets = try_join_all(names.iter().map(|name| find::<Secret>(&self.api, name))).await?;

        for (&id, found) in ids.iter().zip(secrets) {
            if let Some(secret) = found {
                self.adopt(keys, contents, id, &secret);
            }
        }
        Ok(())
    }

    /// Adopts a newer version of a key set if its checksum is valid. Manual edits are ignored.
    pub(super) fn adopt(
        &self,
        keys: &AuthorityKeys,
        contents: &RefCell<BTreeMap<KeySetId, Data>>,
        id: KeySetId,
        secret: &Secret,
    ) {
        let Some(data) = secret.data.as_ref() else { return };
        if contents.borrow().get(&id) == Some(data) {
            return;
        }

        // Decoding needs no other Secret. The reconciler of the Secrets reports one that is damaged.
        let no_secrets = BTreeMap::new();
        let decoder = Contents { secrets: &no_secrets, named: &|id| id.secret(&self.objects) };
        let Ok(stored) = decoder.stored_keys(id, data) else { return };

        let position = stored.position();
        let known = keys.stored(id).map(|known| known.position());
        let is_later = known.is_none_or(|known| position.is_later_than(&known));
        if !is_later || stored.verify_checksum(id, keys.manifest_hash()) != Some(true) {
            return;
        }

        // Do not log updates of the elapsed time.
        let generation = position.generation;
        let has_advanced =
            known.is_none_or(|known| known.generation != generation || known.stage != position.stage);
        if has_advanced {
            tracing::info!(key_set = %id, generation, "another replica advanced the rotation");
        }

        match keys.adopt(id, stored) {
            Ok(()) => {
                contents.borrow_mut().insert(id, data.clone());
            }
            Err(error) => tracing::error!(key_set = %id, %error, "another replica stored unusable keys"),
        }
    }
}

/// Runs `reading`, and on success marks the keys as fresh from the time that it began.
async fn mark_fresh_after<E>(
    keys: &AuthorityKeys,
    reading: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    let begun = Instant::now();
    reading.await?;
    keys.mark_fresh(begun, FRESH_FOR);
    Ok(())
}

/// The key sets to reread. The CAs are always stored in the same order, so the first CA changes
/// first. If it is settled and no other CA is behind it, the other CAs need not be read.
fn to_refresh(keys: &AuthorityKeys) -> Vec<KeySetId> {
    let milestone = |id: &KeySetId| keys.stored(*id).map(|stored| stored.position().milestone());
    let all = KeySetId::of(RotationTarget::CertificateAuthorities);
    let first = milestone(&all[0]);
    let are_settled = first.is_some_and(|first| first.stage == Stage::Settled)
        && all.iter().all(|id| milestone(id) == first);

    let authorities = if are_settled { &all[..1] } else { all };
    STORED_SETS.map(KeySetId::Shared).into_iter().chain(authorities.iter().copied()).collect()
}

/// Adds an unresponsive etcd-backup if none runs. Otherwise a rotation would use keys that no backup
/// holds.
fn require_backup(statuses: &mut Vec<InstanceStatus>) {
    let component = Component::EtcdBackup;
    if !statuses.iter().any(|status| status.component == component) {
        statuses.push(InstanceStatus::new(component.name().to_owned(), component, None));
    }
}

fn component_of(pod: &Pod) -> Option<Component> {
    let name = pod.metadata.labels.as_ref()?.get(labels::COMPONENT)?;
    Component::from_name(name)
}

/// Whether a Pod may be using older keys. A Pod that has never run fetches current keys at startup.
fn may_hold_keys(pod: &Pod) -> bool {
    if pod.is_finished() {
        return false;
    }

    let containers = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref());
    containers.unwrap_or_default().iter().any(has_run)
}

fn has_run(container: &ContainerStatus) -> bool {
    let state = container.state.as_ref();
    container.restart_count > 0
        || state.is_some_and(|state| state.running.is_some() || state.terminated.is_some())
}

/// Whether only the Pod's API object remains. The local clock may be ahead of the deletion
/// timestamp, so a Pod that still responds counts as running. `now` is in Unix seconds.
fn is_gone(pod: &Pod, seen: &InstanceStatus, now: i64) -> bool {
    let deleted = pod.metadata.deletion_timestamp.as_ref().map(|time| time.0.as_second());
    let overdue =
        deleted.is_some_and(|deleted| now > deleted.saturating_add(DEAD_POD_TIMEOUT.as_secs().cast_signed()));
    overdue && !seen.responds()
}

/// The URL of the Pod's health server, or `None` if the Pod has no IP address.
fn address_of(pod: &Pod) -> Option<String> {
    let address: std::net::IpAddr = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
    Some(format!("http://{}", std::net::SocketAddr::new(address, ports::HEALTH)))
}

#[cfg(test)]
mod tests {
    use base_status::StatusRegistry;
    use serde_json::{Value, json};

    use super::*;

    fn pod(deletion: Option<&str>, phase: &str, containers: &Value) -> Pod {
        let labels = json!({ "app.kubernetes.io/component": "kube-apiserver" });
        serde_json::from_value(json!({
            "metadata": { "name": "a", "labels": labels, "deletionTimestamp": deletion },
            "status": { "phase": phase, "podIP": "fd00::7", "containerStatuses": containers },
        }))
        .unwrap()
    }

    fn container(state: &Value, restarts: u32) -> Value {
        json!([{ "name": "c", "image": "i", "imageID": "i", "ready": false, "restartCount": restarts, "state": state }])
    }

    #[tokio::test(start_paused = true)]
    async fn freshness_counts_from_the_start_of_a_slow_read() {
        let keys = AuthorityKeys::assemble(BTreeMap::new(), String::new()).unwrap();
        let slow = async {
            tokio::time::sleep(Duration::from_secs(20)).await;
            Ok::<_, ()>(())
        };

        mark_fresh_after(&keys, slow).await.unwrap();
        tokio::time::advance(Duration::from_secs(4)).await;
        assert!(!keys.are_stale());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(keys.are_stale());

        mark_fresh_after(&keys, std::future::ready(Err(()))).await.unwrap_err();
        assert!(keys.are_stale());
    }

    #[test]
    fn a_missing_backup_pod_counts_as_unresponsive() {
        let mut statuses = vec![InstanceStatus::new("a".to_owned(), Component::KubeApiserver, None)];
        require_backup(&mut statuses);
        require_backup(&mut statuses);
        let [_, backup] = statuses.as_slice() else { panic!("{statuses:?}") };
        assert_eq!((backup.component, backup.responds()), (Component::EtcdBackup, false));
    }

    #[test]
    fn only_pods_that_have_run_and_are_not_gone_must_confirm() {
        // 2026-11-22 12:00 UTC.
        let now = 1_795_348_800;
        let running = container(&json!({ "running": {} }), 0);
        let waiting = |restarts| container(&json!({ "waiting": { "reason": "CrashLoopBackOff" } }), restarts);
        let counts = |phase, containers: &Value| may_hold_keys(&pod(None, phase, containers));
        assert!(counts("Running", &running) && counts("Running", &waiting(1)));
        assert!(!counts("Pending", &waiting(0)) && !counts("Failed", &running));

        let gone = |deletion, responds: Option<&str>| {
            let document =
                responds.map(|name| StatusRegistry::new(name, Component::KubeApiserver, "0").document());
            let seen = InstanceStatus::new("a".to_owned(), Component::KubeApiserver, document);
            is_gone(&pod(deletion, "Running", &running), &seen, now)
        };
        let overdue = Some("2026-11-22T11:58:30Z");
        assert!(gone(overdue, None) && gone(overdue, Some("b")) && !gone(overdue, Some("a")));
        assert!(!gone(Some("2026-11-22T11:59:30Z"), None) && !gone(None, None));

        let seen = pod(None, "Running", &running);
        assert_eq!(component_of(&seen), Some(Component::KubeApiserver));
        assert_eq!(address_of(&seen).as_deref(), Some("http://[fd00::7]:8686"));
    }
}
