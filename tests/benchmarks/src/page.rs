//! A page and its pictures, on their way to the documentation.

use std::path::Path;

use anyhow::Result;

use crate::sample::Sample;

/// What is written.
pub(crate) struct Page {
    /// Its file name.
    pub(crate) name: &'static str,
    /// Its text.
    pub(crate) markdown: String,
    /// SVG plots by file name. A plot that cannot be rendered is skipped with a warning.
    pub(crate) pictures: Vec<(&'static str, Result<String>)>,
}

impl Page {
    /// Writes page and pictures below `directory`.
    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        let pictures = directory.join("pictures");
        std::fs::create_dir_all(&pictures)?;
        base_fs::write_public(&directory.join(self.name), self.markdown.as_bytes())?;
        for (name, picture) in &self.pictures {
            match picture {
                Ok(svg) => base_fs::write_public(&pictures.join(name), svg.as_bytes())?,
                Err(error) => println!("warning: cannot render {name}: {error:#}"),
            }
        }
        Ok(())
    }
}

/// `median unit (least to most)`.
pub(crate) fn range(sample: &Sample, decimals: usize, unit: &str) -> String {
    let (median, least, most) = (sample.median(), sample.least(), sample.most());
    format!("{median:.decimals$} {unit} ({least:.decimals$} to {most:.decimals$})")
}
