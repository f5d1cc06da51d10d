//! Rule: every file under bin/ and crates/ is in a package: `bin/NAME`, `crates/NAME` or
//! `crates/LAYER/NAME`. A binary consists of main.rs, args.rs and the modules of args.rs only.

use std::collections::BTreeSet;

use super::finding::Finding;
use super::tree::Tree;

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, _) in tree.rust_files().filter(|(path, _)| is_extra_file_of_binary(path)) {
        findings.push(Finding::new(path, "a binary has only main.rs and args.rs: move this code to a crate"));
    }
    let folders: BTreeSet<_> = tree.files().filter_map(|(path, _)| package_folder(tree, path)).collect();
    for manifest in folders.iter().map(|folder| format!("{folder}/Cargo.toml")) {
        if tree.text(&manifest).is_none() {
            findings.push(Finding::new(&manifest, "this file is missing: add it or remove the folder"));
        }
    }
    findings
}

fn is_extra_file_of_binary(path: &str) -> bool {
    let inside = path.strip_prefix("bin/").and_then(|rest| rest.split_once('/'));
    inside.is_some_and(|(_, file)| {
        !matches!(file, "src/main.rs" | "src/args.rs")
            && !file.starts_with("src/args/")
            && !file.starts_with("tests/")
    })
}

fn package_folder(tree: &Tree, path: &str) -> Option<String> {
    match path.split('/').collect::<Vec<_>>()[..] {
        ["bin", name, _, ..] => Some(format!("bin/{name}")),
        ["crates", name, ..] if tree.text(&format!("crates/{name}/Cargo.toml")).is_some() => None,
        ["crates", layer, name, _, ..] => Some(format!("crates/{layer}/{name}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thin_binary_and_a_crate_pass() {
        let tree = Tree::of(&[
            ("bin/one/Cargo.toml", ""),
            ("bin/one/src/main.rs", "//! Parses."),
            ("bin/one/src/args.rs", ""),
            ("bin/one/tests/help.rs", ""),
            ("crates/base/two/Cargo.toml", ""),
            ("crates/base/two/src/any/deep.rs", ""),
            ("crates/flat/Cargo.toml", ""),
            ("crates/flat/src/lib.rs", ""),
            ("tests/three/data.txt", ""),
        ]);
        assert_eq!(check(&tree), []);
    }

    #[test]
    fn logic_in_a_binary_and_a_folder_without_a_package_are_reported() {
        let tree = Tree::of(&[
            ("bin/one/Cargo.toml", ""),
            ("bin/one/src/logic.rs", ""),
            ("crates/base/three/notes.txt", ""),
        ]);
        let paths: Vec<_> = check(&tree).into_iter().map(|finding| finding.path).collect();
        assert_eq!(paths, ["bin/one/src/logic.rs", "crates/base/three/Cargo.toml"]);
    }
}
