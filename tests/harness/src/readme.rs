//! Extracts the command blocks of README.md, so that tests run exactly what users paste.

use std::path::{Path, PathBuf};

const README: &str = include_str!("../../../README.md");

/// The root of the repository, where the README's commands are run.
#[must_use]
pub fn repository_root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.ancestors().nth(2).expect("the harness is in tests/harness").to_owned()
}

/// Returns the contents of the fenced `sh` block after `<!-- test: MARKER -->` in README.md.
///
/// Panics unless exactly one block has that marker.
#[must_use]
pub fn readme_block(marker: &str) -> String {
    let mut blocks = shell_blocks(README);
    blocks.retain(|block| block.marker == Some(marker));
    assert_eq!(blocks.len(), 1, "README.md needs exactly one sh block after <!-- test: {marker} -->");
    blocks.remove(0).commands
}

#[derive(Debug, PartialEq)]
struct Block<'a> {
    marker: Option<&'a str>,
    commands: String,
}

fn shell_blocks(markdown: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut marker = None;
    let mut lines = markdown.lines();
    while let Some(line) = lines.next().map(str::trim) {
        if let Some(language) = line.strip_prefix("```") {
            let body = lines.by_ref().take_while(|line| line.trim() != "```");
            let commands = body.flat_map(|line| [line, "\n"]).collect();
            if matches!(language, "sh" | "bash" | "shell" | "console") {
                blocks.push(Block { marker, commands });
            }
        }
        if !line.is_empty() {
            marker = line.strip_prefix("<!-- test: ").and_then(|rest| rest.strip_suffix(" -->"));
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The smoke suite runs `quick-start`, the hosted suite runs `connect` and `install`, the install
    /// suite runs `cargo-install`, and `.ci/run` runs `test`.
    #[test]
    fn every_shell_block_in_the_readme_is_run_by_a_test() {
        let mut markers: Vec<_> = shell_blocks(README).iter().map(|block| block.marker).collect();
        markers.sort_unstable();
        assert_eq!(
            markers,
            [Some("cargo-install"), Some("connect"), Some("install"), Some("quick-start"), Some("test")],
            "each sh block in README.md needs its own <!-- test: MARKER --> line and a test that runs it"
        );
    }

    #[test]
    fn a_marker_applies_only_to_the_block_that_directly_follows_it() {
        let markdown = "<!-- test: a -->\n\n```sh\none\ntwo\n```\n```sh\nthree\n```\n\
                        <!-- test: b -->\n```text\noutput\n```\n<!-- test: c -->\nProse.\n```bash\nfour\n```\n";
        let block = |marker, commands: &str| Block { marker, commands: commands.to_owned() };
        assert_eq!(
            shell_blocks(markdown),
            [block(Some("a"), "one\ntwo\n"), block(None, "three\n"), block(None, "four\n")]
        );
    }
}
