//! The object in which kube-apiserver records the node ports that are in use. No I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use serde::{Deserialize, Deserializer};

use super::value::{StoredValue, encode_protobuf};

/// A `RangeAllocation`.
#[derive(Clone, PartialEq, Eq, Message, Deserialize)]
#[serde(default)]
pub struct NodePorts {
    /// Such as `30000-32767`.
    #[prost(string, tag = "2")]
    range: String,
    /// A big-endian number without leading zeros. Its lowest bit stands for the first port of the range.
    #[prost(bytes = "vec", tag = "3")]
    #[serde(deserialize_with = "from_base64")]
    data: Vec<u8>,
}

impl NodePorts {
    /// The path of the object.
    pub const PATH: &str = "ranges/servicenodeports";

    /// Returns `None` unless `value` is such an object.
    pub fn decode(value: &[u8]) -> Option<Self> {
        StoredValue::parse(value).decode()
    }

    /// Returns the value for etcd.
    pub fn encode(&self) -> Vec<u8> {
        encode_protobuf("v1", "RangeAllocation", self)
    }

    /// Whether a Service has `port`. kube-apiserver gives out no port outside the range.
    pub fn contains(&self, port: u16) -> bool {
        let Some((from_end, mask)) = self.position(port) else { return false };
        self.data.iter().nth_back(from_end).is_some_and(|byte| byte & mask != 0)
    }

    /// Marks `port` as used, if it is in the range.
    pub fn insert(&mut self, port: u16) {
        let Some((from_end, mask)) = self.position(port) else { return };
        let missing = (from_end + 1).saturating_sub(self.data.len());
        self.data.splice(..0, std::iter::repeat_n(0, missing));

        let index = self.data.len() - 1 - from_end;
        self.data[index] |= mask;
    }

    /// Returns the byte of `port`, counted from the end, and its bit in that byte.
    fn position(&self, port: u16) -> Option<(usize, u8)> {
        let (first, last) = self.range.split_once('-')?;
        if port > last.parse().ok()? {
            return None;
        }

        let offset = port.checked_sub(first.parse().ok()?)?;
        Some((usize::from(offset / 8), 1 << (offset % 8)))
    }
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
    STANDARD.decode(text).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_lowest_bit_of_the_last_byte_is_the_first_port() {
        let ports = NodePorts::decode(br#"{"range": "30000-32767", "data": "AgE="}"#).unwrap();
        assert_eq!(Vec::from_iter((29_990..30_020).filter(|port| ports.contains(*port))), [30_000, 30_009]);
    }

    proptest! {
        #![proptest_config(crate::proptest_config::config(64))]

        #[test]
        fn exactly_the_inserted_ports_of_the_range_are_stored(inserted in prop::collection::vec(90..210_u16, 0..9)) {
            let mut ports = NodePorts::decode(br#"{"range": "100-199", "data": null}"#).unwrap();
            for port in &inserted {
                ports.insert(*port);
            }

            let stored = NodePorts::decode(&ports.encode()).unwrap();
            for port in 0..300 {
                prop_assert_eq!(stored.contains(port), inserted.contains(&port) && (100..200).contains(&port));
            }
        }
    }
}
