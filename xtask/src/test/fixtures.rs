//! What system tests need besides their own executable, and which test needs what.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::Result;

use self::Fixture::{
    ArgoCd, Calico, CertManager, Cilium, ClusterApi, Csi, DebugBinaries, Emulator, EveryStore,
    ExternalSecrets, FakeClock, FaultTools, Flux, Gateway, Helm, Helm3, Kine, Kubeadm, Minio, NextVersion,
    NodeTools, Nodes, OlderEtcd, OlderNodes, OlderVersions, OldestCluster, OtherLibraries, PreviousBuild,
    PreviousServers, PreviousVersion, Prometheus, Proxies, Registry, Routers, StaticBinaries, UpstreamTests,
    Workers, Yamllint,
};
use super::{previous, routes, stores};
use crate::cargo_metadata::Workspace;
use crate::components::{self, Release, Tools};
use crate::requirements::{self, Need};
use crate::{checkout, images, management_cluster, products, program};

/// A test needs the fixtures of every row whose first column starts its name.
const TABLE: &[(&str, &[Fixture])] = &[
    ("smoke::", &[DebugBinaries]),
    ("chart::", &[DebugBinaries, Helm, Helm3]),
    ("chart::alerts::", &[Prometheus]),
    ("chart::fleet::", &[Yamllint]),
    ("chart::kubeadm::the_page", &[Kubeadm]),
    ("local::", &[StaticBinaries, FaultTools]),
    ("local::authority_in_cluster::", &[FakeClock]),
    ("local::backup::bad_input::", &[EveryStore]),
    ("local::backup::connection::", &[Minio]),
    ("local::backup::earlier_timelines::an_outage", &[Minio]),
    ("local::backup::history::", &[EveryStore]),
    ("local::backup::import::", &[Kubeadm]),
    ("local::backup::import::a_kubeadm_cluster", &[PreviousVersion]),
    ("local::backup::outages::", &[EveryStore]),
    ("local::backup::restore::a_restore_across_an_upgrade", &[PreviousVersion]),
    ("local::backup::revocation::", &[EveryStore]),
    ("local::etcd::downgrade::", &[OlderEtcd]),
    ("local::etcd::kine::", &[Kine]),
    ("local::explorer::saved_plans::certificate_from_the_future", &[FakeClock]),
    ("local::health::clock::a_clock_before", &[FakeClock]),
    ("local::health::situations::a_store", &[Minio]),
    ("local::keys::own_ca::", &[Kubeadm]),
    ("local::lifecycle::upgrade::upgrades_keep_the_data", &[OlderVersions]),
    ("local::standalone::a_whole_control_plane", &[NodeTools]),
    ("local::supervisors_in_cluster::", &[NodeTools]),
    ("local::workers::join::", &[Kubeadm]),
    ("local::workers::join::kubeadm_and_kube_proxy_follow", &[OlderVersions]),
    ("local::workers::join::vendors::calico", &[Calico]),
    ("hosted::", &[StaticBinaries, Nodes]),
    ("hosted::argo_cd::", &[ArgoCd, Registry]),
    ("hosted::backup::restore::a_lost_management_cluster", &[Minio, Workers]),
    ("hosted::backup::restore::earlier_backup::", &[Minio]),
    ("hosted::backup::restore::moving::", &[Minio, Workers]),
    ("hosted::backup::restore::the_migration_guide", &[Kubeadm, FaultTools]),
    ("hosted::cgroup_v2::", &[Emulator]),
    ("hosted::changes::", &[Workers]),
    ("hosted::cluster_api::", &[ClusterApi, Workers]),
    ("hosted::compatibility::", &[PreviousBuild]),
    ("hosted::compatibility::release::", &[Minio, Workers]),
    ("hosted::demo::", &[Workers]),
    ("hosted::etcd::volumes::", &[Csi]),
    ("hosted::explorer::", &[FaultTools, Minio]),
    ("hosted::explorer::every_change", &[OlderVersions]),
    ("hosted::fleet::", &[ExternalSecrets, Gateway, Minio, Registry, Yamllint]),
    ("hosted::fleet::argo_cd", &[ArgoCd]),
    ("hosted::fleet::argo_cd_grows", &[Csi]),
    ("hosted::fleet::argo_cd_runs", &[ClusterApi]),
    ("hosted::fleet::flux", &[Flux]),
    ("hosted::fleet::flux_grows", &[Csi]),
    ("hosted::fleet::flux_runs", &[ClusterApi]),
    ("hosted::flux::", &[Flux, Registry]),
    ("hosted::hibernation::a_kubelet_keeps_it_awake", &[Workers]),
    ("hosted::hibernation::a_sleeping_control_plane_is_upgraded", &[OlderVersions]),
    ("hosted::hibernation::it_is_turned_on", &[Cilium]),
    ("hosted::lifecycle::", &[Helm3]),
    ("hosted::monitoring::", &[Prometheus]),
    ("hosted::network_policies::", &[Cilium]),
    ("hosted::node_failure::", &[Workers]),
    ("hosted::older_nodes::", &[OlderVersions, OlderNodes]),
    ("hosted::oldest_cluster::", &[OldestCluster]),
    ("hosted::production::", &[Minio]),
    ("hosted::readme::", &[Registry, Workers]),
    ("hosted::readme::a_release", &[OtherLibraries]),
    ("hosted::remote_access::the_command", &[Minio, Proxies]),
    ("hosted::routes::", &[Gateway, Routers, Workers]),
    ("hosted::services::", &[Helm3]),
    ("hosted::standalone::cert_manager::", &[CertManager]),
    ("hosted::tenants::", &[FaultTools]),
    ("hosted::test_nodes::", &[FaultTools]),
    ("hosted::upgrade::an_emulated_upgrade", &[PreviousServers]),
    ("hosted::upgrade::the_next_version", &[NextVersion, Workers]),
    ("hosted::upgrade::upgrades_through_every_minor_version", &[OlderVersions]),
    ("hosted::workers::", &[Workers]),
    ("hosted::workers::upstream_tests", &[UpstreamTests]),
    ("release::", &[StaticBinaries, FaultTools, Nodes]),
    ("release::backup", &[Minio, Workers]),
    ("release::cloud", &[Workers]),
    ("release::cluster_api", &[ClusterApi, Workers]),
    ("release::dead_node", &[Minio, Workers]),
    ("release::flux", &[Flux, Registry]),
    ("release::grow", &[Csi]),
    ("release::harmful_change", &[Minio, Workers]),
    ("release::kubeadm", &[Minio, Workers]),
    ("release::manifests", &[Calico]),
    ("release::namespace", &[Minio, Workers]),
    ("release::pause", &[Minio, Workers]),
    ("release::postgresql", &[Kine]),
    ("release::restore", &[Minio, Workers]),
    ("release::upgrade", &[PreviousServers]),
];

