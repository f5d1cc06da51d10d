//! Splits a manifest into objects, and combines the definitions of one object. No I/O.

use std::borrow::Cow;

use serde::de::IgnoredAny;
use supervisor_runtime::config::HostPort;

use super::yaml::{Node, YamlError};
use crate::reconcile::desired::{Desired, short_hash};

const HOST: &str = "${PILOTHOUSE_API_HOST}";
const PORT: &str = "${PILOTHOUSE_API_PORT}";

/// Why a document does not result in an object that can be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum DocumentError {
    #[error("the API has no address for nodes yet; wait for the load balancer, or set nodes.joinAddress")]
    NoAddress,
    #[error(transparent)]
    Yaml(#[from] YamlError),
    #[error("an object is incomplete; set apiVersion, kind and metadata.name")]
    Incomplete,
    #[error(
        "{object} has another value for {field} in {file}, line {line}, than in {earlier_files}; make the \
         files agree"
    )]
    Conflict { object: String, field: String, file: String, line: usize, earlier_files: String },
}

/// Where a document comes from.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Origin {
    /// The source and key, for messages.
    pub(super) file: String,
    pub(super) is_secret: bool,
    /// The namespace for objects that have none.
    pub(super) namespace: Option<String>,
}

/// What one document or list item says about an object.
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) origin: Origin,
    pub(super) line: usize,
    pub(super) api_version: String,
    pub(super) kind: String,
    /// Has no meaning for a cluster-scoped kind.
    pub(super) namespace: String,
    pub(super) name: String,
    /// The key in the record of applied definitions. If a new version computed it differently, an
    /// upgrade would apply all objects again, and overwrite the tenant's edits.
    pub(super) hash: String,
    /// The object without its namespace. It is emptied to save memory while no request needs it.
    pub(super) body: String,
}

/// Returns the YAML documents or JSON objects, each with the number of its first line.
pub(super) fn split(mut rest: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut next_line = 1;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let (end, next) = first_document(rest);
        let document = (next_line, &rest[..end]);
        next_line += rest[..next].matches('\n').count();
        rest = &rest[next..];
        Some(document)
    })
}

/// Returns the offsets at which the first document ends and the second starts.
fn first_document(text: &str) -> (usize, usize) {
    // JSON objects can follow each other without a separator.
    let mut json = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    if matches!(json.next(), Some(Ok(_))) {
        let rest = text[json.byte_offset()..].trim_start();
        if rest.starts_with('{') {
            return (json.byte_offset(), text.len() - rest.len());
        }
    }

    // YAML documents are separated by `---`. The rest of that line belongs to the next document.
    let mut end = 0;
    for line in text.split_inclusive('\n') {
        match line.strip_prefix("---") {
            Some(rest) if rest.trim().is_empty() => return (end, end + line.len()),
            Some(rest) if rest.starts_with([' ', '\t', '#']) => return (end, end + "---".len()),
            _ => end += line.len(),
        }
    }
    (end, end)
}

/// Replaces the placeholders for the address at which nodes reach the API.
pub(super) fn with_address<'a>(
    text: &'a str,
    address: Option<&HostPort>,
) -> Result<Cow<'a, str>, DocumentError> {
    if !text.contains(HOST) && !text.contains(PORT) {
        return Ok(text.into());
    }
    let address = address.ok_or(DocumentError::NoAddress)?;
    Ok(text.replace(HOST, &address.host.to_string()).replace(PORT, &address.port.to_string()).into())
}

/// Returns the object of a document, or the items of its list.
pub(super) fn parse(text: &str, origin: &Origin, line: usize) -> Result<Vec<Definition>, DocumentError> {
    let mut definitions = Vec::new();
    add_objects(Node::parse(text, line)?, Some(text.trim_end()), origin, line, &mut definitions)?;
    Ok(definitions)
}

/// Adds the definition of `node`, or those of its items if it is a list. Their API version and kind default
/// to those that the list implies. Only the outermost node has a text of its own.
fn add_objects(
    mut node: Node,
    own_text: Option<&str>,
    origin: &Origin,
    line: usize,
    definitions: &mut Vec<Definition>,
) -> Result<(), DocumentError> {
    let api_version = node.text(&["apiVersion"]);
    let kind = node.text(&["kind"]);
    let list = kind.strip_suffix("List").and_then(|item_kind| Some((item_kind, node.remove(&["items"])?)));
    let Some((item_kind, items)) = list else {
        if !node.is_null() {
            definitions.push(define(node, own_text, origin, line)?);
        }
        return Ok(());
    };

    for item in if let Node::List(items) = items { items } else { vec![items] } {
        let mut item = item.expand(line)?;
        item.set_default("apiVersion", &api_version);
        item.set_default("kind", item_kind);
        add_objects(item, None, origin, line, definitions)?;
    }
    Ok(())
}

/// Returns the definition of one object. Its hash covers `own_text`, the source of its document. A
/// list item has no such text, so its parsed form is hashed.
fn define(
    mut node: Node,
    own_text: Option<&str>,
    origin: &Origin,
    line: usize,
) -> Result<Definition, DocumentError> {
    let api_version = node.text(&["apiVersion"]);
    let kind = node.text(&["kind"]);
    let name = node.text(&["metadata", "name"]);
    if api_version.is_empty() || kind.is_empty() || name.is_empty() {
        return Err(DocumentError::Incomplete);
    }

    let mut hash = own_text.map_or_else(|| short_hash(&node.to_string()), short_hash);
    let own_namespace = node.remove(&["metadata", "namespace"]).map(|it| it.text(&[]));
    let namespace = match (own_namespace.filter(|it| !it.is_empty()), &origin.namespace) {
        (Some(namespace), _) => namespace,
        // The same text stands for another object once the source's namespace changes.
        (None, Some(namespace)) => {
            hash = short_hash(&format!("{hash}{namespace}"));
            namespace.clone()
        }
        (None, None) => "default".to_owned(),
    };

    let mut body = node.to_string();
    body.shrink_to_fit();
    Ok(Definition { origin: origin.clone(), line, api_version, kind, namespace, name, hash, body })
}

