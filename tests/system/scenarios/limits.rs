//! Measures the two faults that use cgroups. A kernel can accept a limit that has no effect.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use base_process::Spawn;
use test_harness::{CpuLimit, PlainEtcd, SlowDisk, SmallVolume, eventually, in_own_namespaces};
use tokio::time::{Instant, timeout};

pub(crate) fn faults_take_effect_and_end() {
    in_own_namespaces(async || {
        Box::pin(slow_disk()).await;
        cpu_limit().await;
    });
}

async fn slow_disk() {
    assert!(SlowDisk::is_available());
    let (directory, groups) = (tempfile::tempdir().unwrap(), groups_of(std::process::id()));
    let data = directory.path().join("data");
    fs::create_dir(&data).unwrap();
    let volume = SmallVolume::over(&data, directory.path().join("disk"));
    let mut etcd = PlainEtcd::start(directory).await;
    // As etcd's parent, this process takes the place of the supervisor.
    let probe = File::create(data.join("probe")).unwrap();
    let before = time_flush(&probe);

    let fault = volume.slow(SlowDisk::THROTTLED);
    let slow = time_flush(&probe);
    drop(fault);
    let fault = volume.slow(SlowDisk::HUNG);
    let hung = timeout(Duration::from_secs(3), etcd.client.put("key", "value", None)).await;
    drop(fault);
    etcd.client.put("key", "value", None).await.unwrap();
    let afterward = time_flush(&probe);

    println!("a flush: {before:.0?} before, {slow:.0?} with the slow disk, and {afterward:.0?} afterward");
    assert!((SlowDisk::THROTTLED * 4 / 5..SlowDisk::THROTTLED * 3 / 2).contains(&slow));
    assert!(hung.is_err(), "{hung:?}");
    assert!(afterward < SlowDisk::THROTTLED / 5);
    assert_eq!(groups_of(std::process::id()), groups, "etcd's parent is back in its groups");
    // The mount points are in etcd's directory.
    drop(volume);
}

/// Returns the median time of a flush.
fn time_flush(file: &File) -> Duration {
    let mut times = [(); 9].map(|()| {
        let started = Instant::now();
        file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data()).unwrap();
        started.elapsed()
    });
    times.sort();
    times[times.len() / 2]
}

async fn cpu_limit() {
    const MILLICORES: u32 = 20;
    let spin = Spawn::new("/bin/bash").arguments(["-c", "while ((SECONDS < 60)); do :; done"]);
    let busy = spin.allow_any_thread().start().unwrap();
    let groups = groups_of(busy.pid());
    let limit = CpuLimit::on_process(busy.pid(), MILLICORES);
    let limited = millicores_of(busy.pid()).await;
    drop(limit);
    let afterward = millicores_of(busy.pid()).await;
    println!("a busy process: {limited:.0} millicores with the limit, and {afterward:.0} afterward");
    assert!((limited..afterward).contains(&f64::from(2 * MILLICORES)));
    assert_eq!(groups_of(busy.pid()), groups);
}

/// Measures how quickly a process gets its next 100 ms of CPU time.
async fn millicores_of(pid: u32) -> f64 {
    let cpu_time = || {
        let fields = fs::read_to_string(format!("/proc/{pid}/schedstat")).unwrap();
        Duration::from_nanos(fields.split(' ').next().unwrap().parse().unwrap())
    };
    let (before, started) = (cpu_time(), Instant::now());
    let used = eventually("the process runs", Duration::from_secs(30), async || {
        let used = cpu_time().saturating_sub(before);
        if used >= Duration::from_millis(100) { Ok(used) } else { Err(used) }
    })
    .await;
    1_000.0 * used.div_duration_f64(started.elapsed())
}

fn groups_of(pid: u32) -> String {
    fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap()
}
