//! Makes the changes that are specific to one machine.

use std::path::Path;

use base_names::Component;
use base_process::Signal;

use super::{LocalPlane, run_command};
use crate::plane::{SETTLE_TIMEOUT, find_target, send};
use crate::{Change, Instance, Plane as _, Role, Target, Values, binary, component, eventually};

pub(super) async fn apply(plane: &LocalPlane, change: &Change) {
    match change {
        Change::Restart(component) => restart(plane, *component).await,
        Change::DownAndUp => plane.restart_with(&Values::new()).await.expect("the saved values work"),
        Change::Snapshot(member) => snapshot(plane, *member).await,
        _ => unreachable!("{change:?} is not specific to one machine"),
    }
}

/// Restarts each supervisor of a component when all of them are ready.
async fn restart(plane: &LocalPlane, component: Component) {
    for index in 0..until_all_ready(plane, component, None).await.len() {
        let instances = until_all_ready(plane, component, None).await;
        let Some(replica) = instances.get(index).map(Instance::replica) else { continue };
        let Some(supervisor) = replica.process(Role::Supervisor) else { continue };
        send(&replica.name, &supervisor, Signal::SIGTERM);
        until_all_ready(plane, component, Some(supervisor.pid())).await;
    }
}

/// Waits until all instances of a component are ready and the supervisor `stopped` is not among them.
async fn until_all_ready(plane: &LocalPlane, component: Component, stopped: Option<u32>) -> Vec<Instance> {
    eventually(&format!("all instances of {component} are ready"), SETTLE_TIMEOUT, async || {
        let instances: Vec<Instance> = plane.status().await.rows_of(component).cloned().collect();
        let is_ready = |instance: &Instance| instance.ready && instance.supervisor_pid != stopped;
        if !instances.is_empty() && instances.iter().all(is_ready) { Ok(instances) } else { Err(instances) }
    })
    .await
}

async fn snapshot(plane: &LocalPlane, member: Target) {
    let (name, url) = find_target(plane, member, async |replica| {
        let url = replica.flag("advertise-client-urls").ok()?;
        Some((replica.name, url))
    })
    .await;
    let directory = tempfile::tempdir().unwrap();
    let text = |path: &Path| path.display().to_string();
    let file = text(&directory.path().join("snapshot.db"));
    let runtime = text(&plane.state_directory().join("instances").join(&name).join("runtime"));
    let supervisor = text(&binary("etcd-supervisor"));
    let save = [&supervisor, "snapshot", "--endpoint", &url, "--runtime-directory", &runtime];
    let into_file = ["-c", r#"exec "$@" > "$0""#, &file];
    let (code, _, errors) = run_command("/bin/sh".into(), &[&into_file[..], &save].concat()).await;
    println!("  snapshot of {name}: exit code {code} {}", errors.lines().last().unwrap_or_default());
    if code == 0 {
        let restore = ["snapshot", "restore", &file, "--data-dir", &text(&directory.path().join("restored"))];
        let (code, _, errors) = run_command(component("etcdutl"), &restore).await;
        assert_eq!(code, 0, "a snapshot of {name} cannot be restored: {errors}");
    }
}
