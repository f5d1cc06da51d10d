//! `cargo xtask bench`: builds the binaries, then runs tests/benchmarks, which writes its pages to
//! docs/benchmarks.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use clap::Subcommand;

use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Release};
use crate::requirements::{self, Need};
use crate::scratch::{self, Scratch};
use crate::{checkout, images, management_cluster, products, program};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    benchmark: Benchmark,
    /// Cargo profile of the measured binaries. `ci` has no link-time optimization and builds much faster.
    #[arg(long, global = true, default_value = "release", value_parser = ["release", products::TEST_PROFILE])]
    profile: String,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Start time and memory on this machine, compared with the same binaries without supervisors.
    Start(Start),
    /// `helm install` on three nodes, compared with plain Pods. Needs root.
    Hosted(Hosted),
    /// The write interruption of a move, compared with a plain install. Needs root and micromamba.
    Move {
        /// Number of measurements of each side.
        #[arg(long, default_value_t = 3, value_name = "COUNT")]
        rounds: u32,
    },
    /// Concurrent installs, and many hibernating control planes on three nodes. Needs root.
    Density(Density),
    /// Failed and slow requests during changes, compared with plain Pods. Needs root.
    ///
    /// With --rate, --set or --without-baseline, the page goes to target/bench instead of docs.
    Disruption(Disruption),
    /// Webhooks, logs and aggregated APIs during rollouts, compared with a sidecar. Needs root.
    Tunnel(Tunnel),
    /// Latency from Pods through a shared Gateway, compared with a node port. Needs root and micromamba.
    Gateway,
    /// Time from `helm install` to a Pod on a Cluster API machine. Needs root.
    ClusterApi {
        /// Number of installs.
        #[arg(long, default_value_t = 3)]
        rounds: u32,
    },
    /// Failed requests when a management node dies. Needs root and micromamba.
    NodeFailure,
    /// Time of a restore from MinIO, compared with etcdutl. Needs micromamba and 10 GB of disk.
    Restore(Restore),
    /// RPO and write latency with MinIO. Needs micromamba.
    Backup(Backup),
    /// CPU and memory of idle and sleeping control planes, compared with the same binaries without
    /// supervisors.
    Idle(Idle),
    /// Scheduling throughput and resources with nodes that KWOK simulates, compared with the same
    /// binaries without supervisors.
    LargeTenant(LargeTenant),
}

#[derive(clap::Args)]
struct Start {
    /// Kubernetes version: 1.35, 1.36 or 1.37.
    #[arg(long, default_value = DEFAULT_KUBERNETES, value_name = "VERSION")]
    kubernetes: String,
    /// Number of measurements of each start.
    #[arg(long, default_value_t = 7, value_name = "COUNT")]
    rounds: usize,
}

#[derive(clap::Args)]
struct Hosted {
    /// Number of measurements of each installation.
    #[arg(long, default_value_t = 5, value_name = "COUNT")]
    rounds: u32,
}

#[derive(clap::Args)]
struct Density {
    /// Run only this part.
    #[arg(value_parser = DENSITY_PARTS)]
    part: Option<String>,
    /// Number of control planes [default: 10 installs, and 30 that hibernate].
    #[arg(long, value_name = "COUNT")]
    control_planes: Option<u32>,
    /// Number of measurements of the concurrent installs.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    rounds: u32,
    /// Also install another build, from a directory with its images/ and charts/.
    #[arg(long, value_name = "DIRECTORY")]
    compare_with: Option<PathBuf>,
}

const DENSITY_PARTS: [&str; 2] = ["installs", "hibernation"];

#[derive(clap::Args)]
struct Disruption {
    /// Number of measurements of each change.
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    rounds: u32,
    /// Changes to measure, separated by commas. Other changes keep their published results.
    #[arg(long, value_name = "NAMES")]
    changes: Option<String>,
    /// Total requests per second [default: 200].
    #[arg(long, value_name = "NUMBER")]
    rate: Option<u32>,
    /// Chart value to set, as in `helm --set`. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Do not measure the plain Pods.
    #[arg(long)]
    without_baseline: bool,
}

