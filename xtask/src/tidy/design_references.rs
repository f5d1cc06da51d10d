//! Rule: a reference such as `docs/design/etcd.md#bootstrap` names an existing page and heading.

use super::finding::Finding;
use super::links;
use super::tree::Tree;

const FOLDER: &str = "docs/design/";

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.files() {
        for (index, line) in text.lines().enumerate() {
            for reference in references(line).filter(|reference| !links::exists(tree, FOLDER, reference)) {
                let message = format!("no such page or heading: {FOLDER}{reference}");
                findings.push(Finding::at(path, index + 1, message));
            }
        }
    }
    findings
}

/// The references in a line, relative to [`FOLDER`].
fn references(line: &str) -> impl Iterator<Item = &str> {
    let is_end = |character: char| !character.is_alphanumeric() && !"-_.#".contains(character);
    let words = line.split(FOLDER).skip(1).filter_map(move |rest| rest.split(is_end).next());
    words.map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(reference: &str) -> usize {
        let comments = format!("// See {FOLDER}{reference}.\n/// A fact (`{FOLDER}{reference}`).\n");
        check(&Tree::of(&[("src/lib.rs", &comments), ("docs/design/etcd.md", "## Last copy\n")])).len()
    }

    #[test]
    fn the_folder_its_pages_and_their_headings_pass() {
        for reference in ["", "etcd.md", "etcd.md#last-copy"] {
            assert_eq!(findings(reference), 0, "{reference}");
        }
    }

    #[test]
    fn missing_pages_and_headings_are_reported() {
        for reference in ["etcd", "keys.md#last-copy", "etcd.md#last"] {
            assert_eq!(findings(reference), 2, "{reference}");
        }
    }
}
