//! The sets of binaries that are built together, and the Go modules that each set comes from.

use anyhow::Result;

use super::go_module::GoModule;
use super::recipe::{KUBERNETES_TAGS, Recipe, Source};
use super::release::{DEFAULT_KUBERNETES, Release, pins};
use crate::requirements::compare_versions;

/// Binaries that are linked into one directory.
pub(crate) struct ComponentSet {
    /// The name in progress messages.
    pub(crate) title: String,
    /// The prefix of the directory's name.
    pub(crate) name: String,
    pub(crate) recipes: Vec<Recipe>,
    pub(crate) minimum_go: String,
}

/// Tools that only tests need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Tools {
    /// kubelet, kube-proxy, containerd, the CNI plugins, CoreDNS and konnectivity.
    Node,
    /// kubeadm, agnhost and a load generator.
    Workers,
    /// The same, and upstream's end-to-end tests.
    Conformance,
    /// Helm 3, Helm 4, helm-unittest and kubeconform.
    Chart,
    /// Cilium's agent, CNI plugin and BPF sources, to enforce network policies.
    Policies,
    /// cert-manager's controllers and CRDs.
    CertManager,
    /// kine with its PostgreSQL driver.
    Kine,
    /// Flannel, its manifest and its CNI plugins.
    Flannel,
    /// Cluster API's core and kubeadm bootstrap managers.
    ClusterApi,
    /// Flux's source-controller and helm-controller.
    Flux,
    /// The External Secrets Operator and its CRDs.
    ExternalSecrets,
    /// The CSI hostpath driver, with its provisioner, resizer and registrar.
    Csi,
}

const PAUSE_VERSION: &str = "1.0.0";

/// The node binaries that are the same for every Kubernetes version.
const NODE: [Source; 2] = [
    Source {
        module: "github.com/containernetworking/plugins",
        version_variable: "github.com/containernetworking/plugins/pkg/utils/buildversion.BuildVersion",
        ..Source::folder("cni-plugins")
    },
    Source {
        module: "github.com/containerd/containerd/v2",
        version_variable: "github.com/containerd/containerd/v2/version.Version",
        ..Source::folder("containerd")
    },
];

const CLUSTER_DNS: Source =
    Source { module: "github.com/coredns/coredns", tags: KUBERNETES_TAGS, ..Source::folder("coredns") };

const KONNECTIVITY: Source = Source {
    module: "sigs.k8s.io/apiserver-network-proxy",
    tags: KUBERNETES_TAGS,
    ..Source::folder("konnectivity")
};

const WORKERS: Source = Source {
    module: "k8s.io/kubernetes",
    is_kubernetes: true,
    tags: KUBERNETES_TAGS,
    data: "test/images",
    tests: "k8s.io/kubernetes/test/e2e",
    ..Source::folder("kubernetes-test-1.37")
};

const PAUSE: Source =
    Source { own_version: PAUSE_VERSION, version_variable: "main.version", ..Source::folder("pause") };

const CHART: [Source; 4] = [
    Source {
        module: "github.com/yannh/kubeconform",
        version_variable: "main.version",
        ..Source::folder("kubeconform")
    },
    Source {
        module: "helm.sh/helm/v4",
        version_variable: "helm.sh/helm/v4/internal/version.version",
        binary: "helm-4",
        tags: KUBERNETES_TAGS,
        ..Source::folder("helm-4")
    },
    Source {
        module: "helm.sh/helm/v3",
        version_variable: "helm.sh/helm/v3/internal/version.version",
        // Without these, Helm assumes Kubernetes 1.20 and rejects charts that need a newer version.
        kubernetes_variables: &["helm.sh/helm/v3/pkg/chartutil", "helm.sh/helm/v3/pkg/lint/rules"],
        binary: "helm-3",
        tags: KUBERNETES_TAGS,
        ..Source::folder("helm-3")
    },
    Source {
        module: "github.com/helm-unittest/helm-unittest",
        version_variable: "github.com/helm-unittest/helm-unittest/internal/build.version",
        kubernetes_variables: &["helm.sh/helm/v3/pkg/chartutil"],
        tags: KUBERNETES_TAGS,
        ..Source::folder("helm-unittest")
    },
];

