//! A disk that fills up before, during or after startup is reported and leaves no partial files.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::ChildExit;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use test_harness::{
    LocalPlane, SMALLEST, assert_no_processes_left, client, create_namespace, eventually, kill_if_running,
    reexec_in_namespaces, shell,
};

const READY_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_is_reported_and_the_control_plane_recovers_when_space_is_freed() {
    if !reexec_in_namespaces(&["--mount"], Duration::from_secs(400)).await {
        return;
    }
    let mut plane = LocalPlane::planned(&SMALLEST);
    let state = plane.state_directory();
    let disk = Disk::mounted_at(&state, "16k").await;
    plane.assert_start_fails(&[state.to_str().unwrap(), "disk is full", "free space"]).await;

    // Enough for everything except etcd, which preallocates 64 MB for its WAL.
    disk.resize("24m").await;
    plane.start();
    names_the_disk(&plane).await;
    disk.resize("1g").await;
    plane.until_ready(READY_TIMEOUT).await;
    create_namespace(&client(&plane.kubeconfig()).await, "kept").await;

    // A running etcd only notices a full disk when its database grows, which may be right away.
    // A restarted etcd must not start at all.
    disk.fill();
    kill_if_running(plane.instance("etcd-0").await.pid);
    names_the_disk(&plane).await;
    let supervisors = plane.instances().await.unwrap();
    assert!(supervisors.iter().all(|instance| instance.supervisor_pid.is_some()), "{supervisors:#?}");
    assert_eq!(plane.stop().await, ChildExit::Exited(0), "{}", plane.output());
    assert_no_processes_left(&state, Duration::from_secs(2)).await;
    // The stop has freed some space.
    disk.fill();
    plane.assert_start_fails(&[state.to_str().unwrap(), "disk is full", "free space"]).await;

    disk.free();
    plane.start();
    plane.until_ready(READY_TIMEOUT).await;
    let namespaces: Api<Namespace> = Api::all(client(&plane.kubeconfig()).await);
    assert!(namespaces.get_opt("kept").await.unwrap().is_some(), "earlier data survives");
    assert_eq!(plane.stop().await, ChildExit::Exited(0), "{}", plane.output());
}

async fn names_the_disk(plane: &LocalPlane) {
    let data = plane.state_directory().join("instances/etcd-0/data");
    let wanted = format!("the disk of {} is full", data.display());
    eventually("the status names the disk", Duration::from_secs(60), async || {
        let (_, table) = plane.status_text().await;
        if table.contains(&wanted) && table.contains("free space") { Ok(()) } else { Err(table) }
    })
    .await;
}

/// A small tmpfs in the test's mount namespace.
struct Disk(PathBuf);

impl Disk {
    async fn mounted_at(directory: &Path, size: &str) -> Self {
        fs::create_dir(directory).unwrap();
        let path = directory.display();
        shell(&format!("mount -t tmpfs -o mode=0700,size={size} pilothouse-test {path}")).await;
        Self(directory.to_owned())
    }

    async fn resize(&self, size: &str) {
        shell(&format!("mount -o remount,size={size} {}", self.0.display())).await;
    }

    /// Writes until no page is left.
    fn fill(&self) {
        let filler = self.0.join("run/filler");
        let mut filler = fs::File::options().create(true).append(true).open(filler).unwrap();
        let block = vec![0_u8; 4096];
        while filler.write_all(&block).is_ok() {}
    }

    fn free(&self) {
        fs::remove_file(self.0.join("run/filler")).unwrap();
    }
}

/// Unmounts the disk after a failed test too, so that the temporary directory can be removed.
impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH) {
            println!("{} stays mounted: {error}", self.0.display());
        }
    }
}
