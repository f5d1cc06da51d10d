//! The test suites. Each suite builds what it needs, so it can run alone.
//!
//! A suite with real binaries is one test target with `test = false`, which plain `cargo test`
//! skips. Inside such a target, `#[ignore]` marks the tests of the nightly suite. In the other
//! targets, it marks tests that need root, which the install suite runs.

use std::cell::RefCell;
use std::env;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

use super::{lint, selection, stores};
use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Release, Tools};
use crate::requirements::Need::{
    self, Faults, Images, Nodes, Policies, Prometheus, Protoc, Registry, Root, Workers,
};
use crate::{chart, images, management_cluster, products, program, requirements, scratch};

pub(super) struct Suite {
    pub(super) name: &'static str,
    /// What the suite checks, how long it takes and what it needs. Shown by `--help`.
    pub(super) help: &'static str,
    pub(super) needs: &'static [Need],
    pub(super) needs_go: bool,
    pub(super) run: fn(&Context<'_>) -> Result<()>,
}

pub(super) static SUITES: [Suite; 16] = [
    Suite {
        name: "unit",
        help: "Unit and property tests, the same as `cargo test`. 3 min",
        needs: &[Protoc],
        needs_go: false,
        run: unit,
    },
    Suite {
        name: "smoke",
        help: "Start, failover and restart of a real control plane. 2 min, needs Go",
        needs: &[Protoc],
        needs_go: true,
        run: smoke,
    },
    Suite {
        name: "lint",
        help: "Formatting, conventions, clippy, rustdoc and licenses. 4 min",
        needs: &[Protoc],
        needs_go: false,
        run: |context| lint::run(&context.workspace),
    },
    Suite {
        name: "chart",
        help: "Helm chart checks that need no nodes. 4 min, needs Go",
        needs: &[Protoc, Prometheus],
        needs_go: true,
        run: chart,
    },
    Suite {
        name: "install",
        help: "Release, install on real nodes and join workers. 6 min, needs root and Go",
        needs: &[Root, Protoc, Images, Nodes, Registry, Workers],
        needs_go: true,
        run: install,
    },
    Suite {
        name: "etcd",
        help: "Membership, defragmentation and recovery with real etcd. 15 min, needs root and Go",
        needs: &[Root, Protoc, Faults],
        needs_go: true,
        run: |context| context.run(&mut context.local("etcd")?, &[]),
    },
    Suite {
        name: "e2e",
        help: "Failover, rotation and bad input on one machine. 50 min, needs root and Go",
        needs: &[Root, Protoc, Faults],
        needs_go: true,
        run: |context| {
            let mut command = context.local("e2e")?;
            command.env(UPGRADE_FROM, env::join_paths(components::ensure_older()?)?);
            command.env(NODE_TOOLS, components::ensure_tools(Tools::Node)?);
            management_cluster::use_workers(&mut command)?;
            context.run(&mut command, &[])
        },
    },
    Suite {
        name: "robustness",
        help: "Seeded random faults under load. 5 min, needs root and Go",
        needs: &[Root, Protoc, Faults],
        needs_go: true,
        run: |context| context.run(&mut context.local("robustness")?, &[]),
    },
    Suite {
        name: "hosted",
        help: "Install, upgrade and join workers on real nodes. 55 min, needs root and Go",
        needs: &[Root, Protoc, Images, Nodes, Prometheus, Workers],
        needs_go: true,
        run: hosted,
    },
    Suite {
        name: "upgrade",
        help: "Upgrade from an earlier Pilothouse, rollback and restore. 15 min, needs root, Go and micromamba",
        needs: &[Root, Protoc, Images, Nodes, Workers],
        needs_go: true,
        run: upgrade,
    },
    Suite {
        name: "routes",
        help: "A shared Gateway, an Ingress, a load balancer and Flannel. 15 min, needs root, Go and micromamba",
        needs: &[Root, Protoc, Images, Nodes, Workers, Need::Routes],
        needs_go: true,
        run: routes,
    },
    Suite {
        name: "cluster-api",
        help: "Cluster API's managers with a fake infrastructure provider. 15 min, needs root and Go",
        needs: &[Root, Protoc, Images, Nodes, Workers],
        needs_go: true,
        run: cluster_api,
    },
    Suite {
        name: "backup",
        help: "Backups to MinIO, SeaweedFS and Azurite, with faults. 20 min, needs Go, micromamba and npm",
        needs: &[Protoc],
        needs_go: true,
        run: backup,
    },
    Suite {
        name: "nightly",
        help: "Long fault tests, older versions and all repetitions. 4 h, needs root, Go and micromamba",
        needs: &[Root, Protoc, Images, Nodes, Workers, Faults, Policies],
        needs_go: true,
        run: nightly,
    },
    Suite {
        name: "cgroup-v2",
        help: "A node and an out-of-memory kill in an emulated machine. Under 2 h, needs root, Go and Debian",
        needs: &[Root, Protoc, Images, Nodes, Need::Emulator],
        needs_go: true,
        run: cgroup_v2,
    },
    Suite {
        name: "soak",
        help: "Leaks and lost writes under seeded faults. 2 h, needs root, Go and micromamba",
        needs: &[Root, Protoc, Images, Nodes, Workers],
        needs_go: true,
        run: soak,
    },
];

/// The module of the `hosted` target that makes up the `install` suite.
const README_TESTS: &str = "readme::";
/// The modules of the `backup` target that use the selected store. The others run only once.
const STORE_TESTS: [&str; 4] = ["bad_input::", "history::", "outages::", "revocation::"];
const NODE_TOOLS: &str = "PILOTHOUSE_NODE_TOOLS";
/// The component directories of older versions, oldest first.
const UPGRADE_FROM: &str = "PILOTHOUSE_UPGRADE_FROM";

/// The settings that all suites of a run share.
pub(super) struct Context<'a> {
    release: Release,
    workspace: Workspace,
    /// The directory for the temporary files of tests.
    scratch: &'a Path,
    test_arguments: &'a [String],
    /// The tests that the current suite has run, or `None` if it has run no test target.
    selected: RefCell<Option<Vec<String>>>,
}