/// The component directories of older versions, oldest first.
const UPGRADE_FROM: &str = "PILOTHOUSE_UPGRADE_FROM";

/// Programs that are installed or built for a test. They are provided in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fixture {
    /// Our binaries as `cargo xtask up` builds them. The suite adds the upstream binaries that it would use.
    DebugBinaries,
    /// The binaries of the images, and all upstream control plane binaries.
    StaticBinaries,
    /// libfaketime, and the debug binaries, because a static binary cannot preload it.
    FakeClock,
    /// Helm 4.
    Helm,
    Helm3,
    Prometheus,
    FaultTools,
    /// The images, the node binaries and Helm 4.
    Nodes,
    /// Only the node binaries, which include konnectivity.
    NodeTools,
    Kubeadm,
    /// kubeadm and the programs of the workers' images.
    Workers,
    ClusterApi,
    ArgoCd,
    Flux,
    ExternalSecrets,
    /// The CSI hostpath driver and its sidecars.
    Csi,
    CertManager,
    /// Upstream's end-to-end tests. Their directory replaces that of the workers' tools above.
    UpstreamTests,
    /// The servers and kube-proxy of the Kubernetes version after the default.
    NextVersion,
    /// The control plane of the previous Kubernetes version, with its own etcd.
    PreviousVersion,
    /// The control planes of all older Kubernetes versions.
    OlderVersions,
    /// Only the etcd server of the previous minor version.
    OlderEtcd,
    /// The node binaries of all older Kubernetes versions.
    OlderNodes,
    /// The Kubernetes of the oldest supported management cluster, from conda-forge.
    OldestCluster,
    /// The servers of the previous Kubernetes version, with the newest etcd.
    PreviousServers,
    /// The previous version of Pilothouse.
    PreviousBuild,
    Minio,
    /// MinIO. With `--long`, the test is repeated with each other object store.
    EveryStore,
    /// Traefik and the CRDs of the Gateway API.
    Gateway,
    /// Flannel, and the proxy through which Pods reach a Gateway.
    Routers,
    Cilium,
    /// The CRDs of Calico's operator.
    Calico,
    /// kine and PostgreSQL.
    Kine,
    Registry,
    Proxies,
    Yamllint,
    /// An archive with the glibc and the name service modules of Debian 13.
    OtherLibraries,
    /// An emulated machine, in which the whole test executable runs.
    Emulator,
}

