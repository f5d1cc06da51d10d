//! The formats in which kube-apiserver stores an object. No I/O.

use ipnet::IpNet;
use prost::Message;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::encryption::NeededKey;

const PROTOBUF: &[u8] = b"k8s\0";
/// The tag "self-described CBOR" (RFC 8949).
const CBOR: &[u8] = b"\xd9\xd9\xf7";

/// A value in etcd, classified by its first bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredValue<'a> {
    /// A `runtime.Unknown` message. This is the default for built-in resources.
    Protobuf(&'a [u8]),
    /// A JSON object. kube-apiserver can read it for every resource.
    Json(&'a [u8]),
    /// A custom resource in CBOR.
    Cbor,
    /// An encrypted object.
    Encrypted {
        /// The key or the KMS plugin that decrypts it.
        key: NeededKey,
        /// The rest of the value, in the provider's format.
        ciphertext: &'a [u8],
    },
    /// Not a Kubernetes object.
    Unknown,
}

/// `runtime.Unknown` of k8s.io/apimachinery.
#[derive(Message)]
struct Envelope {
    /// An encoded [`TypeMeta`], which no reader needs.
    #[prost(bytes = "vec", tag = "1")]
    type_meta: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

#[derive(Message)]
struct TypeMeta {
    #[prost(string, tag = "1")]
    api_version: String,
    #[prost(string, tag = "2")]
    kind: String,
}

/// Returns the value in which kube-apiserver would store `object`.
pub(super) fn encode_protobuf(api_version: &str, kind: &str, object: &impl Message) -> Vec<u8> {
    let type_meta = TypeMeta { api_version: api_version.to_owned(), kind: kind.to_owned() }.encode_to_vec();
    [PROTOBUF, &Envelope { type_meta, raw: object.encode_to_vec() }.encode_to_vec()].concat()
}

impl<'a> StoredValue<'a> {
    /// Classifies a value without decoding it.
    pub fn parse(value: &'a [u8]) -> Self {
        if let Some(envelope) = value.strip_prefix(PROTOBUF) {
            Self::Protobuf(envelope)
        } else if let Some((key, ciphertext)) = NeededKey::split(value) {
            Self::Encrypted { key, ciphertext }
        } else if value.starts_with(b"{") {
            Self::Json(value)
        } else if value.starts_with(CBOR) {
            Self::Cbor
        } else {
            Self::Unknown
        }
    }

    /// Decodes the fields that `T` declares. Returns `None` unless the value is valid protobuf or JSON.
    pub fn decode<T: Message + Default + DeserializeOwned>(&self) -> Option<T> {
        match self {
            Self::Protobuf(envelope) => T::decode(Envelope::decode(*envelope).ok()?.raw.as_slice()).ok(),
            Self::Json(text) => serde_json::from_slice(text).ok(),
            Self::Cbor | Self::Encrypted { .. } | Self::Unknown => None,
        }
    }

    /// Returns whether only a KMS plugin can decrypt the value.
    pub fn needs_kms(&self) -> bool {
        matches!(self, Self::Encrypted { key, .. } if key.is_kms())
    }

    /// Returns whether this object of an encrypted resource has less protection than a new write: it is
    /// plain text, or it has a local key although a KMS plugin encrypts.
    pub fn needs_rotation(&self, kms_encrypts: bool) -> bool {
        match self {
            Self::Protobuf(_) | Self::Json(_) | Self::Cbor => true,
            Self::Encrypted { key, .. } => kms_encrypts && !key.is_kms(),
            Self::Unknown => false,
        }
    }
}

#[derive(Message, Deserialize)]
struct ServiceCidr {
    #[prost(message, required, tag = "2")]
    spec: ServiceCidrSpec,
}

#[derive(Message, Deserialize)]
struct ServiceCidrSpec {
    #[prost(string, repeated, tag = "1")]
    cidrs: Vec<String>,
}

/// Returns the first subnet of a `ServiceCIDR` object as etcd stores it.
pub fn stored_service_subnet(stored: &[u8]) -> Option<IpNet> {
    StoredValue::parse(stored).decode::<ServiceCidr>()?.spec.cidrs.first()?.parse().ok()
}
