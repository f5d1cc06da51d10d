//! Rule: the name of a file or folder says what is inside.

use super::finding::Finding;
use super::tree::Tree;

const BANNED: [&str; 8] = ["util", "utils", "helper", "helpers", "common", "manager", "misc", "shared"];

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, _) in tree.files() {
        for element in path.split('/') {
            let stem = element.split_once('.').map_or(element, |(stem, _)| stem);
            if BANNED.contains(&stem) {
                findings
                    .push(Finding::new(path, format!("`{stem}` is too vague: name it after its content")));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vague_names_of_files_and_folders_are_reported() {
        let tree = Tree::of(&[
            ("crates/one/src/utils.rs", ""),
            ("crates/common/src/lib.rs", ""),
            ("crates/one/src/manager.rs", ""),
        ]);
        assert_eq!(check(&tree).len(), 3);
    }

    #[test]
    fn longer_names_that_contain_these_words_pass() {
        let tree =
            Tree::of(&[("bin/controller-manager-supervisor/src/main.rs", ""), ("docs/utilities.md", "")]);
        assert_eq!(check(&tree), []);
    }
}
