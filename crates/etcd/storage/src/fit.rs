//! Compares a volume claim with the claim template of etcd's StatefulSet. No I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use base_names::objects::claim_of;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::quantity;

/// On the StatefulSet: the entry of `acceptedChanges` that allows new volumes. Only the Pilothouse chart sets it.
pub(crate) const CONSENT_ENTRY: &str = "pilothouse.io/storage-consent";
/// On the StatefulSet: `true` if the values have that entry.
pub(crate) const HAS_CONSENT: &str = "pilothouse.io/storage-accepted";
/// On the StatefulSet: `true` if the values have asked for another class, other than by undoing a change.
pub(crate) const CLASS_CHANGED: &str = "pilothouse.io/storage-class-changed";
/// On the StatefulSet, once its class has changed: the earlier classes as a JSON list, oldest first.
pub(crate) const EARLIER_CLASSES: &str = "pilothouse.io/earlier-storage-classes";
/// On a claim: its storage class has turned down an expansion.
pub(crate) const NOT_EXPANDABLE: &str = "pilothouse.io/not-expandable";
/// On a claim: why an expansion has failed otherwise, for example because of a quota.
pub(crate) const EXPANSION_ERROR: &str = "pilothouse.io/expansion-error";
/// The fewest members of which the others still have a quorum while one gets a new volume.
pub(crate) const MIN_MEMBERS: usize = 3;

/// The size and the class that a claim asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Storage {
    /// Such as `10Gi`.
    pub size: String,
    /// `None` stands for the default class.
    pub class: Option<String>,
}

impl Storage {
    pub(crate) fn of(claim: &PersistentVolumeClaim) -> Option<Self> {
        let spec = claim.spec.as_ref()?;
        let size = storage_in(spec.resources.as_ref()?.requests.as_ref())?.to_owned();

        // Kubernetes writes the default class into a new claim. No field manager owns it then.
        let is_default = claim.metadata.managed_fields.is_some()
            && manager_of(&claim.metadata, "storageClassName").is_none();
        Some(Self { size, class: if is_default { None } else { spec.storage_class_name.clone() } })
    }

    /// Whether both ask for the same, however their sizes are written.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        self.class == other.class && quantity::bytes(&self.size) == quantity::bytes(&other.size)
    }

    /// Whether `claim` has this class, by its name or as the default class.
    fn has_class_of(&self, claim: &PersistentVolumeClaim) -> bool {
        match &self.class {
            Some(_) => self.class == claim.spec.as_ref().and_then(|spec| spec.storage_class_name.clone()),
            None => Self::of(claim).is_some_and(|storage| storage.class.is_none()),
        }
    }

    fn fits_into(&self, size: Option<&str>) -> bool {
        size.and_then(quantity::bytes) >= quantity::bytes(&self.size)
    }

    /// Whether `claim` waits for another volume than this one, and has no data. An operator's own claim
    /// never counts.
    pub(crate) fn replaces_unbound(&self, claim: &PersistentVolumeClaim) -> bool {
        let is_unbound = claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_none());
        let is_from_template = manager_of(&claim.metadata, "accessModes") == Some("kube-controller-manager");
        let size = Self::of(claim).and_then(|storage| quantity::bytes(&storage.size));
        is_unbound && is_from_template && (size != quantity::bytes(&self.size) || !self.has_class_of(claim))
    }
}

/// What the StatefulSet asks of its members' claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    pub(crate) storage: Storage,
    /// The name of the StatefulSet.
    pub(crate) set: String,
    pub(crate) ordinals: Range<i32>,
    pub(crate) consent_entry: String,
    pub(crate) has_consent: bool,
    pub(crate) class_changed: bool,
    /// Whether the values have never named a class.
    pub(crate) accepts_any_class: bool,
}

/// What one claim needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fit {
    /// The volume has the class and at least the size. Or the claim has no volume yet.
    Fits,
    /// The volume has another class, which no change of the values has asked it to leave.
    KeepsClass,
    /// The claim must ask for more.
    Expand,
    /// The management cluster has turned that down with this message.
    ExpansionFailed(String),
    /// The claim has asked for more, and waits for its storage driver.
    Expanding,
    /// The member gets a new volume.
    Replace(Change),
    /// The member needs a new volume, and lacks the consent or the other members for that.
    Blocked(Change),
}

/// Why a volume has to be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// It has another class.
    Class,
    /// It is too small, and cannot expand.
    Size,
}

impl Fit {
    /// Whether nothing will happen to the claim until the values change.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Fits | Self::KeepsClass)
    }
}

