//! Removes the machines, cgroups and files of a cluster, including one from a killed run.

use std::fs;
use std::path::Path;

use base_process::{ProcessIdentity, Signal};

use crate::cgroups;
use crate::error::{ClusterError, Result};
use crate::layout::Layout;

/// Removes the cluster `name` in `directory`. Succeeds if there is none.
pub async fn remove(directory: &Path, name: &str) -> Result<()> {
    let layout = Layout::new(directory);
    kill_machines(&layout).await?;
    cgroups::remove(&cgroups::of_cluster(name)).await?;
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(ClusterError::path("remove", directory)(error))
        }
        _ => Ok(()),
    }
}

/// Kills every process with `init DIRECTORY/machines/...` in its command line. The identity files
/// are not used, because a killed run may not have written them.
async fn kill_machines(layout: &Layout) -> Result<()> {
    let machines = layout.machine("").root;
    // Repeat until none is left, since a machine may have been starting during the scan.
    loop {
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc").map_err(ClusterError::path("read", "/proc"))?.flatten() {
            let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
                continue;
            };
            if is_init(&entry.path(), &machines)
                && let Some(identity) = ProcessIdentity::of(pid)?
                && let Some(process) = identity.open()?
            {
                found.push(process);
            }
        }
        if found.is_empty() {
            return Ok(());
        }

        for process in &found {
            let failed = || ClusterError::path("kill", format!("/proc/{}", process.pid()));
            process.signal(Signal::SIGKILL).map_err(failed())?;
            process.exited().await.map_err(failed())?;
        }
    }
}

fn is_init(process: &Path, machines: &Path) -> bool {
    let Ok(line) = fs::read(process.join("cmdline")) else { return false };
    let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
    words
        .windows(2)
        .any(|pair| pair[0] == b"init" && Path::new(&*String::from_utf8_lossy(pair[1])).starts_with(machines))
}

/// A blocking [`remove`] for use in `drop`. The next run removes anything that this one cannot.
pub(crate) fn remove_blocking(directory: &Path, name: &str) {
    let (directory, name) = (directory.to_owned(), name.to_owned());
    // Use a new thread, because the calling thread may be inside a runtime.
    let removal = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Ok(runtime) = runtime {
            let _left_to_the_next_run = runtime.block_on(remove(&directory, &name));
        }
    });
    let _panicked = removal.join();
}
