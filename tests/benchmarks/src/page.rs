//! Writes a benchmark page and its plots.

use std::path::Path;

use anyhow::Result;

use crate::sample::Sample;

/// A Markdown page with its plots.
pub(crate) struct Page {
    /// The file name.
    pub(crate) name: &'static str,
    pub(crate) markdown: String,
    /// SVG plots by file name. A plot that cannot be rendered is skipped with a warning.
    pub(crate) plots: Vec<(&'static str, Result<String>)>,
}

impl Page {
    /// Writes the page and its plots to `directory`.
    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        std::fs::create_dir_all(directory)?;
        base_fs::write_public(&directory.join(self.name), self.markdown.as_bytes())?;
        for (name, plot) in &self.plots {
            match plot {
                Ok(svg) => base_fs::write_public(&directory.join(name), svg.as_bytes())?,
                Err(error) => println!("warning: cannot render {name}: {error:#}"),
            }
        }
        Ok(())
    }
}

/// Formats a sample as `median unit (minimum to maximum)`.
pub(crate) fn range(sample: &Sample, decimals: usize, unit: &str) -> String {
    let (median, min, max) = (sample.median(), sample.min(), sample.max());
    format!("{median:.decimals$} {unit} ({min:.decimals$} to {max:.decimals$})")
}

/// Formats the ratio of two medians.
pub(crate) fn ratio(sample: &Sample, baseline: &Sample) -> String {
    format!("{:.2}", sample.median() / baseline.median())
}

/// Formats a Markdown table. Every line ends with a newline.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut text = format!("| {} |\n{}|\n", header.join(" | "), "|---".repeat(N));
    for row in rows {
        text.extend(["| ", &row.join(" | "), " |\n"]);
    }
    text
}

/// Asserts that the page in docs/benchmarks equals the one that `render` makes from saved results.
#[cfg(test)]
pub(crate) fn assert_up_to_date(render: fn(&Path) -> Result<Page>) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/benchmarks");
    let page = render(&directory).unwrap();
    assert!(
        std::fs::read_to_string(directory.join(page.name)).unwrap() == page.markdown,
        "{} is out of date; run `cargo run -p benchmarks --features plots -- --output docs/benchmarks render`",
        page.name
    );
}