#[derive(clap::Args)]
struct Tunnel {
    /// Number of measurements of each change.
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    rounds: u32,
}

#[derive(clap::Args)]
struct Restore {
    /// Number of measurements of each side.
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    rounds: u32,
    /// Directory with an earlier build of the Pilothouse binaries, with the same profile. That build
    /// writes the backup, and is measured too. Its `pilothouse up` must accept --set.
    #[arg(long, value_name = "DIR")]
    other_binaries: Option<PathBuf>,
    /// The name of that build on the page.
    #[arg(long, default_value = "Other build", value_name = "TEXT")]
    other_name: String,
}

#[derive(clap::Args)]
struct Backup {
    /// Number of measurements of each side.
    #[arg(long, default_value_t = 5, value_name = "COUNT")]
    rounds: u32,
}

#[derive(clap::Args)]
struct Idle {
    /// Parts to measure, separated by commas: single, ha, wake and gc. Other parts keep their
    /// published results.
    #[arg(long, default_value = "single,ha,wake", value_name = "NAMES")]
    parts: String,
    /// Number of measurements of each side.
    #[arg(long, default_value_t = 5, value_name = "COUNT")]
    rounds: u32,
    /// Directory with another build of the Pilothouse binaries, to measure as a further side.
    #[arg(long, value_name = "DIR")]
    other_binaries: Option<PathBuf>,
    /// The name of that build on the page.
    #[arg(long, default_value = "Other build", value_name = "TEXT")]
    other_name: String,
}

#[derive(clap::Args)]
struct LargeTenant {
    /// Number of measurements of each side.
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    rounds: u32,
    /// Number of simulated nodes.
    #[arg(long, default_value_t = 500, value_name = "COUNT")]
    nodes: u32,
    /// Number of Pods.
    #[arg(long, default_value_t = 5000, value_name = "COUNT")]
    pods: u32,
}

/// The results are merged into docs/benchmarks/conformance.md.
#[derive(clap::Args)]
pub(crate) struct Conformance {
    /// Run only the tests whose name contains this text.
    #[arg(long, value_name = "TEXT")]
    focus: Option<String>,
    /// Run only one part of the tests, such as 2/6.
    #[arg(long, value_name = "PART/PARTS")]
    part: Option<String>,
    /// Leave out the tests that passed in the published results.
    #[arg(long)]
    remaining: bool,
    /// Number of tests at a time [default: 4].
    #[arg(long, value_name = "COUNT")]
    parallel: Option<u8>,
}

/// What a benchmark needs besides nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extra {
    Nothing,
    ClusterApi,
    Gateway,
    Minio,
    PreviousVersion,
    Workers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let profile = arguments.profile.as_str();
    match &arguments.benchmark {
        Benchmark::Start(Start { kubernetes, rounds }) => {
            on_this_machine(profile, kubernetes, &["start", "--rounds", &rounds.to_string()], |_| Ok(()))
        }
        Benchmark::Backup(Backup { rounds }) => on_this_machine(
            profile,
            DEFAULT_KUBERNETES,
            &["backup", "--rounds", &rounds.to_string()],
            crate::test::use_minio,
        ),
        Benchmark::Hosted(Hosted { rounds }) => {
            on_nodes(profile, &["hosted", "--rounds", &rounds.to_string()], Extra::Nothing, &published())
        }
        Benchmark::Move { rounds } => {
            on_nodes(profile, &["move", "--rounds", &rounds.to_string()], Extra::Minio, &published())
        }
        Benchmark::ClusterApi { rounds } => on_nodes(
            profile,
            &["cluster-api", "--rounds", &rounds.to_string()],
            Extra::ClusterApi,
            &published(),
        ),
        Benchmark::Gateway => on_nodes(profile, &["gateway"], Extra::Gateway, &published()),
        Benchmark::NodeFailure => on_nodes(profile, &["node-failure"], Extra::Gateway, &published()),
        Benchmark::Density(density) => density.run(profile),
        Benchmark::Restore(restore) => restore.run(profile),
        Benchmark::Idle(idle) => idle.run(profile),
        Benchmark::LargeTenant(tenant) => tenant.run(profile),
        Benchmark::Disruption(disruption) => disruption.run(profile),
        Benchmark::Tunnel(Tunnel { rounds }) => {
            on_nodes(profile, &["tunnel", "--rounds", &rounds.to_string()], Extra::Workers, &published())
        }
    }
}

