//! Rule: a module that promises to do no I/O uses no runtime, client or clock, so that its tests
//! can generate any history. The promise also covers submodules.

use super::finding::Finding;
use super::rust_source::{code, is_identifier};
use super::tree::Tree;

/// The sentence in a module comment that makes the promise.
const PROMISE: &str = "No I/O.";

/// Crates that do I/O, as they are written in code.
pub(super) const IO_CRATES: [&str; 7] =
    ["tokio", "tokio_util", "kube", "etcd_client", "reqwest", "hyper", "hyper_util"];

const CLOCKS: [&str; 4] = ["SystemTime", "Instant::now", "now_utc", "now_local"];

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust_files() {
        if !promises(text) && !parent_promises(tree, path) {
            continue;
        }
        // Unit tests at the end of the file may use a runtime.
        let product = text.split("\n#[cfg(test)]\nmod tests").next().unwrap_or_default();
        for (index, line) in code(product).lines().enumerate() {
            let imported = IO_CRATES.into_iter().find(|name| uses_crate(line, name));
            let clock = CLOCKS.into_iter().find(|name| occurrences(line, name).next().is_some());
            if let Some(name) = imported.or(clock) {
                let message = format!("`{name}` in a module without I/O: pass the value as an argument");
                findings.push(Finding::at(path, index + 1, message));
            }
        }
    }
    findings
}

/// Whether the lib.rs of the package in `folder` makes the promise.
pub(super) fn crate_has_no_io(tree: &Tree, folder: &str) -> bool {
    tree.text(&format!("{folder}/src/lib.rs")).is_some_and(promises)
}

fn parent_promises(tree: &Tree, path: &str) -> bool {
    let folders = path.match_indices('/').map(|(end, _)| &path[..end]);
    let mut parents =
        folders.flat_map(|folder| [".rs", "/mod.rs", "/lib.rs"].map(|file| folder.to_owned() + file));
    parents.any(|parent| tree.text(&parent).is_some_and(promises))
}

fn promises(text: &str) -> bool {
    let comment: Vec<_> = text.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim).collect();
    comment.join(" ").contains(PROMISE)
}

/// Matches `name::…` and `use name`, but not `other::name::…`.
fn uses_crate(line: &str, name: &str) -> bool {
    occurrences(line, name).any(|at| {
        let (before, after) = (line[..at].trim_end(), line[at + name.len()..].trim_start());
        let imported = before.ends_with("use") || before.ends_with("extern crate");
        (after.starts_with("::") || imported) && !before.ends_with("::")
    })
}

/// The offsets at which `word` occurs as a whole word.
fn occurrences(line: &str, word: &str) -> impl Iterator<Item = usize> {
    line.match_indices(word).map(|(at, _)| at).filter(|at| {
        !line[..*at].chars().next_back().is_some_and(is_identifier)
            && !line[at + word.len()..].chars().next().is_some_and(is_identifier)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const USES_TOKIO: &str = "use tokio::time::Duration;\n";

    fn findings(code: &str) -> usize {
        check(&Tree::of(&[("crates/a/b/src/planner.rs", &format!("//! Plans. No\n//! I/O.\n{code}"))])).len()
    }

    #[test]
    fn runtimes_clients_and_clocks_are_reported() {
        for line in [
            USES_TOKIO,
            "use kube as k;",
            "let client = etcd_client::Client::connect();",
            "let at = std::time::Instant::now();",
            "use std::time::{Duration, SystemTime};",
            "let now = OffsetDateTime::now_utc();",
        ] {
            assert_eq!(findings(line), 1, "{line}");
        }
    }

    #[test]
    fn comments_strings_similar_names_and_tests_pass() {
        for line in [
            "// tokio::spawn is for the driver",
            "const SENTENCE: &str = \"use tokio::spawn\";",
            "use base_names::kube::PORT;",
            "use kubeconfig::Kubeconfig;",
            "fn known_utc(now: Duration) {}",
            "\n#[cfg(test)]\nmod tests {\nuse tokio::time::Duration;\n}\n",
        ] {
            assert_eq!(findings(line), 0, "{line}");
        }
    }

    #[test]
    fn a_promise_covers_submodules_and_nothing_else() {
        let tree = Tree::of(&[
            ("crates/a/planner/src/lib.rs", "//! No I/O.\n"),
            ("crates/a/planner/src/steps.rs", USES_TOKIO),
            ("crates/a/driver/src/steps.rs", USES_TOKIO),
            ("crates/a/driver/src/rows.rs", "//! No I/O.\n"),
            ("crates/a/driver/src/rows/pod.rs", USES_TOKIO),
            ("crates/b/src/policy/mod.rs", "//! No I/O.\n"),
            ("crates/b/src/policy/rules.rs", USES_TOKIO),
            ("crates/b/src/server.rs", USES_TOKIO),
        ]);
        let paths: Vec<_> = check(&tree).into_iter().map(|finding| finding.path).collect();
        assert_eq!(
            paths,
            [
                "crates/a/driver/src/rows/pod.rs",
                "crates/a/planner/src/steps.rs",
                "crates/b/src/policy/rules.rs"
            ]
        );
    }
}
