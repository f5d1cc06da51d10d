//! Sets up a machine's mount namespace: its disks, empty scratch directories and its own /proc.

use std::path::Path;

use nix::mount::{MsFlags, mount};

use crate::error::{ClusterError, Result};
use crate::specification::MachineSpecification;

const NOTHING: Option<&str> = None;

pub(super) fn make(specification: &MachineSpecification) -> Result<()> {
    let hostname = &specification.hostname;
    nix::unistd::sethostname(hostname)
        .map_err(|errno| ClusterError::path("set the hostname", hostname)(errno.into()))?;

    // Mounts must not propagate to the host, but the host's unmounts must propagate here.
    on(Path::new("/"), mount(NOTHING, "/", NOTHING, MsFlags::MS_REC | MsFlags::MS_SLAVE, NOTHING))?;

    for (disk, inside) in &specification.disks {
        create(disk)?;
        on(inside, mount(Some(disk), inside, NOTHING, MsFlags::MS_BIND, NOTHING))?;
    }
    for (changes, inside) in &specification.overlays {
        let work = changes.with_extension("work");
        create(&work)?;
        let (lower, upper, work) = (inside.display(), changes.display(), work.display());
        let layers = format!("lowerdir={lower},upperdir={upper},workdir={work}");
        on(inside, mount(Some("overlay"), inside, Some("overlay"), MsFlags::empty(), Some(layers.as_str())))?;
    }
    for inside in &specification.scratch {
        on(inside, mount(Some("tmpfs"), inside, Some("tmpfs"), MsFlags::empty(), Some("mode=0755")))?;
    }
    on(Path::new("/proc"), mount(Some("proc"), "/proc", Some("proc"), MsFlags::empty(), NOTHING))?;

    for (index, (file, content)) in specification.pinned.iter().enumerate() {
        let stand_in = Path::new("/run").join(format!("pinned-{index}"));
        base_fs::write_public(&stand_in, content.as_bytes())?;
        if file.exists() {
            on(file, mount(Some(&stand_in), file, NOTHING, MsFlags::MS_BIND, NOTHING))?;
        }
    }

    for (file, content) in &specification.network_settings {
        put(file, content)?;
    }

    // kubelet mounts volumes that containers must see.
    on(Path::new("/"), mount(NOTHING, "/", NOTHING, MsFlags::MS_REC | MsFlags::MS_SHARED, NOTHING))
}

fn on(path: &Path, outcome: nix::Result<()>) -> Result<()> {
    outcome.map_err(|errno| ClusterError::path("mount on", path)(errno.into()))
}

fn create(directory: &Path) -> Result<()> {
    std::fs::create_dir_all(directory).map_err(ClusterError::path("create", directory))
}

/// Writes in place, as /proc requires.
fn put(file: &Path, content: &str) -> Result<()> {
    use std::io::Write as _;
    std::fs::OpenOptions::new()
        .write(true)
        .open(file)
        .and_then(|mut open| open.write_all(content.as_bytes()))
        .map_err(ClusterError::path("write", file))
}
