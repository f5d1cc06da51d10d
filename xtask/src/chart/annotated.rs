//! Parses the comments in values.yaml. No I/O.
//!
//! - `# -- text` describes the key below it. The text may continue on further comment lines.
//! - `# @schema {...}` adds JSON Schema keywords to the key below it. It ends at its last brace.
//!   These keywords are not part of JSON Schema:
//!   - `is: NAME` selects a format from formats.yaml, and `or: [...]` lists other valid values.
//!   - `like: PATH` reuses the schema of another value.
//!   - `open` allows any keys in a map: `open: true`, or the type of its values, such as `open: string`.
//!     A value in upstream-types.json takes only the fields of its type.
//!   - `notNull: true` rejects null, with which Helm would remove the default.
//! - `# @change CLASS. text` says what a change of the value does to a running cluster. It comes last,
//!   and the text may continue on further comment lines.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use serde_json::Value;

/// The comments above a key.
#[derive(Debug, Default, Clone, PartialEq)]
pub(crate) struct Annotation {
    /// The text after `# -- `, joined into one line.
    pub(crate) description: String,
    /// The object after `# @schema `.
    pub(crate) schema: BTreeMap<String, Value>,
    /// The text after `# @change `, joined into one line.
    pub(crate) change: String,
}

/// A chart's default values and their annotations.
#[derive(Debug)]
pub(crate) struct Annotated {
    pub(crate) values: Value,
    /// Paths such as `etcd.image.tag` in the file's order, with their annotations.
    pub(crate) keys: Vec<(String, Annotation)>,
}

impl Annotated {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let values = serde_saphyr::from_str(text).context("values.yaml is not valid YAML")?;
        let mut reader = Reader::default();
        for (number, line) in text.lines().enumerate() {
            reader.line(line).with_context(|| format!("values.yaml, line {}", number + 1))?;
        }
        reader.closed().context("values.yaml, at its end")?;
        Ok(Self { values, keys: reader.keys })
    }

    pub(crate) fn annotation(&self, path: &str) -> Option<&Annotation> {
        self.keys.iter().find(|(key, _)| key == path).map(|(_, annotation)| annotation)
    }

    /// The default of a key.
    pub(crate) fn default(&self, path: &str) -> Option<&Value> {
        path.split('.').try_fold(&self.values, |value, key| value.get(key))
    }
}

#[derive(Default)]
struct Reader {
    keys: Vec<(String, Annotation)>,
    /// The keys that enclose the current line, with their indentation.
    above: Vec<(usize, String)>,
    pending: Option<Annotation>,
    /// The text of an unfinished `@schema` object.
    schema: Option<String>,
}

impl Reader {
    fn line(&mut self, line: &str) -> Result<()> {
        let content = line.trim_start();
        let indentation = line.len() - content.len();
        if let Some(comment) = content.strip_prefix('#') {
            return self.comment(comment.trim_start());
        }
        self.closed()?;
        let Some((key, _)) = content.split_once(':').filter(|(key, _)| is_key(key)) else {
            if self.pending.is_some() {
                bail!("the annotation belongs to no value; put it directly above a key");
            }
            return Ok(());
        };
        self.above.retain(|(outer, _)| *outer < indentation);
        self.above.push((indentation, key.to_owned()));
        let path = self.above.iter().map(|(_, key)| key.as_str()).collect::<Vec<_>>().join(".");
        self.keys.push((path, self.pending.take().unwrap_or_default()));
        Ok(())
    }

    fn comment(&mut self, comment: &str) -> Result<()> {
        if let Some(begun) = self.schema.take() {
            return self.schema(format!("{begun} {comment}"));
        }
        if let Some(description) = comment.strip_prefix("-- ") {
            let description = description.to_owned();
            self.pending = Some(Annotation { description, ..Annotation::default() });
        } else if let Some(schema) = comment.strip_prefix("@schema ") {
            return self.schema(schema.to_owned());
        } else if let Some(change) = comment.strip_prefix("@change ") {
            change.clone_into(&mut self.pending.get_or_insert_default().change);
        } else if let Some(Annotation { description, change, .. }) = &mut self.pending {
            let text = if change.is_empty() { description } else { change };
            *text = format!("{text} {comment}");
        }
        Ok(())
    }

    /// Parses the object once all its braces are closed.
    fn schema(&mut self, text: String) -> Result<()> {
        if text.matches('{').count() > text.matches('}').count() {
            self.schema = Some(text);
            return Ok(());
        }
        let schema = serde_saphyr::from_str(&text).context("@schema is not followed by a YAML object")?;
        self.pending.get_or_insert_default().schema = schema;
        Ok(())
    }

    fn closed(&self) -> Result<()> {
        if self.schema.is_some() {
            bail!("the object after @schema is not closed");
        }
        Ok(())
    }
}

fn is_key(key: &str) -> bool {
    !key.is_empty() && key.chars().all(|character| character.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_belong_to_the_next_key() {
        let read = Annotated::parse(
            "# A title.\n\n# -- How many,\n# at most.\n# @schema {enum: [1, 3]}\nsize: 3\nouter:\n  # -- Inner.\n  inner: {a: 1}\nlast: x\n",
        )
        .unwrap();
        let size = read.annotation("size").unwrap();
        assert_eq!(size.description, "How many, at most.");
        assert_eq!(size.schema["enum"], serde_json::json!([1, 3]));
        assert_eq!(read.annotation("outer.inner").unwrap().description, "Inner.");
        assert_eq!(read.annotation("last"), Some(&Annotation::default()));
        assert_eq!(read.default("outer.inner.a"), Some(&serde_json::json!(1)));
    }

    #[test]
    fn schema_may_span_several_lines() {
        let read =
            Annotated::parse("# -- A.\n# @schema {enum: [\n#   left,\n#   right],\n#   like: b}\na: x\n")
                .unwrap();
        let annotation = read.annotation("a").unwrap();
        assert_eq!(annotation.schema["enum"], serde_json::json!(["left", "right"]));
        assert_eq!(annotation.description, "A.");
        for open in ["# -- A.\n# @schema {enum: [x]\na: x\n", "# -- A.\n# @schema {enum: [x]\n"] {
            let error = format!("{:#}", Annotated::parse(open).unwrap_err());
            assert!(error.contains("not closed"), "{error}");
        }
    }

    #[test]
    fn annotation_without_a_key_is_rejected() {
        let error = format!("{:#}", Annotated::parse("# -- Nothing.\n\nsize: 3\n").unwrap_err());
        assert!(error.contains("line 2"), "{error}");
    }
}
