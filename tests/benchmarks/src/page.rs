//! Fills docs/benchmarks.md with the saved results.
//!
//! The page marks the place of each block with `<!-- results: NAME -->` and `<!-- end of results -->`.
//! Everything outside the markers stays as it is.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::{conformance, results, tables};

const END: &str = "<!-- end of results -->";

pub(crate) fn render() -> Result<()> {
    let (_, filled) = current_and_filled()?;
    base_fs::write_public(&path(), filled.as_bytes())?;
    println!("updated {}", path().display());
    Ok(())
}

fn path() -> PathBuf {
    test_harness::repository_root().join("docs/benchmarks.md")
}

fn current_and_filled() -> Result<(String, String)> {
    let mut saved = BTreeMap::new();
    for benchmark in tables::benchmarks() {
        saved.insert(benchmark, results::read(benchmark)?);
    }
    let blocks = [
        ("machine", tables::machines(&saved)),
        ("compared", tables::compared(&saved)),
        ("proxy", tables::proxy(&saved)),
        ("alone", tables::alone(&saved)),
        ("conformance", conformance::summary()?),
    ];

    let current =
        std::fs::read_to_string(path()).with_context(|| format!("cannot read {}", path().display()))?;
    let filled = blocks.iter().try_fold(current.clone(), |page, (name, block)| fill(&page, name, block))?;
    Ok((current, filled))
}

/// Replaces the block `name` of a page.
fn fill(page: &str, name: &str, block: &str) -> Result<String> {
    let begin = format!("<!-- results: {name} -->");
    let (before, rest) = page.split_once(&begin).with_context(|| format!("the page lacks `{begin}`"))?;
    let (_, after) = rest
        .split_once(END)
        .filter(|(old, _)| !old.contains("<!--"))
        .with_context(|| format!("the page lacks `{END}` after `{begin}`"))?;
    Ok(format!("{before}{begin}\n\n{block}\n\n{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(name: &str, block: &str) -> String {
        format!("<!-- results: {name} -->\n\n{block}\n\n{END}")
    }

    #[test]
    fn the_page_matches_the_saved_results() {
        let (current, filled) = current_and_filled().unwrap();
        assert!(current == filled, "docs/benchmarks.md is out of date: run `cargo xtask bench render`");
    }

    #[test]
    fn only_the_named_block_is_replaced() {
        let page = |times| format!("A\n{}\nB\n{}\nC\n", marked("times", times), marked("sizes", "old"));
        assert_eq!(fill(&page("old"), "times", "new").unwrap(), page("new"));
    }

    #[test]
    fn a_missing_marker_is_an_error() {
        fill(&marked("sizes", ""), "times", "").unwrap_err();
        fill(&format!("<!-- results: times -->\nProse.\n{}", marked("sizes", "")), "times", "").unwrap_err();
    }
}