impl Template {
    /// Returns `None` unless the Pilothouse chart has rendered `set`.
    pub fn of(set: &StatefulSet) -> Option<Self> {
        let annotations = set.metadata.annotations.as_ref()?;
        let spec = set.spec.as_ref()?;
        let storage = Storage::of(spec.volume_claim_templates.as_ref()?.first()?)?;
        Some(Self {
            accepts_any_class: storage.class.is_none() && !annotations.contains_key(EARLIER_CLASSES),
            storage,
            set: set.metadata.name.clone()?,
            ordinals: 0..spec.replicas.unwrap_or(1),
            consent_entry: annotations.get(CONSENT_ENTRY)?.clone(),
            has_consent: annotations.get(HAS_CONSENT).is_some_and(|value| value == "true"),
            class_changed: annotations.get(CLASS_CHANGED).is_some_and(|value| value == "true"),
        })
    }

    /// Returns the name of each desired member, and that of its claim.
    pub fn claims(&self) -> impl Iterator<Item = (String, String)> {
        let members = self.ordinals.clone().map(|ordinal| format!("{}-{ordinal}", self.set));
        members.map(|member| (member.clone(), claim_of(&member)))
    }

    /// Decides what `claim` needs.
    pub fn fit(&self, claim: &PersistentVolumeClaim) -> Fit {
        let Some(capacity) = capacity(claim) else { return Fit::Fits };

        let has_class = self.accepts_any_class || self.storage.has_class_of(claim);
        if !has_class && (self.has_consent || self.class_changed) {
            return self.replacement(Change::Class);
        }
        if self.storage.fits_into(Some(capacity)) {
            return if has_class { Fit::Fits } else { Fit::KeepsClass };
        }

        let annotations = claim.metadata.annotations.clone().unwrap_or_default();
        let request = Storage::of(claim).map(|storage| storage.size);
        if self.storage.fits_into(request.as_deref()) {
            return if is_infeasible(claim) { self.replacement(Change::Size) } else { Fit::Expanding };
        }
        if annotations.contains_key(NOT_EXPANDABLE) {
            return self.replacement(Change::Size);
        }
        annotations.get(EXPANSION_ERROR).cloned().map_or(Fit::Expand, Fit::ExpansionFailed)
    }

    /// Whether `claim` is too small and has not asked for more, while its class stays. An earlier rejection
    /// does not matter, because an administrator can change the class or the quota.
    pub(crate) fn tries_expansion(&self, claim: &PersistentVolumeClaim) -> bool {
        let request = Storage::of(claim).map(|storage| storage.size);
        let is_too_small = matches!(
            self.fit(claim),
            Fit::Expand | Fit::ExpansionFailed(_) | Fit::Replace(Change::Size) | Fit::Blocked(Change::Size)
        );
        is_too_small
            && !self.storage.fits_into(request.as_deref())
            && claim.metadata.deletion_timestamp.is_none()
    }

    fn replacement(&self, change: Change) -> Fit {
        let has_peers = self.ordinals.len() >= MIN_MEMBERS;
        if self.has_consent && has_peers { Fit::Replace(change) } else { Fit::Blocked(change) }
    }
}

/// The size of the claim's volume, if it has one. That can be more than the claim has asked for.
pub(crate) fn capacity(claim: &PersistentVolumeClaim) -> Option<&str> {
    storage_in(claim.status.as_ref()?.capacity.as_ref())
}

fn storage_in(resources: Option<&BTreeMap<String, Quantity>>) -> Option<&str> {
    resources?.get("storage").map(|quantity| quantity.0.as_str())
}

/// Whether the storage driver has given up the expansion.
fn is_infeasible(claim: &PersistentVolumeClaim) -> bool {
    let statuses = claim.status.as_ref().and_then(|status| status.allocated_resource_statuses.as_ref());
    let status = statuses.and_then(|statuses| statuses.get("storage")).map(String::as_str);
    matches!(status, Some("ControllerResizeInfeasible" | "NodeResizeInfeasible"))
}

/// Returns the field manager of a field in the spec of `object`.
pub(crate) fn manager_of<'a>(object: &'a ObjectMeta, field: &str) -> Option<&'a str> {
    let pointer = format!("/f:spec/f:{field}");
    let mut entries = object.managed_fields.iter().flatten();
    let owner =
        entries.find(|entry| entry.fields_v1.as_ref().is_some_and(|it| it.0.pointer(&pointer).is_some()));
    owner?.manager.as_deref()
}
