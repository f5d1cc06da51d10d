//! Extracts the code blocks of the manual, so that tests run exactly what users paste.
//!
//! The manual is README.md and the pages directly in docs. A block that a test uses has the line
//! `<!-- test: NAME -->` above it. Pass the name as a literal, so that `cargo xtask tidy` finds it.

use std::fs;
use std::path::{Path, PathBuf};

/// The root of the repository, where the README's commands are run.
#[must_use]
pub fn repository_root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.ancestors().nth(2).expect("the harness is in tests/harness").to_owned()
}

/// Returns the contents of the block with this marker. Panics unless there is exactly one.
#[must_use]
pub fn manual_block(marker: &str) -> String {
    let [block] = manual_blocks(marker);
    block
}

/// Returns the contents of all blocks with this marker, in their order. Panics unless there are `N`.
#[must_use]
pub fn manual_blocks<const N: usize>(marker: &str) -> [String; N] {
    let mut found = Vec::new();
    for page in pages() {
        let markdown = fs::read_to_string(page).unwrap();
        let selected = blocks(&markdown).into_iter().filter(|block| block.marker == Some(marker));
        found.extend(selected.map(|block| block.text));
    }

    let count = found.len();
    found.try_into().unwrap_or_else(|_| panic!("the manual has {count} blocks marked {marker}, not {N}"))
}

fn pages() -> Vec<PathBuf> {
    let root = repository_root();
    let mut pages: Vec<_> = root.join("docs").read_dir().unwrap().map(|it| it.unwrap().path()).collect();
    pages.retain(|path| path.extension().is_some_and(|it| it == "md"));
    pages.sort();
    pages.insert(0, root.join("README.md"));
    pages
}

#[derive(Debug, PartialEq)]
struct Block<'a> {
    marker: Option<&'a str>,
    language: &'a str,
    /// Without the indentation of a surrounding list.
    text: String,
}

fn blocks(markdown: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut marker = None;
    let mut lines = markdown.lines();
    while let Some(line) = lines.next() {
        let content = line.trim();
        if let Some(language) = content.strip_prefix("```") {
            let indentation = &line[..line.len() - line.trim_start().len()];
            let body = lines.by_ref().take_while(|it| it.trim() != "```");
            let text = body.flat_map(|it| [it.trim_prefix(indentation), "\n"]).collect();
            blocks.push(Block { marker, language, text });
        }
        if !content.is_empty() {
            marker = content.strip_circumfix("<!-- test: ", " -->");
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `cargo xtask tidy` checks that a test names each marker.
    #[test]
    fn every_shell_block_in_the_readme_is_run_by_a_test() {
        for block in blocks(include_str!("../../../README.md")) {
            let is_shell = matches!(block.language, "sh" | "bash" | "shell" | "console");
            assert!(
                !is_shell || block.marker.is_some(),
                "this block needs a <!-- test: NAME --> line and a test that runs it:\n{}",
                block.text
            );
        }
    }

    #[test]
    fn a_marker_applies_only_to_the_block_that_directly_follows_it() {
        let markdown = "<!-- test: a -->\n\n```sh\none\ntwo\n```\n```sh\nthree\n```\n\
                        <!-- test: b -->\n```text\noutput\n```\n<!-- test: c -->\nProse.\n```bash\nfour\n```\n";
        let block = |marker, language, text: &str| Block { marker, language, text: text.to_owned() };
        assert_eq!(
            blocks(markdown),
            [
                block(Some("a"), "sh", "one\ntwo\n"),
                block(None, "sh", "three\n"),
                block(Some("b"), "text", "output\n"),
                block(None, "bash", "four\n"),
            ]
        );
    }

    #[test]
    fn a_block_in_a_list_loses_only_the_indentation_of_the_list() {
        let markdown = "1. Step:\n\n   <!-- test: a -->\n   ```yaml\n   one:\n\n     two: 2\n   ```\n";
        let text = "one:\n\n  two: 2\n".to_owned();
        assert_eq!(blocks(markdown), [Block { marker: Some("a"), language: "yaml", text }]);
    }

    #[test]
    #[should_panic(expected = "the manual has 0 blocks marked missing, not 1")]
    fn another_number_of_blocks_fails_the_test() {
        drop(manual_block("missing"));
    }
}