/// Runs a benchmark of local control planes. `prepare` adds the other programs that it needs.
fn on_this_machine(
    profile: &str,
    kubernetes: &str,
    line: &[&str],
    prepare: fn(&mut Command) -> Result<()>,
) -> Result<()> {
    let release = Release::pinned(kubernetes)?;
    requirements::ensure(&[Need::Protoc])?;
    let workspace = Workspace::read()?;
    let (mut build, binaries) = if profile == products::TEST_PROFILE {
        (products::static_build(&workspace), products::static_directory(&workspace))
    } else {
        (products::release_build(&workspace), workspace.target_directory.join("release"))
    };
    program::run(&mut build)?;
    let mut bench = bench(profile, &binaries, &release, &published())?;
    prepare(&mut bench)?;
    let scratch = Scratch::claim()?;
    program::run(bench.env(scratch::VARIABLE, scratch.path()).args(line))
}

impl Density {
    fn run(&self, profile: &str) -> Result<()> {
        let (rounds, count) = (self.rounds.to_string(), self.control_planes.map(|count| count.to_string()));
        // The benchmark runs in another working directory.
        let other = self.compare_with.as_ref().map(std::path::absolute).transpose()?;
        let other = other.map(|directory| directory.display().to_string());
        for part in DENSITY_PARTS.into_iter().filter(|part| self.part.as_ref().is_none_or(|it| it == part)) {
            let mut line = vec!["density", part];
            line.extend(count.iter().flat_map(|count| ["--control-planes", count.as_str()]));
            if part == "installs" {
                line.extend(["--rounds", &rounds]);
                line.extend(other.iter().flat_map(|other| ["--compare-with", other.as_str()]));
            }
            on_nodes(profile, &line, Extra::Nothing, &published())?;
        }
        Ok(())
    }
}

impl Restore {
    fn run(&self, profile: &str) -> Result<()> {
        let (rounds, other) = (self.rounds.to_string(), other_binaries(self.other_binaries.as_deref())?);
        let mut line = vec!["restore", "--rounds", &rounds, "--other-name", &self.other_name];
        line.extend(other.as_deref());
        on_this_machine(profile, DEFAULT_KUBERNETES, &line, crate::test::use_minio)
    }
}

/// The flag that selects another build. The benchmark runs in another working directory.
fn other_binaries(directory: Option<&Path>) -> Result<Option<String>> {
    let directory = directory.map(std::path::absolute).transpose()?;
    Ok(directory.map(|directory| format!("--other-binaries={}", directory.display())))
}

impl Idle {
    fn run(&self, profile: &str) -> Result<()> {
        let rounds = self.rounds.to_string();
        let other = other_binaries(self.other_binaries.as_deref())?;
        let mut line =
            vec!["idle", "--parts", &self.parts, "--rounds", &rounds, "--other-name", &self.other_name];
        line.extend(other.as_deref());
        on_this_machine(profile, DEFAULT_KUBERNETES, &line, |_| Ok(()))
    }
}

impl LargeTenant {
    fn run(&self, profile: &str) -> Result<()> {
        let [rounds, nodes, pods] = [self.rounds, self.nodes, self.pods].map(|count| count.to_string());
        let kwok = format!("--kwok={}", components::ensure_tools(components::Tools::Kwok)?.display());
        let line = ["large-tenant", "--rounds", &rounds, "--nodes", &nodes, "--pods", &pods, &kwok];
        on_this_machine(profile, DEFAULT_KUBERNETES, &line, |_| Ok(()))
    }
}

