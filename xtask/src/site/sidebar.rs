//! Derives the site's sidebar from the documentation index, so that pages are listed in one place.

use std::fmt::Write as _;

use anyhow::{Result, ensure};

use crate::tidy::{Tree, has_extension, resolve_link};

const INDEX: &str = "docs/README.md";

pub(super) struct Sidebar {
    /// mdBook's SUMMARY.md.
    pub(super) summary: String,
    /// Paths relative to the checkout.
    pub(super) pages: Vec<String>,
}

impl Sidebar {
    /// Each list in the index becomes a part. The README of a folder in docs also brings the other
    /// pages of that folder, in the order of its links. Fails if a page in docs is left out.
    pub(super) fn of(tree: &Tree) -> Result<Self> {
        let documents =
            || tree.files().filter(|(path, _)| path.starts_with("docs/") && has_extension(path, "md"));
        let mut summary = format!("[Overview](README.md)\n[All pages and terms]({INDEX})\n");
        let mut pages = vec!["README.md".to_owned(), INDEX.to_owned()];

        let mut heading = None;
        for line in tree.text(INDEX).unwrap_or_default().lines() {
            heading = line.strip_prefix("## ").or(heading);
            let Some((title, link)) = list_item(line) else { continue };
            if let Some(heading) = heading.take() {
                writeln!(summary, "\n# {heading}\n")?;
            }

            let (page, _) = resolve_link(INDEX, link);
            writeln!(summary, "- [{title}]({page})")?;

            if let Some(folder) = page.strip_suffix("README.md") {
                let readme = tree.text(&page).unwrap_or_default();
                let mut children: Vec<_> =
                    documents().filter(|(path, _)| path.starts_with(folder) && *path != page).collect();
                children.sort_by_key(|(path, _)| {
                    readme.find(&path.replacen(folder, "](", 1)).unwrap_or(usize::MAX)
                });
                for (path, text) in children {
                    let title = text.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(path);
                    writeln!(summary, "  - [{title}]({path})")?;
                    pages.push(path.to_owned());
                }
            }
            pages.push(page);
        }

        for (path, _) in documents() {
            ensure!(pages.iter().any(|page| page == path), "{path} is not in the site: list it in {INDEX}");
        }
        Ok(Self { summary, pages })
    }
}

/// Reads `- [TITLE](LINK)`.
fn list_item(line: &str) -> Option<(&str, &str)> {
    line.strip_circumfix("- [", ')')?.split_once("](")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_become_parts_and_folders_become_children() {
        let index = "## Learn\n\n- [Manual](b/README.md)\n\n## Terms\n";
        let files = [
            (INDEX, index),
            ("docs/b/README.md", "[First](2.md)"),
            ("docs/b/2.md", "# Two\n"),
            ("docs/b/1.md", "# One\n"),
            ("docs/a.md", ""),
        ];
        let summary = Sidebar::of(&Tree::of(&files[..4])).unwrap().summary;
        assert!(summary.ends_with(
            "# Learn\n\n- [Manual](docs/b/README.md)\n  - [Two](docs/b/2.md)\n  - [One](docs/b/1.md)\n"
        ));
        assert!(Sidebar::of(&Tree::of(&files)).is_err());
    }

    #[test]
    fn the_index_lists_every_page() {
        Sidebar::of(&Tree::read(crate::checkout::root()).unwrap()).unwrap();
    }
}
