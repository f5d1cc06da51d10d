//! Rule: relative links in Markdown files lead to an existing file, folder or heading.

use super::finding::Finding;
use super::tree::{Tree, has_extension};

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.files().filter(|(path, _)| has_extension(path, "md")) {
        for (index, line) in text.lines().enumerate() {
            let links = line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
            for link in links.filter(|link| !link.contains(':') && !exists(tree, path, link)) {
                findings.push(Finding::at(path, index + 1, format!("broken link: {link}")));
            }
        }
    }
    findings
}

/// Returns the path and the anchor to which a relative link on `page` leads.
pub(crate) fn resolve_link<'a>(page: &str, link: &'a str) -> (String, &'a str) {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let mut elements: Vec<_> = page.split('/').collect();
    if !file.is_empty() {
        elements.pop();
    }
    for element in file.split('/') {
        match element {
            "" | "." => {}
            ".." if elements.pop().is_some() => {}
            name => elements.push(name),
        }
    }
    (elements.join("/"), anchor)
}

pub(super) fn exists(tree: &Tree, page: &str, link: &str) -> bool {
    let (target, anchor) = resolve_link(page, link);
    match tree.text(&target) {
        Some(text) => anchor.is_empty() || anchors(text).any(|found| found == anchor),
        None => tree.files().any(|(path, _)| path.starts_with(&format!("{target}/"))),
    }
}

/// The anchors that GitHub generates for the headings of a page.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter(|line| line.starts_with('#')).map(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|character| character.is_alphanumeric() || "-_".contains(*character)).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(link: &str) -> usize {
        let page = format!("# This page\n\nSee [text]({link}).\n");
        check(&Tree::of(&[("docs/a/page.md", &page), ("docs/b/other.md", "## Use `up`, twice\n")])).len()
    }

    #[test]
    fn files_folders_headings_and_urls_pass() {
        for link in
            ["../b/other.md", "../b/other.md#use-up-twice", "../b/", "#this-page", "https://example.org"]
        {
            assert_eq!(findings(link), 0, "{link}");
        }
    }

    #[test]
    fn missing_files_and_headings_are_reported() {
        for link in ["other.md", "../b/other.md#use", "#other-page", "../../../docs/b/other.md"] {
            assert_eq!(findings(link), 1, "{link}");
        }
    }
}
