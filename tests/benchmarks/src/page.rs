//! Fills the hand-written pages in docs/benchmarks with results.
//!
//! A page marks the place of each table with `<!-- results: NAME -->` and `<!-- end of results -->`.
//! Everything outside the markers stays as it is.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::sample::Sample;
use crate::{files, machine};

const BEGIN: &str = "<!-- results: ";
const END: &str = "<!-- end of results -->";
const NOT_MEASURED: &str = "*Not measured with this version.*";

/// The results that one page shows.
pub(crate) struct Page {
    /// The name of the page and of its JSON file, without an extension.
    name: &'static str,
    /// By the name in the marker.
    blocks: BTreeMap<String, Block>,
    /// SVG plots by file name.
    plots: Vec<(&'static str, Result<String>)>,
}

/// The content between two markers.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Block {
    Text(String),
    Table { header: Vec<String>, rows: Vec<Vec<String>> },
}

impl Page {
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, blocks: BTreeMap::new(), plots: Vec::new() }
    }

    /// Starts the results of the current run. Its block `run` has the conditions, date and machine.
    pub(crate) fn of_this_run(name: &'static str, conditions: &str) -> Self {
        let mut page = Self::new(name);
        page.describe_this_run("run", conditions);
        page
    }

    /// Sets the block `name` to the conditions, date and machine of the current run.
    pub(crate) fn describe_this_run(&mut self, name: &str, conditions: &str) {
        self.text(name, describe_run(conditions, &machine::today(), &machine::describe()));
    }

    /// Reads the results that [`Self::publish`] saved.
    pub(crate) fn saved(name: &'static str) -> Result<Self> {
        let blocks = files::read_json(&files::path(&format!("{name}.json")))?;
        Ok(Self { blocks, ..Self::new(name) })
    }

    pub(crate) fn text(&mut self, name: &str, markdown: impl Into<String>) {
        self.blocks.insert(name.to_owned(), Block::Text(markdown.into()));
    }

    pub(crate) fn table<Row: Into<Vec<String>>>(
        &mut self,
        name: &str,
        header: &[&str],
        rows: impl IntoIterator<Item = Row>,
    ) {
        let header = header.iter().copied().map(str::to_owned).collect();
        let rows = rows.into_iter().map(Into::into).collect();
        self.blocks.insert(name.to_owned(), Block::Table { header, rows });
    }

    /// Adds a plot. One that could not be drawn is skipped with a warning.
    pub(crate) fn plot(&mut self, file: &'static str, svg: Result<String>) {
        self.plots.push((file, svg));
    }

    /// Saves the results as JSON, and updates the page.
    pub(crate) fn publish(&self) -> Result<()> {
        files::write_json(&files::path(&format!("{}.json", self.name)), &self.blocks)?;
        self.render()
    }

    /// Updates the page and its plots. For benchmarks that save their measurements themselves.
    pub(crate) fn render(&self) -> Result<()> {
        let path = files::path(&format!("{}.md", self.name));
        base_fs::write_public(&path, self.fill(&self.read()?)?.as_bytes())?;
        for (file, plot) in &self.plots {
            match plot {
                Ok(svg) => base_fs::write_public(&files::path(file), svg.as_bytes())?,
                Err(error) => println!("warning: cannot render {file}: {error:#}"),
            }
        }
        println!("updated {}", path.display());
        Ok(())
    }

    /// Prints results that are not published.
    pub(crate) fn print(&self) {
        for (name, block) in &self.blocks {
            println!("\n{name}:\n{}", block.markdown());
        }
    }

    fn read(&self) -> Result<String> {
        let path = files::path(&format!("{}.md", self.name));
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Replaces the content between all markers of `markdown`.
    fn fill(&self, markdown: &str) -> Result<String> {
        let page = self.name;
        let mut unused: BTreeSet<&str> = self.blocks.keys().map(String::as_str).collect();
        let mut parts = markdown.split(BEGIN);
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let name = part.split_whitespace().next().unwrap_or_default();
            let (_, prose) =
                part.split_once(END).with_context(|| format!("{page}.md lacks `{END}` after `{name}`"))?;
            let content = self.blocks.get(name).map_or_else(|| NOT_MEASURED.to_owned(), Block::markdown);
            filled.extend([BEGIN, name, " -->\n\n", &content, "\n\n", END, prose]);
            unused.remove(name);
        }
        ensure!(unused.is_empty(), "{page}.md does not show {unused:?}: add `{BEGIN}NAME -->` and `{END}`");
        Ok(filled)
    }
}

impl Block {
    fn markdown(&self) -> String {
        let line = |cells: &Vec<String>| {
            let cells: Vec<_> =
                cells.iter().map(|cell| cell.replace('|', "\\|").replace('\n', " ")).collect();
            format!("| {} |", cells.join(" | "))
        };
        match self {
            Self::Text(text) => text.clone(),
            Self::Table { header, rows } => {
                let mut lines = vec![line(header), "|---".repeat(header.len()) + "|"];
                lines.extend(rows.iter().map(line));
                lines.join("\n")
            }
        }
    }
}

/// Says how, when and where results were measured. `conditions` are whole sentences.
pub(crate) fn describe_run(conditions: &str, day: &str, machine: &str) -> String {
    format!("{conditions}\nMeasured on {day}. Machine: {machine}.")
}

/// Formats a sample as `median unit (minimum to maximum)`, without the range if the measurements are equal.
pub(crate) fn range(sample: &Sample, decimals: usize, unit: &str) -> String {
    sample.summary_with(decimals, &format!(" {unit}"))
}

/// Formats the ratio of two medians.
pub(crate) fn ratio(sample: &Sample, baseline: &Sample) -> String {
    format!("{:.2}", sample.median() / baseline.median())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(name: &str, content: &str) -> String {
        format!("{BEGIN}{name} -->\n\n{content}\n\n{END}")
    }

    #[test]
    fn the_pages_match_their_json_files() {
        let pages = crate::saved_pages().unwrap();
        for page in &pages {
            let markdown = page.read().unwrap();
            let is_current = page.fill(&markdown).unwrap() == markdown;
            assert!(is_current, "{}.md is out of date: run `cargo xtask bench render`", page.name);
        }
        for entry in std::fs::read_dir(files::path("")).unwrap() {
            let path = entry.unwrap().path();
            let has_results = std::fs::read_to_string(&path).unwrap().lines().any(|line| line == END);
            let is_checked = pages.iter().any(|page| path.ends_with(format!("{}.md", page.name)));
            assert_eq!(has_results, is_checked, "{} does not match `saved_pages`", path.display());
        }
    }

    #[test]
    fn only_the_content_between_markers_is_replaced() {
        let mut page = Page::new("demo");
        page.table("times", &["Step", "Time"], [["a|b".to_owned(), "1 s".to_owned()]]);
        let with =
            |times, sizes| format!("A\n{}\nB\n{}\nC\n", marked("times", times), marked("sizes", sizes));
        let table = "| Step | Time |\n|---|---|\n| a\\|b | 1 s |";
        assert_eq!(page.fill(&with("old", "old")).unwrap(), with(table, NOT_MEASURED));
    }

    #[test]
    fn a_missing_marker_is_an_error() {
        let mut page = Page::new("demo");
        page.text("run", "One round.");
        page.fill(&marked("other", "")).unwrap_err();
        page.fill(&format!("{BEGIN}run -->\nProse.\n{}", marked("other", ""))).unwrap_err();
    }
}
