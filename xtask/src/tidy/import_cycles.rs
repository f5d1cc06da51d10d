//! Rule: the files of a crate outside `tests/` form no import cycle
//! (`docs/design/builds-and-tests.md#crates`).
//!
//! A file depends on the file that defines a name that it uses. Declaring a module, re-exporting a
//! name and test code do not count. The rule also holds for the top-level modules, each with all its files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use syn::Item;

use super::finding::Finding;
use super::rust_source::{Import, Names, parse};
use super::tree::Tree;

/// Ends the resolution of an import that refers to itself, such as `use anyhow::anyhow`.
const MAX_REEXPORTS: usize = 16;
/// The crates whose top-level modules still form cycles. Do not add to this list.
const FILES_ONLY: [&str; 2] = ["crates/etcd/driver/src/lib.rs", "crates/pki/authority/src/lib.rs"];

/// The segments of a Rust path. The path of a module starts below the crate root.
type Path = Vec<String>;
type Modules = BTreeMap<Path, Module>;
/// For each file, the files that it depends on, each with one name as evidence.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

struct Module {
    file: String,
    /// What each imported or re-exported name stands for.
    aliases: BTreeMap<String, Path>,
    used: BTreeSet<Path>,
}

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (root, _) in tree.rust_files().filter(|(path, _)| is_crate_root(path)) {
        let mut modules = Modules::new();
        if let Err(finding) = load(tree, root, &[], &mut modules) {
            findings.push(finding);
            continue;
        }

        let of_files = cycles(&graph(&modules, usize::MAX), "file");
        // A cycle of files would be reported again for their top-level modules.
        if of_files.is_empty() && !FILES_ONLY.contains(&root) {
            findings.extend(cycles(&graph(&modules, 1), "module"));
        }
        findings.extend(of_files);
    }
    findings
}

fn cycles(graph: &Graph<'_>, unit: &str) -> Vec<Finding> {
    let (mut findings, mut reported) = (Vec::new(), BTreeSet::new());
    for (file, cycle) in graph.keys().filter_map(|file| Some((file, shortest_cycle(graph, file)?))) {
        if reported.contains(file) {
            continue;
        }
        let step = |&[from, to]: &[&str; 2]| format!("uses `{}` from {to}", graph[from][to]);
        let steps = cycle.array_windows().map(step).collect::<Vec<_>>().join(", which ");
        let message = format!("import cycle: this {unit} {steps}: move the shared items below their users");
        findings.push(Finding::new(file, message));
        reported.extend(cycle);
    }
    findings
}

fn is_crate_root(path: &str) -> bool {
    let parts: Vec<_> = path.split('/').collect();
    matches!(
        parts[..],
        ["xtask", "src", "main.rs"] | ["bin", _, "src", "main.rs"] | ["crates", .., "src", "lib.rs"]
    )
}

/// Reads the module in `file`, and the modules that it declares.
fn load(tree: &Tree, file: &str, path: &[String], modules: &mut Modules) -> Result<(), Finding> {
    let Some(text) = tree.text(file) else { return Ok(()) };
    let source = parse(file, text)?;

    let folder = ["/lib.rs", "/main.rs", "/mod.rs", ".rs"].iter().find_map(|it| file.strip_suffix(it));
    for item in &source.items {
        let Item::Mod(declared) = item else { continue };
        let name = declared.ident.to_string();
        for ending in [".rs", "/mod.rs"] {
            load(
                tree,
                &format!("{}/{name}{ending}", folder.unwrap_or_default()),
                &child(path, &name),
                modules,
            )?;
        }
    }

    let Names { imports, used } = Names::of(&source);
    let used = used.into_iter().map(|name| name.segments).collect();
    let mut module = Module { file: file.to_owned(), aliases: BTreeMap::new(), used };
    for Import { target, alias, is_reexport } in imports {
        // The names behind a glob are unknown, so even a re-export counts as a use.
        let Some(alias) = alias else {
            module.used.insert(child(&target.segments, "*"));
            continue;
        };
        if !is_reexport {
            module.used.insert(target.segments.clone());
        }
        module.aliases.insert(alias, target.segments);
    }

    modules.insert(path.to_vec(), module);
    Ok(())
}

fn child(path: &[String], name: &str) -> Path {
    [path, &[name.to_owned()]].concat()
}

