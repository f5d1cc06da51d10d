//! The option `--together`: each side is installed once, and all sides get a fault at the same time.
//!
//! Each side has its own management cluster, and so its own disks, CPU limit and image tags.

use anyhow::{Result, ensure};
use futures_util::future::{join_all, try_join_all};
use management_cluster::ComponentVersions;
use test_harness::{Build, components};
use tokio::sync::Barrier;

use super::installation::{Installation, with_sides};
use super::scenario::Scenario;
use super::side::{Kind, Side};
use super::{Arguments, NAME, Recorder, start_nodes};

pub(super) async fn measure(arguments: &Arguments, recorder: &mut Recorder<'_>) -> Result<()> {
    let changes = &arguments.changes;
    for change in changes {
        let is_possible = change.values().is_empty() && *change != Scenario::MinorUpgrade;
        ensure!(is_possible, "{:?} needs its own install: measure it without --together", change.name());
    }

    let other = arguments.builds.all().into_iter().skip(1).map(|build| (Kind::OtherBuild, build));
    let kinds = other.chain(arguments.kinds().iter().map(|kind| (*kind, Build::This)));
    let clusters = join_all(kinds.enumerate().map(async |(index, (kind, build))| {
        let name = format!("{NAME}-{index}");
        let images = if kind == Kind::Baseline { Vec::new() } else { build.images() };
        (start_nodes(&name, changes, images).await, name, kind, build)
    }))
    .await;

    let newest = &ComponentVersions::of(&components()).await?;
    let installations = clusters.iter().map(|(nodes, cluster_name, kind, build)| Installation {
        kind: *kind,
        build,
        cluster_name,
        cluster: &nodes.cluster,
        begin: newest.clone(),
        newest,
        values: arguments.set.clone(),
        changes,
    });

    let options = arguments.options();
    let all = async |sides: &[Side<'_>]| {
        for change in changes.repeat(arguments.rounds as usize) {
            let mut sides: Vec<_> = sides.iter().filter(|side| change.applies_to(side.kind)).collect();
            if recorder.runs.get(&change).is_some_and(|run| run.rounds() % 2 == 1) {
                sides.reverse();
            }

            // Peak writes need the whole machine, so the sides take turns.
            let at_once = if change == Scenario::PeakWrites { 1 } else { sides.len() };
            for group in sides.chunks(at_once) {
                let start = Barrier::new(at_once);
                let measured =
                    try_join_all(group.iter().map(|side| side.measure(change, &options, &start))).await?;
                for (side, measured) in group.iter().zip(measured) {
                    recorder.add(change, side.kind, measured);
                }
            }
            recorder.publish(change)?;
        }
        Ok(())
    };

    Box::pin(with_sides(&installations.collect::<Vec<_>>(), "tenant", all)).await?;
    try_join_all(clusters.into_iter().map(|(nodes, ..)| nodes.cluster.down())).await?;
    Ok(())
}