const POLICIES: [Source; 1] = [Source {
    module: "github.com/cilium/cilium",
    version_variable: "github.com/cilium/cilium/pkg/version.ciliumVersion",
    data: "bpf",
    ..Source::folder("cilium")
}];

const KINE: [Source; 1] =
    [Source { module: "github.com/k3s-io/kine", tags: KUBERNETES_TAGS, ..Source::folder("kine") }];

const CERT_MANAGER: [Source; 1] = [Source {
    module: "github.com/cert-manager/cert-manager",
    tags: KUBERNETES_TAGS,
    data: "deploy/crds",
    ..Source::folder("cert-manager")
}];

const CLUSTER_API: [Source; 1] =
    [Source { module: "sigs.k8s.io/cluster-api", tags: KUBERNETES_TAGS, ..Source::folder("cluster-api") }];

const FLUX: [Source; 1] =
    [Source { module: "github.com/fluxcd/helm-controller", tags: KUBERNETES_TAGS, ..Source::folder("flux") }];

const EXTERNAL_SECRETS: [Source; 1] = [Source {
    module: "github.com/external-secrets/external-secrets",
    data: "deploy/crds",
    ..Source::folder("external-secrets")
}];

const CSI: [Source; 1] = [Source {
    module: "github.com/kubernetes-csi/csi-driver-host-path",
    version_variable: "main.version",
    tags: KUBERNETES_TAGS,
    ..Source::folder("csi")
}];

const FLANNEL: [Source; 2] = [
    Source {
        module: "github.com/flannel-io/flannel",
        data: "Documentation",
        tags: KUBERNETES_TAGS,
        ..Source::folder("flannel")
    },
    Source { module: "github.com/containernetworking/plugins", ..Source::folder("flannel-cni") },
];

impl ComponentSet {
    /// All control plane binaries of a release.
    pub(crate) fn of_release(release: &Release) -> Result<Self> {
        Ok(Self {
            title: release.to_string(),
            name: release.kubernetes_version.clone(),
            recipes: Recipe::all(release)?,
            minimum_go: release.minimum_go(),
        })
    }

    /// The binaries that `pilothouse up` needs.
    pub(crate) fn minimal(release: &Release) -> Result<Self> {
        Ok(Self {
            name: format!("minimal-{}", release.kubernetes_version),
            recipes: Recipe::all_except(
                release,
                &["etcdctl", "cloud-controller-manager", "kms-plugin-fake"],
            )?,
            ..Self::of_release(release)?
        })
    }

    /// The binaries that the upstream images of a release contain.
    pub(crate) fn of_servers(release: &Release) -> Result<Self> {
        Ok(Self {
            name: format!("{}-servers", release.kubernetes_version),
            recipes: Recipe::all_except(
                release,
                &["kubectl", "cloud-controller-manager", "kms-plugin-fake"],
            )?,
            ..Self::of_release(release)?
        })
    }

    /// Only the etcd server of a release.
    pub(crate) fn of_etcd(release: &Release) -> Result<Self> {
        Ok(Self {
            title: format!("etcd {}", release.etcd_version),
            name: format!("etcd-{}", release.etcd_version),
            recipes: Recipe::all(release)?.into_iter().filter(|recipe| recipe.name == "etcd").collect(),
            minimum_go: release.etcd.go.clone(),
        })
    }

    /// A set of test tools. Node binaries are those of the default release.
    pub(crate) fn of_tools(tools: Tools) -> Result<Self> {
        match tools {
            Tools::Node => Self::of_node(&Release::pinned(DEFAULT_KUBERNETES)?),
            Tools::Workers => {
                let source = Source { tests: "", ..WORKERS };
                let mut set = Self::of_sources("Tools for workers", "worker", [&source].into_iter())?;
                set.recipes.retain(|recipe| !["ginkgo", "sample-apiserver"].contains(&recipe.name.as_str()));
                Ok(set)
            }
            Tools::Conformance => {
                Self::of_sources("Conformance tests", "conformance", [&WORKERS].into_iter())
            }
            Tools::Chart => Self::of_sources("Chart tools", "chart", CHART.iter()),
            Tools::Policies => Self::of_sources("Cilium", "policies", POLICIES.iter()),
            Tools::Flannel => Self::of_sources("Flannel", "flannel", FLANNEL.iter()),
            Tools::ClusterApi => Self::of_sources("Cluster API", "cluster-api", CLUSTER_API.iter()),
            Tools::Kine => Self::of_sources("kine", "kine", KINE.iter()),
            Tools::CertManager => Self::of_sources("cert-manager", "cert-manager", CERT_MANAGER.iter()),
            Tools::Flux => Self::of_sources("Flux", "flux", FLUX.iter()),
            Tools::Csi => Self::of_sources("CSI hostpath driver", "csi", CSI.iter()),
            Tools::ExternalSecrets => {
                Self::of_sources("External Secrets Operator", "external-secrets", EXTERNAL_SECRETS.iter())
            }
        }
    }

