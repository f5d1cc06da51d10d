//! The soak test: hours of load and seeded faults, in which no process may grow and no write be lost.

mod faults;
mod growth;
mod results;
mod samples;

use std::fs::File;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::FutureExt as _;
use management_cluster::{HUB_ADDRESS, values_for_workers};
use pki_certificates::Profile;
use test_harness::hosted::{
    Helm, Move, Release, Tenant, TestNodes, Workers, create_secrets, helm_binary, node_options, read_secrets,
    with_workers_of,
};
use test_harness::{Load, Minio};
use test_load::Report;
use tokio::time::{Instant, sleep};

use self::faults::Trial;
use self::results::Results;
use crate::timeout::with_timeout;

/// Options of the soak test.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Time after which no further fault starts
    #[arg(long, default_value = "2h", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Seed of the faults
    #[arg(long, default_value_t = 214)]
    seed: u64,
}

/// The time under load after each fault.
const CALM: Duration = Duration::from_secs(30);
/// Longer than the kubelet's longest backoff.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(7);

/// Runs the test and publishes its results, also if it fails.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    // Not among the temporary files, because the samples explain a failure after the run.
    let path = management_cluster::user_directory("XDG_CACHE_HOME", ".cache").join("pilothouse/soak.csv");
    base_fs::write_private(&path, b"")?;
    let csv = File::options().append(true).open(&path)?;
    println!("the samples go to {}", path.display());
    let mut results = Results::default();
    let soak = AssertUnwindSafe(Box::pin(soak(arguments, &mut results, csv))).catch_unwind();
    let soak = async { soak.await.unwrap_or_else(|_| Err(anyhow::anyhow!("a check panicked; see the log"))) };
    let [typical, longest] = [5, 30].map(|minutes| arguments.duration + Duration::from_mins(minutes));
    if let Err(error) = with_timeout(typical, longest, soak).await {
        results.failures.push(format!("The run ended early: {error:#}"));
    }
    results.tables(arguments.seed).publish()?;
    let problems = results.problems();
    ensure!(problems.is_empty(), "the soak test failed: {problems:#?}");
    Ok(())
}

fn values(backup: &Move) -> Vec<String> {
    let mut values = values_for_workers();
    values.push(
        "etcd.storage.size=1Gi,etcd.quota=512Mi,backup.baseInterval=10m,backup.verifyInterval=5m".to_owned(),
    );
    // A leak shows only in a process that lives long, and node 1 never dies.
    values.extend(
        ["backup", "clusterBootstrap"]
            .map(|it| format!(r"{it}.pod.nodeSelector.kubernetes\.io/hostname=node-1")),
    );
    // The shortest lifetime that all profiles allow. The load keeps its admin certificate.
    let profiles = Profile::ALL.into_iter().filter(|profile| *profile != Profile::Administrator);
    values.extend(profiles.map(|profile| format!("certificateAuthority.lifetimes.{profile}=12m")));
    let values = values.iter().map(|value| format!("--set={value}"));
    values.chain(backup.backup_values()).chain([Release::values_file("values-ha.yaml")]).collect()
}

async fn soak(arguments: &Arguments, results: &mut Results, csv: File) -> Result<()> {
    let nodes = TestNodes::own("soak", node_options::fixed_directory).await;
    let minio = Minio::start_in(&nodes.cluster.outside_network()?, HUB_ADDRESS).await;
    let (backup, tenant) =
        (Move::through(minio.url("soak")), Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await);
    backup.create_secrets(&tenant).await;

    let (helm, values) = (Helm::new(helm_binary(), tenant.kubeconfig()), values(&backup));
    let release =
        Release::new(&tenant, &helm, "demo", &values.iter().map(String::as_str).collect::<Vec<_>>());

    Box::pin(with_workers_of(&nodes.cluster, &tenant, &release, async |workers| {
        workers.join_all().await;
        create_secrets(workers.plane.hosted).await;

        let began = Instant::now();
        let trials = async {
            for fault in Trial::all(arguments.seed).take_while(|_| began.elapsed() < arguments.duration) {
                println!("{:.0?}: {fault:?}", began.elapsed());
                let (report, checked) = Box::pin(trial(workers, &fault)).await;
                println!(
                    "  {} requests failed, violations: {:?}, check: {checked:?}",
                    report.failed(),
                    report.violations()
                );
                results.failures.extend(checked.err().map(|error| format!("{fault:?}: {error:#}")));
                results.trials.push((fault, report));
                results.duration = began.elapsed();
            }
        };

        tokio::select! {
            () = trials => {}
            Err(error) = samples::collect(&workers.plane, &mut results.samples, csv) => return Err(error),
        }

        read_secrets(workers.plane.hosted).await;
        Move::command(&tenant, &release, "backup verify").await;
        Ok(())
    }))
    .await
}

/// Injects one fault under load, and waits until both clusters are healthy again.
async fn trial(workers: &Workers<'_>, fault: &Trial) -> (Report, Result<()>) {
    let load = Load::start(workers.plane.cluster, 1, workers.plane.hosted).await;
    let checked = Box::pin(faults::apply(workers, fault)).await;
    sleep(CALM).await;
    workers.plane.until_healthy(RECOVERY_TIMEOUT).await;
    workers.until_add_ons_ready().await;
    (load.report().await, checked)
}