fn unit(context: &Context<'_>) -> Result<()> {
    context.run_selected(context.cargo_test().args(["--quiet", "--"]), &[])
}

fn smoke(context: &Context<'_>) -> Result<()> {
    context.run(&mut context.with_debug_binaries("smoke")?, &[])
}

fn chart(context: &Context<'_>) -> Result<()> {
    chart::check()?;
    let mut command = context.with_debug_binaries("chart")?;
    management_cluster::use_helm(&mut command)?;
    context.run(&mut command, &[])
}

fn install(context: &Context<'_>) -> Result<()> {
    context.run(context.cargo_test().arg("--tests"), &["--ignored"])?;
    let mut command = context.on_nodes("hosted")?;
    management_cluster::use_workers(&mut command)?;
    context.run(&mut command, &[README_TESTS])
}

fn hosted(context: &Context<'_>) -> Result<()> {
    let mut command = context.on_nodes("hosted")?;
    command.env(UPGRADE_FROM, components::ensure_previous_servers()?);
    management_cluster::use_upstream_tests(&mut command)?;
    context.run(&mut command, &["--skip", README_TESTS])
}

fn upgrade(context: &Context<'_>) -> Result<()> {
    let previous = super::previous::ensure()?;
    let mut command = context.on_nodes("upgrade")?;
    management_cluster::use_workers(&mut command)?;
    stores::use_minio(&mut command)?;
    context.run(command.env("PILOTHOUSE_PREVIOUS", previous), &[])
}

fn routes(context: &Context<'_>) -> Result<()> {
    let mut command = context.on_nodes("routes")?;
    management_cluster::use_workers(&mut command)?;
    super::routes::use_traefik(&mut command)?;
    command.env("PILOTHOUSE_FLANNEL", components::ensure_tools(Tools::Flannel)?);
    context.run(&mut command, &[])
}

fn cluster_api(context: &Context<'_>) -> Result<()> {
    let mut command = context.on_nodes("cluster-api")?;
    management_cluster::use_cluster_api(&mut command)?;
    context.run(&mut command, &[])
}

fn backup(context: &Context<'_>) -> Result<()> {
    let run = |store: &String| {
        // libtest runs the tests that match any filter, so a filter of the user replaces these.
        let is_repetition = store != "minio" && context.test_arguments.is_empty();
        let filters: &[&str] = if is_repetition { &STORE_TESTS } else { &[] };
        context.run(&mut context.with_store(store)?, filters).with_context(|| format!("with {store}"))
    };
    // All stores run even if one fails.
    let results: Vec<_> = stores::selected().iter().map(run).collect();
    results.into_iter().collect()
}

fn cgroup_v2(context: &Context<'_>) -> Result<()> {
    let mut command = context.on_nodes("cgroup-v2")?;
    let runner = crate::checkout::root().join("tests/support/virtual-machine/run");
    command.env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER", runner);
    command.env("PILOTHOUSE_KERNEL", crate::checkout::cache_directory()?.join("debian-kernel"));
    context.run(&mut command, &[])
}

/// The suite is part of tests/benchmarks, because it writes a page with plots.
fn soak(context: &Context<'_>) -> Result<()> {
    let mut command = program::cargo();
    command.args(["run", "--quiet", "--package", "benchmarks", "--features", "plots", "--", "--output"]);
    command.arg(context.workspace.target_directory.join("soak")).arg("soak");
    command.env(scratch::VARIABLE, context.scratch).env("PILOTHOUSE_PROFILE", products::TEST_PROFILE);
    use_static_binaries(&mut command, &context.workspace, &Release::pinned(DEFAULT_KUBERNETES)?)?;
    images::with_profile(products::TEST_PROFILE)?;
    management_cluster::use_nodes(&mut command)?;
    management_cluster::use_workers(&mut command)?;
    stores::use_minio(&mut command)?;
    program::run(&mut command)
}