    /// The node binaries of a release.
    pub(crate) fn of_node(release: &Release) -> Result<Self> {
        let kubernetes = Source {
            module: "k8s.io/kubernetes",
            is_kubernetes: true,
            tags: KUBERNETES_TAGS,
            ..Source::folder(release.node_folder)
        };
        let title = format!("Node binaries for Kubernetes {}", release.kubernetes_version);
        let sources = [&PAUSE].into_iter().chain(&NODE).chain([&kubernetes, &CLUSTER_DNS, &KONNECTIVITY]);
        Self::of_sources(&title, "node", sources)
    }

    fn of_sources<'a>(title: &str, name: &str, sources: impl Iterator<Item = &'a Source>) -> Result<Self> {
        let mut recipes = Vec::new();
        let mut minimum_go = String::new();
        for source in sources {
            let module = GoModule::read(&pins().join(source.folder))?;
            recipes.extend(Recipe::of_source(source, &module)?);
            if source.folder == WORKERS.folder {
                recipes.insert(0, Recipe::open_loop_clients(&module)?);
            }
            if compare_versions(&minimum_go, &module.go).is_lt() {
                minimum_go = module.go;
            }
        }
        Ok(Self { title: title.to_owned(), name: name.to_owned(), recipes, minimum_go })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(tools: Tools) -> Vec<String> {
        ComponentSet::of_tools(tools).unwrap().recipes.into_iter().map(|recipe| recipe.name).collect()
    }

    #[test]
    fn tool_sets_contain_the_documented_binaries() {
        assert_eq!(names(Tools::Chart), ["kubeconform", "helm-4", "helm-3", "helm-unittest"]);
        assert_eq!(names(Tools::Policies), ["bpf", "cilium-agent", "cilium-cni"]);
        assert_eq!(
            names(Tools::Conformance),
            ["open-loop-clients", "images", "ginkgo", "kubeadm", "agnhost", "sample-apiserver", "e2e.test"]
        );
        assert_eq!(names(Tools::Workers), ["open-loop-clients", "images", "kubeadm", "agnhost"]);
        let node = names(Tools::Node);
        assert!(node.ends_with(&["proxy-agent".to_owned(), "proxy-server".to_owned()]), "{node:?}");
        for name in
            ["kubelet", "kube-proxy", "containerd", "containerd-shim-runc-v2", "ctr", "coredns", "pause"]
        {
            assert!(node.iter().any(|known| known == name), "{name} is missing in {node:?}");
        }
        for plugin in ["ptp", "host-local", "loopback", "portmap"] {
            assert!(node.iter().any(|known| known == plugin), "{plugin} is missing in {node:?}");
        }
    }

    #[test]
    fn kubeadm_has_the_default_version() {
        let set = ComponentSet::of_tools(Tools::Workers).unwrap();
        let kubeadm = set.recipes.iter().find(|recipe| recipe.name == "kubeadm").unwrap();
        assert_eq!(kubeadm.version, Release::pinned(DEFAULT_KUBERNETES).unwrap().kubernetes_version);
    }

    #[test]
    fn the_kubelet_has_the_version_of_its_control_plane() {
        let default = Release::pinned(DEFAULT_KUBERNETES).unwrap();
        for release in Release::older().unwrap().iter().chain([&default, &Release::next().unwrap()]) {
            let set = ComponentSet::of_node(release).unwrap();
            let kubelet = set.recipes.iter().find(|recipe| recipe.name == "kubelet").unwrap();
            assert_eq!(kubelet.version, release.kubernetes_version);
        }
    }
}
