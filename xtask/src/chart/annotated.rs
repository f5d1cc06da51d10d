//! Reads the descriptions in values.yaml, and the rules in value-rules.yaml. No I/O.
//!
//! `# -- text` describes the key below it. The text may continue on further comment lines.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use serde_json::Value;

/// The description of a key, and its entry in value-rules.yaml.
#[derive(Debug, Default, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Annotation {
    /// The text after `# -- `, joined into one line.
    #[serde(skip)]
    pub(crate) description: String,
    pub(crate) schema: BTreeMap<String, Value>,
    /// The class of a change.
    pub(crate) change: String,
    /// Only the explorer reads this.
    needs_consent: bool,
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
        Ok(Self { values, keys: reader.keys })
    }

    /// Adds the text of value-rules.yaml. Fails for a rule whose value does not exist.
    pub(crate) fn with_rules(mut self, rules: &str) -> Result<Self> {
        let rules: BTreeMap<String, Annotation> =
            serde_saphyr::from_str(rules).context("cannot parse value-rules.yaml")?;
        for (path, rule) in rules {
            let Some((_, annotation)) = self.keys.iter_mut().find(|(key, _)| *key == path) else {
                bail!("value-rules.yaml has a rule for {path}, which is not in values.yaml");
            };
            *annotation = Annotation { description: std::mem::take(&mut annotation.description), ..rule };
        }
        Ok(self)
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
}

impl Reader {
    fn line(&mut self, line: &str) -> Result<()> {
        let content = line.trim_start();
        let indentation = line.len() - content.len();
        if let Some(comment) = content.strip_prefix('#') {
            self.comment(comment.trim_start());
            return Ok(());
        }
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

    fn comment(&mut self, comment: &str) {
        if let Some(description) = comment.strip_prefix("-- ") {
            let description = description.to_owned();
            self.pending = Some(Annotation { description, ..Annotation::default() });
        } else if let Some(Annotation { description, .. }) = &mut self.pending {
            *description = format!("{description} {comment}");
        }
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
            "# A title.\n\n# -- How many,\n# at most.\nsize: 3\nouter:\n  # -- Inner.\n  inner: {a: 1}\nlast: x\n",
        )
        .unwrap();
        let read = read.with_rules("size: {schema: {enum: [1, 3]}}").unwrap();
        let size = read.annotation("size").unwrap();
        assert_eq!(size.description, "How many, at most.");
        assert_eq!(size.schema["enum"], serde_json::json!([1, 3]));
        assert_eq!(read.annotation("outer.inner").unwrap().description, "Inner.");
        assert_eq!(read.annotation("last"), Some(&Annotation::default()));
        assert_eq!(read.default("outer.inner.a"), Some(&serde_json::json!(1)));
    }

    #[test]
    fn a_rule_without_a_value_is_rejected() {
        let error = Annotated::parse("# -- A.\na: x\n").unwrap().with_rules("b: {change: safe}").unwrap_err();
        assert!(error.to_string().contains("rule for b"), "{error}");
    }

    #[test]
    fn annotation_without_a_key_is_rejected() {
        let error = format!("{:#}", Annotated::parse("# -- Nothing.\n\nsize: 3\n").unwrap_err());
        assert!(error.contains("line 2"), "{error}");
    }
}
