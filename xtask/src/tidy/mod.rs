//! `cargo xtask tidy`: checks the repository's conventions, with one module per rule.

mod adr_numbers;
mod file_names;
mod layers;
mod links;
mod local_paths;
mod module_docs;
mod no_io;
mod packages;
mod rust_source;
mod tree;

use std::fmt;

use anyhow::{Result, bail};

use crate::cargo_metadata::Workspace;
use crate::checkout;
use tree::Tree;

/// A violation of a rule. The message includes the remedy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    path: String,
    line: Option<usize>,
    message: String,
}

impl Finding {
    fn new(path: &str, message: impl Into<String>) -> Self {
        Self { path: path.to_owned(), line: None, message: message.into() }
    }

    fn at(path: &str, line: usize, message: impl Into<String>) -> Self {
        Self { path: path.to_owned(), line: Some(line), message: message.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(formatter, "{}:{line}: {}", self.path, self.message),
            None => write!(formatter, "{}: {}", self.path, self.message),
        }
    }
}

const TREE_RULES: [fn(&Tree) -> Vec<Finding>; 7] = [
    module_docs::check,
    links::check,
    file_names::check,
    no_io::check,
    packages::check,
    local_paths::check,
    adr_numbers::check,
];

pub(crate) fn run() -> Result<()> {
    let tree = Tree::read(checkout::root())?;
    let mut findings: Vec<Finding> = TREE_RULES.iter().flat_map(|rule| rule(&tree)).collect();
    findings.extend(layers::check(&Workspace::read()?, &tree));
    findings.sort_by(|left, right| (&left.path, left.line).cmp(&(&right.path, right.line)));
    for finding in &findings {
        eprintln!("{finding}");
    }
    if !findings.is_empty() {
        bail!("{} problems, listed above", findings.len());
    }
    eprintln!("{} files are tidy", tree.len());
    Ok(())
}