/// The fixtures of the system tests with these names, in the order in which to provide them.
pub(super) fn fixtures_of<'a>(tests: impl IntoIterator<Item = &'a str>) -> Vec<Fixture> {
    let rows = |test: &'a str| TABLE.iter().filter(move |(prefix, _)| test.starts_with(prefix));
    let mut fixtures: Vec<_> = tests.into_iter().flat_map(rows).flat_map(|(_, row)| *row).copied().collect();
    fixtures.sort_unstable();
    fixtures.dedup();
    fixtures
}

/// What these fixtures need from the machine.
pub(crate) fn requirements_of(fixtures: &[Fixture]) -> Vec<Need> {
    fixtures.iter().flat_map(|fixture| fixture.requirements()).copied().collect()
}

impl Fixture {
    fn requirements(self) -> &'static [Need] {
        match self {
            Prometheus => &[Need::Prometheus],
            FaultTools => &[Need::Root, Need::Faults],
            Nodes => &[Need::Root, Need::Images, Need::Nodes],
            Workers => &[Need::Workers],
            Routers => &[Need::Routes],
            Cilium => &[Need::Policies],
            Kine => &[Need::Postgresql],
            Registry => &[Need::Registry],
            Proxies => &[Need::Proxies],
            Yamllint => &[Need::Yamllint],
            OtherLibraries => &[Need::OtherLibraries],
            Emulator => &[Need::Emulator],
            _ => &[],
        }
    }

    /// Whether it changes the environment in a way that other tests must not see.
    pub(super) fn needs_own_process(self) -> bool {
        matches!(self, PreviousServers | Emulator)
    }

    /// Builds what is missing, and tells `command` where it is.
    pub(crate) fn provide(
        self,
        command: &mut Command,
        workspace: &Workspace,
        release: &Release,
    ) -> Result<()> {
        match self {
            DebugBinaries => {
                program::run(&mut products::debug_build(workspace))?;
                command.env("PILOTHOUSE_BINARIES", products::debug_directory(workspace));
            }
            StaticBinaries => use_static_binaries(command, workspace, release)?,
            Helm => management_cluster::use_helm(command)?,
            Helm3 => _ = command.env("PILOTHOUSE_HELM_3", components::ensure_helm(3)?),
            FakeClock => {
                program::run(&mut products::debug_build(workspace))?;
                command.env("PILOTHOUSE_PRELOADABLE_BINARIES", products::debug_directory(workspace));
                command.envs(requirements::libfaketime().map(|library| ("PILOTHOUSE_FAKE_CLOCK", library)));
            }
            Nodes => {
                images::with_profile(products::TEST_PROFILE)?;
                management_cluster::use_nodes(command)?;
            }
            NodeTools => _ = command.env("PILOTHOUSE_NODE_TOOLS", components::ensure_tools(Tools::Node)?),
            Kubeadm | Workers => management_cluster::use_workers(command)?,
            UpstreamTests => management_cluster::use_upstream_tests(command)?,
            PreviousVersion => _ = command.env(UPGRADE_FROM, components::ensure_previous()?),
            OlderVersions => _ = command.env(UPGRADE_FROM, env::join_paths(components::ensure_older()?)?),
            NextVersion => _ = command.env("PILOTHOUSE_UPGRADE_TO", components::ensure_next()?),
            OlderEtcd => _ = command.env("PILOTHOUSE_OLDER_ETCD", components::ensure_older_etcd()?),
            OlderNodes => {
                command
                    .env("PILOTHOUSE_OLDER_NODE_TOOLS", env::join_paths(components::ensure_older_nodes()?)?);
            }
            OldestCluster => {
                let kubeadm = crate::conda::ensure("kubernetes-server=1.33.4", "kubeadm")?;
                command.env("PILOTHOUSE_OLDEST_KUBERNETES", kubeadm.with_file_name(""));
            }
            PreviousServers => _ = command.env(UPGRADE_FROM, components::ensure_previous_servers()?),
            PreviousBuild => _ = command.env("PILOTHOUSE_PREVIOUS", previous::ensure()?),
            Minio | EveryStore => stores::use_minio(command)?,
            Gateway => routes::use_traefik(command)?,
            Routers => _ = command.env("PILOTHOUSE_FLANNEL", components::ensure_tools(Tools::Flannel)?),
            ExternalSecrets => {
                command.env("PILOTHOUSE_EXTERNAL_SECRETS", components::ensure_tools(Tools::ExternalSecrets)?);
            }
            Csi => _ = command.env("PILOTHOUSE_CSI", components::ensure_tools(Tools::Csi)?),
            CertManager => {
                command.env("PILOTHOUSE_CERT_MANAGER", components::ensure_tools(Tools::CertManager)?);
            }
            ClusterApi => management_cluster::use_cluster_api(command)?,
            ArgoCd => {
                // The binary of the command line also contains the servers.
                command.env("PILOTHOUSE_ARGO_CD", crate::conda::ensure("argocd-cli=3.4.3", "argocd")?);
                command.env("PILOTHOUSE_REDIS", crate::conda::ensure("redis-server=8.6.2", "redis-server")?);
            }
            Flux => management_cluster::use_flux(command)?,
            Cilium => _ = command.env("PILOTHOUSE_POLICY_TOOLS", components::ensure_tools(Tools::Policies)?),
            Kine => {
                command.env("PILOTHOUSE_KINE", components::ensure_tools(Tools::Kine)?);
                command.envs(requirements::postgresql().map(|it| ("PILOTHOUSE_POSTGRESQL", it)));
            }
            Calico => {
                let pin = components::pins().join("calico");
                let source = components::module_directory(&pin, "github.com/tigera/operator")?;
                command.env("PILOTHOUSE_CALICO_CRDS", source.join("pkg/imports/crds/operator"));
            }
            Emulator => {
                let runner = checkout::root().join("tests/support/virtual-machine/run");
                command.env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER", runner);
                command.env("PILOTHOUSE_KERNEL", checkout::cache_directory()?.join("debian-kernel"));
            }
            OtherLibraries => _ = command.env("PILOTHOUSE_OTHER_LIBRARIES", ensure_other_libraries()?),
            // These are system packages, which tests find on the PATH.
            Prometheus | FaultTools | Registry | Proxies | Yamllint => {}
        }
        Ok(())
    }
}