impl Disruption {
    fn run(&self, profile: &str) -> Result<()> {
        let (rounds, rate) = (self.rounds.to_string(), self.rate.map(|rate| rate.to_string()));
        let mut line = vec!["disruption", "--rounds", &rounds];
        line.extend(rate.iter().flat_map(|rate| ["--rate", rate.as_str()]));
        line.extend(self.changes.iter().flat_map(|names| ["--changes", names.as_str()]));
        line.extend(self.set.iter().flat_map(|value| ["--set", value.as_str()]));
        line.extend(self.without_baseline.then_some("--without-baseline"));
        // Results with other settings are not comparable with the published ones.
        let is_standard = self.rate.is_none() && self.set.is_empty() && !self.without_baseline;
        let output =
            if is_standard { published() } else { Workspace::read()?.target_directory.join("bench") };
        on_nodes(profile, &line, Extra::PreviousVersion, &output)
    }
}

impl Conformance {
    pub(crate) fn run(&self) -> Result<()> {
        let parallel = self.parallel.map(|count| count.to_string());
        let mut line = vec!["conformance"];
        for (flag, value) in [("--focus", &self.focus), ("--part", &self.part), ("--parallel", &parallel)] {
            line.extend(value.iter().flat_map(|value| [flag, value.as_str()]));
        }
        line.extend(self.remaining.then_some("--remaining"));
        on_nodes(products::TEST_PROFILE, &line, Extra::Workers, &published())
    }
}

/// Runs a benchmark on test nodes, with images of this cargo profile.
fn on_nodes(profile: &str, line: &[&str], extra: Extra, output: &Path) -> Result<()> {
    requirements::ensure(&[Need::Root, Need::Protoc, Need::Images, Need::Nodes])?;
    let release = Release::pinned(DEFAULT_KUBERNETES)?;
    let workspace = Workspace::read()?;
    // The management cluster is not measured, so it can use the faster build.
    program::run(&mut products::static_build(&workspace))?;
    images::with_profile(profile)?;
    let mut bench = bench(profile, &products::static_directory(&workspace), &release, output)?;
    management_cluster::use_nodes(&mut bench)?;
    if extra == Extra::ClusterApi {
        requirements::ensure(&[Need::Workers])?;
        management_cluster::use_cluster_api(&mut bench)?;
    }
    if extra == Extra::Gateway {
        requirements::ensure(&[Need::Workers, Need::Routes])?;
        management_cluster::use_workers(&mut bench)?;
        crate::test::use_traefik(&mut bench)?;
    }
    if extra == Extra::Minio {
        crate::test::use_minio(&mut bench)?;
    }
    if extra == Extra::Workers {
        requirements::ensure(&[Need::Workers])?;
        management_cluster::use_upstream_tests(&mut bench)?;
    }
    if extra == Extra::PreviousVersion {
        bench.env("PILOTHOUSE_UPGRADE_FROM", components::ensure_previous_servers()?);
    }
    let scratch = Scratch::claim()?;
    program::run(bench.env(scratch::VARIABLE, scratch.path()).args(line))
}

/// The folder of the published results.
fn published() -> PathBuf {
    checkout::root().join("docs/benchmarks")
}

/// The command that runs tests/benchmarks. The caller adds the benchmark and its options.
fn bench(profile: &str, binaries: &Path, release: &Release, output: &Path) -> Result<Command> {
    let mut command = program::cargo();
    command.args(["run", "--quiet", "--package", "benchmarks", "--features", "plots", "--"]);
    command.arg("--output").arg(output);
    command.env("PILOTHOUSE_COMPONENTS", components::ensure(release)?);
    command.env("PILOTHOUSE_BINARIES", binaries).env("PILOTHOUSE_PROFILE", profile);
    Ok(command)
}
