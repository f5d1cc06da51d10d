//! The fields of stored objects that the restore of a namespace reads. No I/O.
//!
//! Each type decodes from protobuf and from JSON. The tags are those of Kubernetes' `generated.proto` files.
#![allow(missing_docs, reason = "the types and their fields have the names of the Kubernetes API")]

use std::collections::BTreeMap;

use prost::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// Any object.
#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Object {
    #[prost(message, required, tag = "1")]
    pub metadata: Metadata,
    /// Only JSON has this field. Protobuf has it in the envelope, so the tag is one that no object uses.
    #[prost(string, tag = "1000")]
    pub api_version: String,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    #[prost(string, tag = "5")]
    pub uid: String,
    #[prost(message, optional, tag = "9")]
    pub deletion_timestamp: Option<Present>,
    #[prost(btree_map = "string, string", tag = "11")]
    pub labels: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "13")]
    pub owner_references: Vec<OwnerReference>,
}

/// A field whose content does not matter.
#[derive(Message, Deserialize)]
#[serde(from = "IgnoredAny")]
pub struct Present {}

impl From<IgnoredAny> for Present {
    fn from(_content: IgnoredAny) -> Self {
        Self {}
    }
}

#[derive(Clone, Message, Deserialize)]
#[serde(default)]
pub struct OwnerReference {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(string, tag = "4")]
    pub uid: String,
    #[prost(bool, optional, tag = "6")]
    pub controller: Option<bool>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct Service {
    #[prost(message, required, tag = "2")]
    pub spec: ServiceSpec,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceSpec {
    #[prost(message, repeated, tag = "1")]
    pub ports: Vec<ServicePort>,
    #[prost(string, tag = "3")]
    #[serde(rename = "clusterIP")]
    pub cluster_ip: String,
    #[prost(int32, tag = "12")]
    pub health_check_node_port: i32,
    #[prost(string, repeated, tag = "18")]
    #[serde(rename = "clusterIPs")]
    pub cluster_ips: Vec<String>,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServicePort {
    #[prost(int32, tag = "5")]
    pub node_port: i32,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct Claim {
    #[prost(message, required, tag = "2")]
    pub spec: ClaimSpec,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClaimSpec {
    #[prost(string, tag = "3")]
    pub volume_name: String,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct Volume {
    #[prost(message, required, tag = "1")]
    pub metadata: Metadata,
    #[prost(message, required, tag = "2")]
    pub spec: VolumeSpec,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeSpec {
    #[prost(message, optional, tag = "4")]
    pub claim_ref: Option<ObjectReference>,
    #[prost(string, tag = "5")]
    pub persistent_volume_reclaim_policy: String,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct ObjectReference {
    #[prost(string, tag = "2")]
    pub namespace: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(string, tag = "4")]
    pub uid: String,
}

/// A `CustomResourceDefinition`.
#[derive(Message, Deserialize)]
#[serde(default)]
pub struct Definition {
    #[prost(message, required, tag = "1")]
    pub metadata: Metadata,
    #[prost(message, required, tag = "2")]
    pub spec: DefinitionSpec,
    #[prost(message, required, tag = "3")]
    pub status: DefinitionStatus,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct DefinitionSpec {
    #[prost(string, tag = "4")]
    pub scope: String,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DefinitionStatus {
    #[prost(string, repeated, tag = "3")]
    pub stored_versions: Vec<String>,
}
