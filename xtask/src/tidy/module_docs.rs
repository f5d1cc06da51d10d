//! Rule: every Rust file starts with a module comment.

use super::finding::Finding;
use super::tree::Tree;

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let undocumented =
        tree.rust_files().filter(|(_, text)| !text.starts_with("//!") && !text.starts_with("#![doc = "));
    undocumented
        .map(|(path, _)| Finding::at(path, 1, "add a `//!` comment that says what the module is for"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> usize {
        check(&Tree::of(&[("a.rs", text), ("a.md", "no comment needed")])).len()
    }

    #[test]
    fn the_comment_must_come_first() {
        assert_eq!(findings("//! Parses a.\n\nfn a() {}\n"), 0);
        assert_eq!(findings("fn a() {}\n"), 1);
        assert_eq!(findings("#![allow(dead_code)]\n//! Parses a.\n"), 1);
    }
}
