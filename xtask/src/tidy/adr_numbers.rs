//! Rule: each ADR has its own number. A merged ADR leaves a gap, so that references stay valid.

use super::finding::Finding;
use super::tree::Tree;

const FOLDER: &str = "docs/decisions/";

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut previous = None;
    let decisions = tree.files().filter_map(|(path, _)| Some((path, path.strip_prefix(FOLDER)?)));
    for (path, name) in decisions.filter(|(_, name)| *name != "README.md") {
        match number(name) {
            None => findings.push(Finding::new(path, "name it NNNN-words-with-hyphens.md")),
            Some(number) if previous == Some(number) => {
                findings.push(Finding::new(path, format!("another ADR has the number {number:04}")));
            }
            number => previous = number,
        }
    }
    findings
}

/// The number of `0001-some-words.md`.
fn number(name: &str) -> Option<u32> {
    let (digits, words) = name.strip_suffix(".md")?.split_once('-')?;
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let well_formed = digits.len() == 4 && !words.is_empty() && words.bytes().all(plain);
    well_formed.then(|| digits.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(names: &[&str]) -> Vec<String> {
        let paths: Vec<_> = names.iter().map(|name| format!("{FOLDER}{name}")).collect();
        let files: Vec<_> = paths.iter().map(|path| (path.as_str(), "")).collect();
        check(&Tree::of(&files)).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn different_numbers_pass() {
        assert!(findings(&["README.md", "0001-one-etcd.md", "0003-three.md"]).is_empty());
    }

    #[test]
    fn duplicates_and_other_names_are_reported() {
        assert_eq!(findings(&["0001-one.md", "0001-other.md"]), ["another ADR has the number 0001"]);
        assert_eq!(findings(&["1-one.md", "Notes.md"]).len(), 2);
    }
}
