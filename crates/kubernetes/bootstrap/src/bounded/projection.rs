//! Reads selected fields from JSON of any size, in bounded memory. No I/O.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// The memory of a value, including spare capacity in its list or map.
const VALUE_BYTES: usize = 2 * size_of::<Value>();
/// The memory that is counted for each map. A map allocates a B-tree node for 11 entries.
const MAP_BYTES: usize = 640;
/// Memory for the metadata of a list, which holds its continue token.
const MAX_METADATA_BYTES: usize = 32 * 1024;

/// A tree of field names. It applies to each item of a list, and a leaf selects a whole value.
#[derive(Debug, Clone, Default)]
struct Fields(BTreeMap<String, Fields>);

/// The fields to read from an object, and the memory that they may take.
#[derive(Debug, Clone)]
pub(crate) struct Projection {
    fields: Fields,
    max_bytes: usize,
}

/// The selected fields of an object.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Projected {
    pub(crate) value: Value,
    /// False if the fields were too large. `value` then has the first of them.
    pub(crate) is_complete: bool,
}

impl Projection {
    /// Selects `paths`, such as `metadata.name`.
    pub(crate) fn new(paths: &[&str], max_bytes: usize) -> Self {
        let mut fields = Fields::default();
        for path in paths {
            let mut parent = &mut fields;
            for name in path.split('.') {
                parent = parent.get_or_insert(name);
            }
        }
        Self { fields, max_bytes }
    }

    /// Also selects the fields that `example` has.
    pub(crate) fn with_fields_of(mut self, example: &Value) -> Self {
        self.fields.add(example);
        self
    }
}

impl Projected {
    /// Returns the string at a JSON pointer, or an empty string.
    pub(crate) fn text(&self, pointer: &str) -> &str {
        self.value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns the list at a JSON pointer, or an empty list.
    pub(crate) fn items(&self, pointer: &str) -> &[Value] {
        self.value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }
}

impl Fields {
    fn get_or_insert(&mut self, name: &str) -> &mut Self {
        self.0.entry(name.to_owned()).or_default()
    }

    /// Returns what is selected within the field `name`, or `None` if that field is skipped.
    fn selection_in(&self, name: &str) -> Option<&Self> {
        // A leaf of the tree selects everything below it.
        if self.0.is_empty() { Some(self) } else { self.0.get(name) }
    }

    fn add(&mut self, example: &Value) {
        match example {
            Value::Object(fields) => {
                for (name, value) in fields {
                    self.get_or_insert(name).add(value);
                }
            }
            Value::Array(items) => items.iter().for_each(|item| self.add(item)),
            _ => {}
        }
    }
}

impl<'de> DeserializeSeed<'de> for &Projection {
    type Value = Projected;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Projected, D::Error> {
        let mut bytes_left = Some(self.max_bytes);
        let value =
            Selector { fields: &self.fields, bytes_left: &mut bytes_left }.deserialize(deserializer)?;
        Ok(Projected { value, is_complete: bytes_left.is_some() })
    }
}

/// Reads one JSON value, and keeps the parts that `fields` selects.
struct Selector<'a> {
    fields: &'a Fields,
    /// `None` once something did not fit. Everything after that is skipped.
    bytes_left: &'a mut Option<usize>,
}

impl Selector<'_> {
    /// Takes `bytes` from the remaining memory. Returns whether they fit.
    fn reserve(&mut self, bytes: usize) -> bool {
        *self.bytes_left = self.bytes_left.and_then(|left| left.checked_sub(bytes));
        self.bytes_left.is_some()
    }
}

impl<'de> DeserializeSeed<'de> for Selector<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Selector<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(mut self, text: &str) -> Result<Value, E> {
        if !self.reserve(text.len()) {
            return Ok(Value::Null);
        }
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Value, A::Error> {
        let mut selected = Vec::new();
        while self.reserve(VALUE_BYTES) {
            match items.next_element_seed(Selector { fields: self.fields, bytes_left: self.bytes_left })? {
                Some(item) => selected.push(item),
                None => return Ok(selected.into()),
            }
        }

        // The memory is used up, but the parser must still get past the remaining items.
        IgnoredAny.visit_seq(items).map(|_| selected.into())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Value, A::Error> {
        let mut selected = Map::new();
        // If this does not fit, the reservations below fail too, and every entry is skipped.
        self.reserve(MAP_BYTES);

        while let Some(name) = entries.next_key::<String>()? {
            if let Some(fields) = self.fields.selection_in(&name)
                && self.reserve(name.len() + 2 * VALUE_BYTES)
            {
                let value = entries.next_value_seed(Selector { fields, bytes_left: self.bytes_left })?;
                selected.insert(name, value);
            } else {
                entries.next_value::<IgnoredAny>()?;
            }
        }
        Ok(selected.into())
    }
}

/// Reads a Kubernetes list. It passes each item to `each`, and returns the list's metadata.
///
/// It visits two levels: the list object as a map, and then its `items` as a sequence.
#[derive(Clone, Copy)]
pub(super) struct List<'a> {
    pub(super) item: &'a Projection,
    /// An aggregated API server may ignore the limit of a request.
    pub(super) max_items: usize,
    pub(super) each: &'a dyn Fn(Projected),
}

impl<'de> DeserializeSeed<'de> for List<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for List<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of objects")
    }

    /// An empty list can have `items: null`.
    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        // The round after the last allowed item must find the end of the list.
        for _ in 0..=self.max_items {
            let Some(item) = items.next_element_seed(self.item)? else { return Ok(Value::Null) };
            (self.each)(item);
        }
        Err(Error::custom("the list has more items than were requested"))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut metadata = Value::Null;
        let mut has_items = false;
        while let Some(name) = entries.next_key::<String>()? {
            match name.as_str() {
                "items" if !has_items => {
                    entries.next_value_seed(self)?;
                    has_items = true;
                }
                // A projection without paths selects every field.
                "metadata" => match entries.next_value_seed(&Projection::new(&[], MAX_METADATA_BYTES))? {
                    Projected { value, is_complete: true } => metadata = value,
                    _ => return Err(Error::custom("the list's continue token is too long")),
                },
                _ => entries.next_value::<IgnoredAny>().map(drop)?,
            }
        }
        Ok(metadata)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![any::<i64>().prop_map(Value::from), "[a-z]{0,900}".prop_map(Value::from)];
        leaf.prop_recursive(4, 200, 12, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..12).prop_map(Value::from),
                prop::collection::btree_map("[a-e]", inner, 0..5).prop_map(|it| json!(it)),
            ]
        })
    }

    #[test]
    fn fields_that_are_not_selected_cost_nothing() {
        let object = json!({"a": "x".repeat(1 << 20), "b": [{"c": 1, "d": vec![0; 100_000]}]});
        let read = Projection::new(&["b.c"], 2048).deserialize(object).unwrap();
        assert_eq!(read, Projected { value: json!({"b": [{"c": 1}]}), is_complete: true });
    }

    proptest! {
        #[test]
        fn a_result_fits_and_is_either_equal_or_marked(value in any_json(), max_bytes in 32..20_000_usize) {
            let read = Projection::new(&[], max_bytes).deserialize(&value).unwrap();
            prop_assert!(read.value.to_string().len() <= max_bytes + 2);
            prop_assert!(!read.is_complete || read.value == value);
        }
    }
}
