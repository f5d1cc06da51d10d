//! Rule: no supervisor links the code that handles CA keys, backup keys or object stores, or the
//! code of a service (`docs/design/builds-and-tests.md#crates`).

use std::collections::{BTreeSet, VecDeque};

use super::finding::Finding;
use crate::cargo_metadata::{Package, Workspace};

const FORBIDDEN: [&str; 5] = ["pki-authority", "age", "object_store", BOOTSTRAP, "kubernetes-eviction"];
/// Only cluster-bootstrap may link this crate. That service must not link the other forbidden crates.
const BOOTSTRAP: &str = "kubernetes-bootstrap";
/// The rule applies to every other binary, so that it also covers a new one.
const NOT_SUPERVISORS: [&str; 3] = ["certificate-authority", "etcd-backup", "pilothouse"];

pub(crate) fn check(workspace: &Workspace) -> Vec<Finding> {
    let supervisors =
        workspace.products().filter(|package| !NOT_SUPERVISORS.contains(&package.name.as_str()));
    let finding = |package: &Package| {
        let chain = forbidden_chain(workspace, package)?.join(" -> ");
        let message = format!("a supervisor must not link this crate: {chain}");
        Some(Finding::new(&format!("{}/Cargo.toml", package.folder(workspace)), message))
    };
    supervisors.filter_map(finding).collect()
}

/// The shortest chain of dependencies from `start` through the workspace to a forbidden crate.
fn forbidden_chain<'a>(workspace: &'a Workspace, start: &'a Package) -> Option<Vec<&'a str>> {
    let mut chains = VecDeque::from([vec![start.name.as_str()]]);
    let mut seen = BTreeSet::new();
    while let Some(chain) = chains.pop_front() {
        let last = *chain.last()?;
        if FORBIDDEN.contains(&last) && chain != ["cluster-bootstrap", BOOTSTRAP] {
            return Some(chain);
        }
        let Some(package) = workspace.packages.iter().find(|package| package.name == last) else { continue };
        for dependency in package.dependencies.iter().filter(|dependency| dependency.kind.is_none()) {
            if seen.insert(&dependency.name) {
                chains.push_back([chain.as_slice(), &[dependency.name.as_str()]].concat());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cargo_metadata::Dependency;

    fn package(folder: &str, dependency: &str, kind: Option<&str>) -> Package {
        Package {
            name: folder.rsplit('/').next().unwrap().to_owned(),
            manifest_path: format!("/checkout/{folder}/Cargo.toml").into(),
            dependencies: vec![Dependency { name: dependency.into(), kind: kind.map(Into::into) }],
            ..Package::default()
        }
    }

    #[test]
    fn only_a_supervisor_that_links_a_forbidden_crate_is_reported() {
        for forbidden in FORBIDDEN {
            let packages = vec![
                package("bin/etcd-supervisor", "driver", None),
                package("bin/scheduler-supervisor", "driver", Some("dev")),
                package("bin/etcd-backup", "driver", None),
                package("bin/cluster-bootstrap", BOOTSTRAP, None),
                package("crates/driver", forbidden, None),
            ];
            let workspace =
                Workspace { packages, target_directory: "/target".into(), root: "/checkout".into() };
            let message =
                format!("a supervisor must not link this crate: etcd-supervisor -> driver -> {forbidden}");
            assert_eq!(check(&workspace), [Finding::new("bin/etcd-supervisor/Cargo.toml", message)]);
        }
    }
}
