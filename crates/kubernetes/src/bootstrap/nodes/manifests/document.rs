//! Splits a manifest into objects, and reads what identifies each of them. No I/O.
//!
//! The API server gets the original text, so YAML means the same as it does for `kubectl`.

use serde::Deserialize;
use supervisor_runtime::config::HostPort;

const HOST: &str = "${PILOTHOUSE_API_HOST}";
const PORT: &str = "${PILOTHOUSE_API_PORT}";

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Header {
    pub(super) api_version: String,
    pub(super) kind: String,
    pub(super) metadata: Metadata,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Metadata {
    pub(super) name: String,
    pub(super) namespace: Option<String>,
}

/// Returns the documents that hold more than comments, each with the number of its first line.
pub(super) fn split(text: &str) -> Vec<(usize, String)> {
    let mut documents = vec![(1, String::new())];
    for (index, line) in text.split_inclusive('\n').enumerate() {
        match (line.strip_prefix("---"), documents.last_mut()) {
            (Some(rest), _) if rest.trim().is_empty() => documents.push((index + 2, String::new())),
            (Some(rest), _) if rest.starts_with([' ', '\t']) => documents.push((index + 1, rest.to_owned())),
            (_, Some((_, document))) => document.push_str(line),
            _ => {}
        }
    }
    documents
        .retain(|(_, it)| it.lines().map(str::trim).any(|line| !line.is_empty() && !line.starts_with('#')));
    documents
}

/// Replaces the placeholders for the address at which nodes reach the API.
pub(super) fn with_address(text: String, address: Option<&HostPort>) -> Result<String, String> {
    match address {
        Some(it) => Ok(text.replace(HOST, &it.host.to_string()).replace(PORT, &it.port.to_string())),
        None if text.contains(HOST) || text.contains(PORT) => {
            Err("the API has no address for nodes yet; wait for the load balancer, or set nodes.joinAddress"
                .to_owned())
        }
        None => Ok(text),
    }
}

impl Header {
    /// Errors never quote the text, which can hold secrets.
    pub(super) fn parse(text: &str, first_line: usize) -> Result<Self, String> {
        let header: Self = serde_saphyr::from_str(text).map_err(|error| {
            let line = error.location().map_or(1, |it| it.line() as usize);
            format!("this is not a valid YAML object; correct line {}", first_line + line - 1)
        })?;
        if header.kind == "List" {
            return Err("a List is not supported; separate its items with `---`".to_owned());
        }
        if [&header.api_version, &header.kind, &header.metadata.name].iter().any(|it| it.is_empty()) {
            return Err("the object is incomplete; set apiVersion, kind and metadata.name".to_owned());
        }
        Ok(header)
    }

    /// Returns a text that is the same for all versions of an object.
    pub(super) fn identity(&self) -> String {
        let group = self.api_version.split('/').next().unwrap_or_default();
        let namespace = self.metadata.namespace.as_deref().unwrap_or("default");
        format!("{group}/{}/{namespace}/{}", self.kind, self.metadata.name)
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
    fn only_separators_split_a_manifest() {
        let text = "# c\n---\na: |\n  ---\n--- # c\r\nb: 1\n---\n\n--- {c: 2}\n---";
        let expected = [(3, "a: |\n  ---\n"), (5, " # c\r\nb: 1\n"), (9, " {c: 2}\n")];
        assert_eq!(split(text), expected.map(|(line, it)| (line, it.to_owned())));
    }

    #[test]
    fn an_error_has_the_line_but_not_its_content() {
        let error = Header::parse("kind: Secret\nmetadata: hunter2\n", 10).unwrap_err();
        assert_eq!(error, "this is not a valid YAML object; correct line 11");
    }
}
