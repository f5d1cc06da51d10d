//! Kills the etcd leader with spare CPU time, without and with many CRDs. Only one side is installed at a time,
//! because two fill two cores.

use anyhow::Result;
use management_cluster::ComponentVersions;
use test_harness::hosted::TestNodes;

use crate::cleanup::remove;
use crate::failures::Failure;
use crate::results::Results;
use crate::side::{Installation, Kind};
use crate::timeout::run_for_about;

/// For each size. More than elsewhere, because the election timeout is random. The kubelet's backoff doubles
/// with each kill of a member.
const KILLS: u8 = 5;

pub(crate) async fn run() -> Result<()> {
    run_for_about(20, Box::pin(measure())).await
}

async fn measure() -> Result<()> {
    let versions = &ComponentVersions::of(&test_harness::components()).await?;
    let nodes = TestNodes::own("bench-election", |_| ()).await;

    let mut results = Results::of_this_run();
    for kind in Kind::ALL {
        let installation = Installation { kind, cluster: &nodes.cluster, versions, node: None, values: &[] };
        let tenant = installation.run(async |side| {
            for _ in 0..KILLS {
                Failure::EtcdLeader.hit(side).await?.record("etcd-leader", &mut results);
            }

            side.install_crds().await?;
            for _ in 0..KILLS {
                Failure::EtcdLeader.hit(side).await?.record("crds/etcd-leader", &mut results);
            }
            Ok(())
        });
        remove(&Box::pin(tenant).await?).await?;
    }

    nodes.finish().await;
    results.publish("election")
}
