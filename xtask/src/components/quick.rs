//! The quick build of the default release, for `up`, `demo` and the smoke and chart suites.
//!
//! All its programs come from one Go module, so that a shared dependency is compiled once. Only the
//! standard library is compiled with inlining, which saves a quarter of the compiler's time.

use anyhow::Result;

use super::go_module::GoModule;
use super::recipe::{KUBERNETES_TAGS, Recipe, fingerprint};
use super::release::{DEFAULT_KUBERNETES, Release, pins};
use super::set::{ComponentSet, Tools};

const COMPILER_FLAGS: &[&str] = &["-gcflags=all=-dwarf=false -l", "-gcflags=std=-dwarf=false"];

/// Programs that only tests run.
const NOT_IN_DEMO: [&str; 6] = [
    "cloud-controller-manager",
    "helm-3",
    "helm-unittest",
    "kms-plugin-fake",
    "kubeconform",
    "open-loop-clients",
];

fn module() -> Result<GoModule> {
    GoModule::read(&pins().join("quick"))
}

/// The binaries that `pilothouse up` needs.
pub(super) fn minimal() -> Result<ComponentSet> {
    convert(ComponentSet::minimal(&Release::pinned(DEFAULT_KUBERNETES)?)?)
}

/// The same with etcdctl, which is part of etcd's image.
pub(super) fn demo_control_plane() -> Result<ComponentSet> {
    convert(ComponentSet::of_release(&Release::pinned(DEFAULT_KUBERNETES)?)?)
}

/// The node binaries, kubeadm, agnhost and Helm 4.
pub(super) fn demo_tools() -> Result<ComponentSet> {
    let mut set = ComponentSet::of_tools(Tools::Node)?;
    set.recipes.extend(ComponentSet::of_tools(Tools::Workers)?.recipes);
    set.recipes.extend(ComponentSet::of_tools(Tools::Chart)?.recipes);
    convert(ComponentSet { title: "Tools for the demo".to_owned(), name: "demo".to_owned(), ..set })
}

fn convert(set: ComponentSet) -> Result<ComponentSet> {
    let module = module()?;
    let inputs = ["go.mod", "go.sum"].map(|name| module.folder.join(name));
    let convert_recipe = |recipe: Recipe| {
        // The original's fingerprint covers its linker flags and our own sources.
        let flags = format!("{} {}", recipe.built_in, COMPILER_FLAGS.join(" "));
        let (project, _fingerprint) = recipe.built_in.rsplit_once('-').unwrap_or_default();
        let built_in = format!("quick-{project}-{}", fingerprint(&[&inputs[0], &inputs[1]], &flags)?);
        let folder = module.folder.clone();
        Ok(Recipe { folder, tags: KUBERNETES_TAGS, compiler_flags: COMPILER_FLAGS, built_in, ..recipe })
    };
    let recipes = set.recipes.into_iter().filter(|recipe| !NOT_IN_DEMO.contains(&recipe.name.as_str()));
    let recipes = recipes.map(convert_recipe).collect::<Result<_>>()?;
    Ok(ComponentSet { title: set.title, name: format!("quick-{}", set.name), recipes, minimum_go: module.go })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recipes() -> Vec<Recipe> {
        [demo_control_plane(), demo_tools()].into_iter().flat_map(|set| set.unwrap().recipes).collect()
    }

    #[test]
    fn the_demo_builds_exactly_the_tools_of_the_module() {
        let is_tool = |recipe: &Recipe| recipe.copied_from.is_empty() && recipe.name != "pause";
        let mut packages: Vec<_> =
            recipes().into_iter().filter(is_tool).map(|recipe| recipe.package).collect();
        packages.sort();
        assert_eq!(packages, module().unwrap().tools);
    }

    #[test]
    fn every_project_has_the_version_of_its_own_module() {
        for (folder, project) in [
            ("cni-plugins", "github.com/containernetworking/plugins"),
            ("containerd", "github.com/containerd/containerd/v2"),
            ("coredns", "github.com/coredns/coredns"),
            ("helm-4", "helm.sh/helm/v4"),
            ("konnectivity", "sigs.k8s.io/apiserver-network-proxy"),
        ] {
            let own = GoModule::read(&pins().join(folder)).unwrap().version_of(project).unwrap();
            assert_eq!(
                module().unwrap().version_of(project).unwrap(),
                own,
                "update {project} in quick/go.mod"
            );
        }
        let (quick, release) = (module().unwrap(), Release::pinned(DEFAULT_KUBERNETES).unwrap());
        assert_eq!(quick.version_of("k8s.io/kubernetes").unwrap(), release.kubernetes_version);
        assert_eq!(quick.version_of("go.etcd.io/etcd/server/v3").unwrap(), release.etcd_version);
    }

    #[test]
    fn the_demo_reuses_the_binaries_of_up_and_replaces_no_optimized_one() {
        let demo = recipes();
        for recipe in minimal().unwrap().recipes {
            assert!(demo.iter().any(|other| other.name == recipe.name && other.built_in == recipe.built_in));
        }
        assert!(demo.iter().all(|recipe| recipe.built_in.starts_with("quick-")));
    }
}