fn nightly(context: &Context<'_>) -> Result<()> {
    let older = env::join_paths(components::ensure_older()?)?;
    let mut e2e = context.with_static_binaries("e2e", &Release::pinned(DEFAULT_KUBERNETES)?)?;
    e2e.env(NODE_TOOLS, components::ensure_tools(Tools::Node)?);
    e2e.env(UPGRADE_FROM, &older).env("PILOTHOUSE_ROUNDS", "full");
    management_cluster::use_workers(&mut e2e)?;
    let mut nodes = context.on_nodes("nodes")?;
    let mut hosted = context.on_nodes("hosted")?;
    hosted.env(UPGRADE_FROM, &older);
    management_cluster::use_workers(&mut hosted)?;
    hosted.env("PILOTHOUSE_POLICY_TOOLS", components::ensure_tools(Tools::Policies)?);
    hosted.env("PILOTHOUSE_OLDER_NODE_TOOLS", env::join_paths(components::ensure_older_nodes()?)?);
    super::use_minio(&mut hosted)?;
    // All targets run even if one fails.
    let results = [
        context.run(&mut e2e, &["--include-ignored"]),
        context.run(&mut context.local("etcd")?, &["--ignored"]),
        context.run(&mut context.with_store("minio")?, &["--ignored"]),
        context.run(&mut nodes, &[]),
        context.run(&mut hosted, &["--ignored"]),
    ];
    results.into_iter().collect()
}

/// Builds the static binaries and tells `command` where they and the upstream binaries are.
///
/// Tests with a wrong clock use the debug binaries, because a static binary cannot preload
/// libfaketime.
pub(crate) fn use_static_binaries(
    command: &mut Command,
    workspace: &Workspace,
    release: &Release,
) -> Result<()> {
    program::run(&mut products::static_build(workspace))?;
    program::run(&mut products::debug_build(workspace))?;
    command.env("PILOTHOUSE_COMPONENTS", components::ensure(release)?);
    command.env("PILOTHOUSE_BINARIES", products::static_directory(workspace));
    command.env("PILOTHOUSE_PRELOADABLE_BINARIES", products::debug_directory(workspace));
    command.envs(requirements::libfaketime().map(|library| ("PILOTHOUSE_FAKE_CLOCK", library)));
    Ok(())
}

impl<'a> Context<'a> {
    pub(super) fn new(release: Release, scratch: &'a Path, test_arguments: &'a [String]) -> Result<Self> {
        Ok(Self {
            release,
            workspace: Workspace::read()?,
            scratch,
            test_arguments,
            selected: RefCell::default(),
        })
    }

    /// Runs a suite. A filter of the user has to match in only one of its targets.
    pub(super) fn run_suite(&self, suite: &Suite) -> Result<()> {
        let result = (suite.run)(self);
        result.and(self.selected.take().map_or(Ok(()), |names| selection::check(&names, self.test_arguments)))
    }

    /// Always selects the whole workspace. Fewer packages would mean other features and a rebuild.
    fn cargo_test(&self) -> Command {
        let mut command = program::cargo();
        command.args(["test", "--workspace", "--no-fail-fast"]).env(scratch::VARIABLE, self.scratch);
        command
    }

    fn with_debug_binaries(&self, target: &str) -> Result<Command> {
        program::run(&mut products::debug_build(&self.workspace))?;
        let mut command = self.cargo_test();
        command.args(["--test", target]);
        command.env("PILOTHOUSE_COMPONENTS", components::ensure_minimal(&self.release)?);
        command.env("PILOTHOUSE_BINARIES", products::debug_directory(&self.workspace));
        Ok(command)
    }

    fn with_static_binaries(&self, target: &str, release: &Release) -> Result<Command> {
        let mut command = self.cargo_test();
        use_static_binaries(command.args(["--test", target]), &self.workspace, release)?;
        Ok(command)
    }

    /// A test target that runs control planes directly on this machine.
    fn local(&self, target: &str) -> Result<Command> {
        self.with_static_binaries(target, &self.release)
    }

    /// The `backup` target with `store`.
    fn with_store(&self, store: &str) -> Result<Command> {
        let mut command = self.local("backup")?;
        stores::select(&mut command, store)?;
        Ok(command)
    }

    /// A test target that runs the images on test nodes.
    fn on_nodes(&self, target: &str) -> Result<Command> {
        let mut command = self.with_static_binaries(target, &Release::pinned(DEFAULT_KUBERNETES)?)?;
        images::with_profile(products::TEST_PROFILE)?;
        management_cluster::use_nodes(&mut command)?;
        Ok(command)
    }

    /// Runs one test at a time: a second control plane on two cores would cause timeouts.
    fn run(&self, command: &mut Command, filters: &[&str]) -> Result<()> {
        self.run_selected(command.args(["--", "--test-threads=1", "--nocapture"]), filters)
    }

    fn run_selected(&self, command: &mut Command, filters: &[&str]) -> Result<()> {
        program::run(command.args(filters).args(self.test_arguments))?;
        let names = selection::list(command)?;
        if self.test_arguments.is_empty() {
            selection::check(&names, filters)?;
        }
        self.selected.borrow_mut().get_or_insert_default().extend(names);
        Ok(())
    }
}