fn ensure_other_libraries() -> Result<PathBuf> {
    let archive = checkout::cache_directory()?.join("debian-13-libraries.tar");
    if !archive.exists() {
        let partial = archive.with_extension("partial.tar");
        let mut download = program::program("mmdebstrap");
        download.args(["--variant=extract", "--include=libnss-myhostname,libnss-systemd", "trixie"]);
        program::output(download.arg(&partial))?;
        fs::rename(partial, &archive)?;
    }
    Ok(archive)
}

/// Builds the static binaries and tells `command` where they and the upstream binaries are.
fn use_static_binaries(command: &mut Command, workspace: &Workspace, release: &Release) -> Result<()> {
    program::run(&mut products::static_build(workspace))?;
    command.env("PILOTHOUSE_COMPONENTS", components::ensure(release)?);
    command.env("PILOTHOUSE_BINARIES", products::static_directory(workspace));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_prefix_names_a_module_or_a_test() {
        let exists = |prefix: &str| {
            if crate::test::release::steps().iter().any(|step| step.name == prefix) {
                return true;
            }
            let (module, test) = prefix.rsplit_once("::").unwrap();
            let file = checkout::root().join(format!("tests/system/{}.rs", module.replace("::", "/")));
            let source = fs::read_to_string(file);
            source.is_ok_and(|source| test.is_empty() || source.contains(&format!("fn {test}")))
        };
        let scheduled = crate::test::schedule::TABLE.iter().map(|(prefix, _)| *prefix);
        let stale: Vec<_> = TABLE
            .iter()
            .map(|(prefix, _)| *prefix)
            .chain(scheduled)
            .filter(|prefix| !exists(prefix))
            .collect();
        assert_eq!(stale, [""; 0], "update these rows, here or in schedule.rs");
    }

    #[test]
    fn a_test_gets_the_fixtures_of_its_own_rows_only() {
        assert_eq!(fixtures_of(["local::etcd::membership::any"]), [StaticBinaries, FaultTools]);
        assert_eq!(
            fixtures_of(["hosted::workers::upstream_tests_pass", "hosted::workers::other"]),
            [StaticBinaries, Nodes, Workers, UpstreamTests]
        );
    }

    #[test]
    fn the_smoke_suite_needs_no_root_and_no_system_package() {
        assert_eq!(requirements_of(&fixtures_of(["smoke::start::any"])), []);
    }

    #[test]
    fn the_tests_of_ci_need_nothing_from_conda_forge() {
        let script = fs::read_to_string(checkout::root().join(".ci/run")).unwrap();
        let is_test = |word: &&str| word.starts_with("local::") || word.starts_with("hosted::");
        let tests: Vec<_> = script.split_whitespace().filter(is_test).collect();
        assert_eq!(tests.len(), 3, "{tests:?}");
        let fixtures = fixtures_of(tests);
        assert!(
            [Minio, EveryStore, OldestCluster, Gateway].iter().all(|fixture| !fixtures.contains(fixture)),
            "{fixtures:?}"
        );
    }
}