/// Returns one body with the fields of all definitions. Within a file, the last value wins as it
/// does with `kubectl`. Different files must agree.
pub(super) fn combine(definitions: &[&Definition]) -> Result<String, DocumentError> {
    if let [only] = definitions {
        return Ok(only.body.clone());
    }

    let mut combined = Node::Map(Vec::new());
    for in_file in definitions.chunk_by(|a, b| a.origin == b.origin) {
        let mut node = Node::Map(Vec::new());
        for definition in in_file {
            node.merge(Node::parse(&definition.body, definition.line)?);
        }

        if let Some(field) = combined.merge(node) {
            let Definition { kind, name, origin, line, .. } = in_file[0];
            let earlier = definitions.iter().take_while(|it| it.origin != *origin);
            let mut earlier: Vec<&str> = earlier.map(|it| it.origin.file.as_str()).collect();
            earlier.dedup();
            return Err(DocumentError::Conflict {
                object: format!("{kind} {name}"),
                field,
                file: origin.file.clone(),
                line: *line,
                earlier_files: earlier.join(" or "),
            });
        }
    }
    Ok(combined.to_string())
}

impl Definition {
    /// Returns what is the same for all definitions of an object.
    pub(super) fn identity(&self, is_namespaced: bool) -> [&str; 4] {
        // For the core group, this is `v1`, which is its only version.
        let group = self.api_version.split('/').next().unwrap_or_default();
        [group, &self.kind, if is_namespaced { &self.namespace } else { "default" }, &self.name]
    }

    /// Returns the same object among those that cluster-bootstrap creates or deletes.
    pub(super) fn find_in<'a>(&self, managed: &'a [Desired]) -> Option<&'a Desired> {
        managed.iter().find(|it| {
            it.name == self.name
                && it.resource.kind() == self.kind
                && it.resource.api_version() == self.api_version
                && it.namespace.is_none_or(|namespace| namespace == self.namespace)
        })
    }

    /// Returns whether other objects may need this one.
    pub(super) fn is_prerequisite(&self) -> bool {
        ["Namespace", "CustomResourceDefinition"].contains(&self.kind.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_and_the_ends_of_json_objects_split_a_manifest() {
        let text = "a: |\n  ---\n--- # c\r\nb: 1\n---\n{}\n{}\n--- {c: 2}\n---";
        let expected =
            [(1, "a: |\n  ---\n"), (3, " # c\r\nb: 1\n"), (6, "{}"), (7, "{}\n"), (8, " {c: 2}\n")];
        assert_eq!(split(text).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn empty_documents_and_lists_have_no_objects() {
        for text in ["", "# c\n", "null", "kind: List\nitems:\n", "{kind: List, items: []}"] {
            assert!(parse(text, &Origin::default(), 1).unwrap().is_empty(), "{text}");
        }
    }

    #[test]
    fn a_list_may_fill_a_file_and_its_items_keep_their_hashes() {
        let item = "{apiVersion: v1, kind: ConfigMap, metadata: {name: 'a'}, data: {DATA}}";
        let data: Vec<_> = (0..200).map(|number| format!("k{number}: 'yes'")).collect();
        let item = item.replace("DATA", &data.join(", "));
        let list = format!("items:\n{}kind: List\n", format!("- {item}\n").repeat(3000));
        assert!(list.len() > 7 << 20);

        let found = parse(&list, &Origin::default(), 1).unwrap();
        let tree = define(Node::parse(&item, 1).unwrap(), None, &Origin::default(), 1).unwrap();
        assert_eq!((found.len(), &found[2999].hash, &found[2999].body), (3000, &tree.hash, &tree.body));
    }

    #[test]
    fn the_hash_and_the_identity_in_the_record_are_stable() {
        let text = "apiVersion: v1\nkind: Secret\nmetadata: {name: a} # c";
        let found = parse(&format!("{text}\n"), &Origin::default(), 1).unwrap().remove(0);
        assert_eq!(found.hash, short_hash(text));
        assert_eq!(found.identity(true), ["v1", "Secret", "default", "a"]);
    }

    #[test]
    fn files_add_to_an_object_but_must_agree() {
        let of = |file: &str, labels: &str| {
            let text =
                format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: a, labels: {labels}}}}}");
            parse(&text, &Origin { file: file.to_owned(), ..Origin::default() }, 1).unwrap().remove(0)
        };
        let with = |file, labels| combine(&[&of("first", "{a: 'x'}"), &of(file, labels)]);

        assert!(with("second", "null").unwrap().contains(r#"{a: "x",}"#));
        assert!(with("second", "{a: x, b: z}").unwrap().contains("{a: x,b: z,}"));
        assert!(with("second", "{a: z}").unwrap_err().to_string().contains(".metadata.labels.a in second"));
        assert!(with("first", "{a: z}").unwrap().contains("{a: z,}"));
    }
}
