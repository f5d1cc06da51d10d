//! Rule: a module that promises to do no I/O uses no runtime, client or clock, so that its tests
//! can generate any history. The promise also covers submodules.

use super::finding::Finding;
use super::rust_source::{Name, Names, parse};
use super::tree::Tree;

/// The sentence in a module comment that makes the promise.
const PROMISE: &str = "No I/O.";

/// Crates that do I/O, as they are written in code.
pub(super) const IO_CRATES: [&str; 7] =
    ["tokio", "tokio_util", "kube", "etcd_client", "reqwest", "hyper", "hyper_util"];

/// Consecutive segments of the paths that read a clock.
const CLOCKS: [&[&str]; 4] = [&["SystemTime"], &["Instant", "now"], &["now_utc"], &["now_local"]];

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust_files() {
        if !promises(text) && !parent_promises(tree, path) {
            continue;
        }
        let names = match parse(path, text) {
            Ok(file) => Names::of(&file),
            Err(finding) => {
                findings.push(finding);
                continue;
            }
        };

        let imported = names.imports.iter().map(|import| &import.target);
        // A lone name in code is no crate.
        for name in imported.chain(names.used.iter().filter(|name| name.segments.len() > 1)) {
            if let Some(found) = io_in(name) {
                let message = format!("`{found}` in a module without I/O: pass the value as an argument");
                findings.push(Finding::at(path, name.line, message));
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

/// Returns the crate or the clock through which `name` does I/O.
fn io_in(Name { segments, .. }: &Name) -> Option<String> {
    let root = segments.first().filter(|root| IO_CRATES.contains(&root.as_str()));
    let clock = CLOCKS.into_iter().find(|clock| segments.windows(clock.len()).any(|part| part == *clock));
    root.cloned().or_else(|| clock.map(|clock| clock.join("::")))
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
            "fn f() { info!(at = ?Instant::now()); }",
            "fn f() { let client = etcd_client::Client::connect(); }",
            "fn f() { let at = std::time::Instant::now(); }",
            "use std::time::{Duration, SystemTime};",
            "fn f() { let now = OffsetDateTime::now_utc(); }",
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
