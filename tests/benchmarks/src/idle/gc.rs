//! Measures what a lower `GOGC` saves in memory and costs in CPU time.

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::json;
use test_harness::{LocalPlane, client};

use super::Arguments;
use super::results::Gc;
use super::sides::{self, Side};
use crate::usage;

const VALUES: [u32; 3] = [100, 50, 25];
pub(super) const CLIENTS: usize = 4;
/// The requests of one round. They cause several garbage collections even at `GOGC=100`.
pub(super) const REQUESTS: usize = 2000;
pub(super) const PAGE_SIZE: u32 = 20;
const OBJECTS_PER_CLIENT: usize = 25;

pub(super) async fn measure(arguments: &Arguments) -> Result<Vec<Gc>> {
    let mut results = Vec::from(VALUES.map(|_| Gc::default()));
    let (mut planes, mut sides) = (Vec::new(), Vec::new());
    // The control planes of the last round keep running.
    for _round in 0..arguments.rounds {
        planes.clear();
        sides.clear();
        for (gogc, result) in VALUES.into_iter().zip(&mut results) {
            let plane = sides::start_with_gogc(gogc);
            let side = Side::of(&format!("GOGC={gogc}"), &plane).await;
            result.start_cpu.0.push(usage::cpu_seconds_since_start(&side.processes)?);
            planes.push(plane);
            sides.push(side);
        }
    }
    for (result, idle) in results.iter_mut().zip(sides::measure(arguments, &sides).await?) {
        result.idle = idle;
    }
    for round in 1..=arguments.rounds {
        for ((plane, side), result) in planes.iter().zip(&sides).zip(&mut results) {
            let (loaded, usage) = usage::during(&side.processes, load(plane, round)).await;
            loaded?;
            let name = &result.idle.name;
            println!("load {round}: {name}: {:.1} s, {}", usage.seconds, sides::by_binary(&usage));
            ensure!(usage.exited().is_empty(), "{name}: {:?} exited", usage.exited());
            result.request_cpu.0.push(usage.cpu_seconds() * 1e3 / REQUESTS as f64);
            result.load_memory.0.push(usage.total(|process| process.memory));
        }
    }
    Ok(results)
}

/// Each client repeats a write, two reads and a list.
async fn load(plane: &LocalPlane, round: u32) -> Result<()> {
    let maps = Api::<ConfigMap>::namespaced(client(&plane.kubeconfig()).await, "default");
    let run = async |client: usize| {
        for step in 0..REQUESTS / CLIENTS / 4 {
            let name = format!("load-{client}-{}", step % OBJECTS_PER_CLIENT);
            // The API server does not store a write that changes nothing.
            let data = json!({"value": format!("{round}-{step:01022}")});
            let map =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
            maps.patch(&name, &PatchParams::apply("benchmark"), &Patch::Apply(map)).await?;
            maps.get(&name).await?;
            maps.get(&name).await?;
            maps.list(&ListParams::default().limit(PAGE_SIZE)).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CLIENTS).map(run)).await.map(drop)
}
