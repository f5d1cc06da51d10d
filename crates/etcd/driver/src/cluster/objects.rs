//! Minimal StatefulSet, Job and Pod types. The full `k8s-openapi` types would add the parsers for every
//! field of a Pod template to the binary.

use std::borrow::Cow;
use std::path::Path;

use base_names::labels;
use k8s_openapi::api::core::v1::ContainerState;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::NamespaceResourceScope;
use serde::{Deserialize, Serialize};
use supervisor_flags::{EtcdVersion, Release};
use supervisor_runtime::config::{Bytes, ContainerArguments};

/// The fields of a `StatefulSet` that the supervisor reads.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct StatefulSet {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: SetSpec,
    pub(crate) status: SetStatus,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SetSpec {
    pub(crate) replicas: Option<i32>,
    pub(crate) ordinals: Option<Ordinals>,
    pub(crate) update_strategy: Strategy,
    pub(crate) template: Template,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Template {
    pub(crate) spec: PodSpec,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ordinals {
    pub(crate) start: Option<i32>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Strategy {
    #[serde(rename = "type")]
    pub(crate) kind: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SetStatus {
    pub(crate) observed_generation: Option<i64>,
    pub(crate) update_revision: String,
    pub(crate) replicas: Option<i32>,
    pub(crate) updated_replicas: Option<i32>,
}

/// The fields of a Pod that the supervisor reads.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Pod {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: PodSpec,
    pub(crate) status: PodStatus,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodSpec {
    containers: Vec<Container>,
    volumes: Vec<Volume>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodStatus {
    pub(crate) phase: String,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) init_container_statuses: Vec<ContainerStatus>,
    pub(crate) container_statuses: Vec<ContainerStatus>,
}

impl PodStatus {
    pub(crate) fn is_ready(&self) -> bool {
        self.conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "True")
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ContainerStatus {
    pub(crate) state: ContainerState,
    pub(crate) last_state: ContainerState,
}

/// The fields of a Job that the supervisor reads.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Job {
    pub(crate) metadata: ObjectMeta,
    pub(crate) status: JobStatus,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct JobStatus {
    pub(crate) succeeded: u32,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Container {
    image: String,
    args: Vec<String>,
    volume_mounts: Vec<VolumeMount>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct VolumeMount {
    name: String,
    mount_path: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Volume {
    name: String,
    empty_dir: Option<serde_json::Value>,
    ephemeral: Option<serde_json::Value>,
}

impl StatefulSet {
    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// Returns the template's etcd version: that of the image's tag, or else the value `etcd.version`.
    pub(crate) fn etcd_version(&self) -> Option<Release> {
        let declared = || Release::parse(self.annotation(labels::ETCD_VERSION)?).ok();
        self.spec.template.spec.etcd_version().or_else(declared)
    }
}

impl PodSpec {
    /// Returns `etcd.quota`, if the Pilothouse chart has rendered the arguments.
    pub(crate) fn quota(&self) -> Option<Bytes> {
        let arguments =
            self.containers.iter().find_map(|container| ContainerArguments::parse(&container.args))?;
        arguments.values.get("etcd.quota")?.as_str()?.to_owned().try_into().ok()
    }

    /// Returns the supported etcd version that the tag of the supervisor's container names.
    fn etcd_version(&self) -> Option<Release> {
        let container = self.containers.iter().find(|it| ContainerArguments::parse(&it.args).is_some())?;
        EtcdVersion::parse(container.image.split('@').next()?.rsplit_once(':')?.1).ok().map(Release::from)
    }

    /// Whether the files in `directory` are deleted with the Pod.
    pub(crate) fn is_ephemeral(&self, directory: &Path) -> bool {
        let mounts = self.containers.iter().flat_map(|container| &container.volume_mounts);
        mounts
            .filter(|mount| directory.starts_with(&mount.mount_path))
            .max_by_key(|mount| mount.mount_path.len())
            .and_then(|mount| self.volumes.iter().find(|volume| volume.name == mount.name))
            .is_none_or(|volume| volume.empty_dir.is_some() || volume.ephemeral.is_some())
    }
}

macro_rules! resource {
    ($type:ty, $kind:literal, $group:literal, $plural:literal) => {
        impl kube::Resource for $type {
            type DynamicType = ();
            type Scope = NamespaceResourceScope;

            fn kind((): &()) -> Cow<'_, str> {
                $kind.into()
            }

            fn group((): &()) -> Cow<'_, str> {
                $group.into()
            }

            fn version((): &()) -> Cow<'_, str> {
                "v1".into()
            }

            fn plural((): &()) -> Cow<'_, str> {
                $plural.into()
            }

            fn meta(&self) -> &ObjectMeta {
                &self.metadata
            }

            fn meta_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    };
}

resource!(StatefulSet, "StatefulSet", "apps", "statefulsets");
resource!(Job, "Job", "batch", "jobs");
resource!(Pod, "Pod", "", "pods");