/// Returns the module that defines the item `path` as seen from `module`, and the item's name.
/// Returns `None` for a module, a local item and an item of another crate.
fn resolve(modules: &Modules, mut module: Path, path: &[String], depth: usize) -> Option<(Path, String)> {
    for (index, segment) in path.iter().enumerate() {
        let (rest, inner) = (&path[index + 1..], child(&module, segment));
        let is_module = modules.contains_key(&inner);
        match (segment.as_str(), modules.get(&module)?.aliases.get(segment)) {
            ("crate", _) => module.clear(),
            ("super", _) => drop(module.pop()),
            ("self", _) => {}
            // A module and a re-exported function can have the same name.
            _ if is_module && !rest.is_empty() => module = inner,
            (_, Some(target)) => {
                return resolve(modules, module, &[target, rest].concat(), depth.checked_sub(1)?);
            }
            _ => return (index > 0 && !is_module).then(|| (module, segment.clone())),
        }
    }
    None
}

/// A module that is nested deeper than `depth` counts as part of its parent.
fn graph(modules: &Modules, depth: usize) -> Graph<'_> {
    let file = |path: &[String]| modules[&path[..depth.min(path.len())]].file.as_str();
    let mut graph = Graph::new();
    for (path, module) in modules {
        let items = module.used.iter().filter_map(|used| resolve(modules, path.clone(), used, MAX_REEXPORTS));
        let owners = items.map(|(owner, name)| (file(&owner), name));
        graph.entry(file(path)).or_default().extend(owners.filter(|(owner, _)| *owner != file(path)));
    }
    graph
}

/// Returns the files from `start` back to `start`.
fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let (mut trails, mut seen) = (VecDeque::from([vec![start]]), BTreeSet::new());
    while let Some(trail) = trails.pop_front() {
        for &next in graph[trail.last()?].keys().filter(|next| seen.insert(**next)) {
            let longer = [trail.as_slice(), &[next]].concat();
            if next == start {
                return Some(longer);
            }
            trails.push_back(longer);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a crate in which `a` uses `b`, and `b` uses `b::c`. `c` has the given code.
    fn findings(c: &str) -> Vec<Finding> {
        check(&Tree::of(&[
            ("bin/x/src/main.rs", "mod a; mod b; pub use a::{A, A as Other, a}; pub use b::D;"),
            ("bin/x/src/a.rs", "use crate::b::B; pub struct A; pub fn a() {}"),
            ("bin/x/src/b/mod.rs", "mod c; mod d; pub(crate) use self::{c::C, d::D}; pub struct B(C);"),
            ("bin/x/src/b/c.rs", c),
            ("bin/x/src/b/c/tests.rs", "use crate::A;"),
            ("bin/x/src/b/d.rs", "pub struct D;"),
        ]))
    }

    #[test]
    fn a_cycle_is_reported_once_with_its_names() {
        let message = "import cycle: this file uses `B` from bin/x/src/b/mod.rs, which uses `C` from \
                       bin/x/src/b/c.rs, which uses `A` from bin/x/src/a.rs: move the shared items below \
                       their users";
        assert_eq!(findings("use crate::a::A;"), [Finding::new("bin/x/src/a.rs", message)]);
    }

    #[test]
    fn top_level_modules_can_form_a_cycle_although_their_files_do_not() {
        let findings = check(&Tree::of(&[
            ("bin/x/src/main.rs", "mod a; mod b;"),
            ("bin/x/src/a.rs", "mod c; use crate::b::B;"),
            ("bin/x/src/a/c.rs", "pub struct C;"),
            ("bin/x/src/b.rs", "pub struct B(crate::a::c::C);"),
        ]));
        let message = "import cycle: this module uses `B` from bin/x/src/b.rs, which uses `C` from \
                       bin/x/src/a.rs: move the shared items below their users";
        assert_eq!(findings, [Finding::new("bin/x/src/a.rs", message)]);
    }

    #[test]
    fn crates_are_checked_at_both_depths() {
        assert!(is_crate_root("crates/net/src/lib.rs") && is_crate_root("crates/etcd/api/src/lib.rs"));
    }

    #[test]
    fn every_way_to_name_an_item_counts() {
        for code in [
            "use crate::A;",
            "use crate::Other as _;",
            "use super::B;",
            "use super::*;",
            "use super::super::a::A;",
            "use crate::{b::{D,}, a::{self as first}}; fn f(_: first::A) {}",
            "fn f() { crate::a(); }",
            "fn f() { C { ..crate::A::new() } }",
            "fn f() -> impl Sized + use<> { vec![crate::a::A] }",
            "#[cfg(test)] mod tests; use crate::A;",
        ] {
            assert_eq!(findings(code).len(), 1, "{code}");
        }
    }

    #[test]
    fn reexports_other_crates_comments_and_tests_do_not_count() {
        for code in [
            "use crate::D;",
            "use super::D;",
            "use a::A; use anyhow::anyhow;",
            "/// [`crate::A`]\nconst TEXT: &str = \"crate::A\";",
            "#[cfg(test)] mod tests;",
            "#[cfg(test)] mod tests { fn f() {} use crate::A; }",
        ] {
            assert_eq!(findings(code), [], "{code}");
        }
    }
}
