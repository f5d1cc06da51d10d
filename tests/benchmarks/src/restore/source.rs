//! A control plane with a large backup, and the timed ways to restore that backup.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backup::store::Target;
use base_process::{ChildExit, Spawn, capture};
use test_harness::{Backups, Build, LocalPlane, SMALLEST, client, eventually, shell};
use time::OffsetDateTime;
use tokio::time::Instant;

use super::data::{self, Objects};
use super::outage;
use super::steps::{self, Steps};

const QUOTA: &str = "--set=etcd.quota=8Gi";
/// Timeout for a start or a restore on two busy cores.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
/// A restore in place also reads all objects twice, and stores a new base.
const IN_PLACE_TIMEOUT: Duration = Duration::from_mins(15);

/// The durations of one restore in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    pub(super) total: f64,
    /// The part of the total during which the API does not respond.
    pub(super) without_api: f64,
}

/// Each build has its own source, because builds need not read each other's backups.
pub(super) struct Source {
    pub(super) build: Build,
    pub(super) plane: LocalPlane,
    pub(super) backups: Backups,
    /// The number of objects that a restore must bring back.
    pub(super) objects: i64,
    /// The sizes of the backup, as whole sentences.
    pub(super) description: String,
    /// The flags of `pilothouse restore` that select the end of the written log.
    target: [String; 2],
}

impl Source {
    /// Starts a control plane, and stores a `base` and a log of `revisions` at `url`.
    pub(super) async fn start(build: Build, url: String, base: Objects, revisions: usize) -> Result<Self> {
        let backups = Backups::at(url);
        let mut plane = backups.source(&[&SMALLEST[..], &[QUOTA]].concat());
        plane.set_build(&build);
        plane.start();
        plane.until_ready(TIMEOUT).await;
        let record = plane.state_directory().join("version-record");
        eventually("the version is recorded", TIMEOUT, async || record.metadata()).await;

        let pid = plane.instance("etcd-backup-0").await.supervisor_pid.context("etcd-backup does not run")?;
        let (mut memory, mut revision) = (0.0, 0);
        tokio::select! {
            written = data::write_history(&plane, &backups, base, revisions) => revision = written?,
            failed = data::track_memory(pid, &mut memory) => failed?,
        }

        let objects = data::count(&mut plane.etcd().await).await?;
        let latest = backups.catalog().await.plan(None, Target::Latest)?;
        let logged = revision - latest.base.name.start;
        ensure!(
            logged >= i64::try_from(revisions)?,
            "a newer base has shortened the log to {logged} revisions"
        );

        let description = format!(
            "The base has {} objects in {} MiB, and takes {} MiB in the store.\n\
             The log has {revisions} revisions.\n\
             While etcd-backup wrote them, its own memory peaked at {memory:.0} MiB.",
            base.count,
            latest.base.manifest.size >> 20,
            latest.base.manifest.stored_size >> 20
        );
        let target = [format!("--timeline={}", latest.timeline.id), format!("--revision={revision}")];
        Ok(Self { build, plane, backups, objects, description, target })
    }

    /// Restores from `url` into a new control plane. Returns the times until etcd is ready, and until
    /// all instances are. If `steps` is set, adds the duration of each step to it.
    pub(super) async fn restore_into_new(&self, url: &str, steps: Option<&mut Steps>) -> Result<[Times; 2]> {
        let flags = self.backups.restore_flags().map(|flag| flag.replace(&self.backups.url, url));
        let mut plane = LocalPlane::planned(
            &[&SMALLEST[..], &[QUOTA, data::ENCRYPTION], &flags.each_ref().map(String::as_str)].concat(),
        );
        plane.set_build(&self.build);

        // No measurement pays for the writes of the one before.
        shell("sync").await;
        let began = OffsetDateTime::now_utc();
        plane.start();

        // Running `pilothouse status` ten times per second would slow the restore down.
        let log =
            |name| std::fs::read_to_string(plane.state_directory().join("instances").join(name).join("log"));
        eventually("etcd starts", TIMEOUT, async || {
            if log("etcd-0").is_ok_and(|it| it.contains(steps::ETCD_STARTS)) {
                Ok(())
            } else {
                Err(plane.output())
            }
        })
        .await;

        plane
            .until("etcd is ready", TIMEOUT, |all| all.iter().any(|it| it.component == "etcd" && it.ready))
            .await;
        let etcd_ready = OffsetDateTime::now_utc();

        plane
            .until("the API is ready", TIMEOUT, |all| {
                all.iter().any(|it| it.component == "kube-apiserver" && it.ready)
            })
            .await;
        let api_ready = OffsetDateTime::now_utc();

        plane.until_ready(TIMEOUT).await;
        let all_ready = OffsetDateTime::now_utc();

        self.check(&plane).await?;
        if let Some(steps) = steps
            && let Err(error) = steps.add(began..etcd_ready, &log("pilothouse")?, &log("etcd-0")?)
        {
            println!("warning: cannot time the steps: {error:#}");
        }

        // A killed etcd with a large database can still hold its ports when the next control plane starts.
        plane.stop().await;
        Ok([etcd_ready, all_ready].map(|ready| Times {
            total: (ready - began).as_seconds_f64(),
            without_api: (ready.min(api_ready) - began).as_seconds_f64(),
        }))
    }

    /// Returns the times of `pilothouse restore --yes`. The source must be running.
    pub(super) async fn restore_in_place(&self) -> Result<Times> {
        let command = Spawn::new(self.build.binary("pilothouse"))
            .arguments(["restore", "--yes", "--name=test"])
            .arguments(&self.target)
            .arguments([
                format!("--identity={}", self.backups.identity_file().display()),
                format!("--state-dir={}", self.plane.state_directory().display()),
            ])
            .allow_any_thread();
        let admin = client(&self.plane.kubeconfig()).await;
        shell("sync").await;

        let began = Instant::now();
        let restore = Box::pin(capture(&command, IN_PLACE_TIMEOUT));
        let (ran, without_api) = Box::pin(outage::longest_during(admin, restore)).await;
        let total = began.elapsed().as_secs_f64();

        let ran = ran?;
        let messages = String::from_utf8_lossy(&ran.stderr);
        ensure!(ran.exit == ChildExit::Exited(0), "the restore failed: {messages}");
        ensure!(messages.contains("its backup continues"), "the new base was not stored: {messages}");
        self.check(&self.plane).await?;
        self.until_verified().await;
        Ok(Times { total, without_api })
    }

    /// Waits for the first verification of a timeline. It reads the whole base, which would slow the next
    /// measurement down.
    pub(super) async fn until_verified(&self) {
        self.plane.until_backup("the backup is verified", |backup| backup.last_verification.is_some()).await;
    }

    async fn check(&self, restored: &LocalPlane) -> Result<()> {
        let found = data::count(&mut restored.etcd().await).await?;
        ensure!(found == self.objects, "the restore has {found} of {} objects", self.objects);
        Ok(())
    }
}
