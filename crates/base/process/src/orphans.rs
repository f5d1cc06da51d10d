//! Reaps and kills orphans: descendants that the kernel reparented to this process.
//!
//! The module tracks the children that this crate spawned, so that it never takes an exit status
//! that [`Child::wait`](crate::Child::wait) needs.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use nix::sys::signal::Signal;
use tokio::sync::Notify;

use crate::identity::stat_of;
use crate::pidfd;

/// Notified when a spawned child is reaped. Until then, its zombie may hide others from `sweep`.
pub(crate) static OWN_CHILD_REAPED: Notify = Notify::const_new();

/// The spawned children that are not reaped yet, by process ID.
static OWN: LazyLock<Mutex<Own>> = LazyLock::new(Mutex::default);

type Own = HashMap<i32, OwnChild>;

/// The state of a spawned child, which decides who reaps it.
enum OwnChild {
    /// Its `Child` exists, and takes the exit status.
    Held,
    /// Its `Child` was dropped. A sweep reaps it through this pidfd.
    Abandoned(OwnedFd),
}

/// Set once this process adopts the orphans of its descendants.
static ADOPTING: AtomicBool = AtomicBool::new(false);

/// Starts adopting orphans. From now on, every unregistered child counts as an orphan.
pub(crate) fn adopt() -> nix::Result<()> {
    // PID 1 adopts orphans anyway.
    #[cfg(target_os = "linux")]
    if nix::unistd::getpid().as_raw() != 1 {
        nix::sys::prctl::set_child_subreaper(true)?;
    }
    ADOPTING.store(true, Ordering::SeqCst);
    Ok(())
}

/// Calls `start` under the lock, so that the child is registered before a sweep can reap it.
pub(crate) fn register<E>(start: impl FnOnce() -> Result<i32, E>) -> Result<i32, E> {
    let mut own = lock();
    let pid = start()?;
    own.insert(pid, OwnChild::Held);
    Ok(pid)
}

/// Unregisters a child after its `wait` has reaped it.
pub(crate) fn forget(pid: i32) {
    lock().remove(&pid);
    OWN_CHILD_REAPED.notify_one();
}

/// Hands over a child that will not be awaited. If it is still running, a later sweep reaps it.
pub(crate) fn abandon(pid: i32, descriptor: OwnedFd) {
    let mut own = lock();
    match pidfd::reap(descriptor.as_fd()) {
        Ok(None) => drop(own.insert(pid, OwnChild::Abandoned(descriptor))),
        Ok(Some(_)) | Err(_) => drop(own.remove(&pid)),
    }
}

/// Reaps all exited orphans and abandoned children. Returns the number of orphans.
pub(crate) fn sweep() -> io::Result<u32> {
    let mut own = lock();
    // An abandoned child stays registered only while it runs.
    own.retain(|_pid, child| match child {
        OwnChild::Abandoned(descriptor) => matches!(pidfd::reap(descriptor.as_fd()), Ok(None)),
        OwnChild::Held => true,
    });

    let mut orphans = 0;
    while let Some(pid) = pidfd::peek_at_any_zombie()? {
        if own.contains_key(&pid) {
            // The kernel returns this zombie until it is reaped, which may hide others.
            // `OWN_CHILD_REAPED` triggers another sweep.
            break;
        }
        pidfd::reap_zombie(pid)?;
        orphans += 1;
    }
    Ok(orphans)
}

/// Sends SIGKILL to every adopted orphan and returns their number.
///
/// The children of the killed processes are adopted in turn and need another call. Does nothing
/// before [`InstalledSignals::listen`](crate::InstalledSignals::listen) is called.
pub fn kill_orphans() -> io::Result<u32> {
    if !ADOPTING.load(Ordering::SeqCst) {
        return Ok(0);
    }

    let own = lock();
    let own_pid = nix::unistd::getpid().as_raw();
    let mut killed = 0;
    for entry in std::fs::read_dir("/proc")? {
        let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else {
            continue;
        };
        if own.contains_key(&pid) || !is_living_child(pid, own_pid) {
            continue;
        }

        let Some(descriptor) = pidfd::open(pid)? else { continue };
        // Check again while holding the pidfd, in case the PID was reused in between.
        if is_living_child(pid, own_pid) && pidfd::signal(descriptor.as_fd(), Signal::SIGKILL)? {
            killed += 1;
        }
    }
    Ok(killed)
}

fn is_living_child(pid: i32, parent: i32) -> bool {
    stat_of(pid.unsigned_abs()).ok().flatten().is_some_and(|stat| stat.parent == parent && !stat.exited)
}

fn lock() -> MutexGuard<'static, Own> {
    // Every change is a single call, so a panic cannot leave the map inconsistent.
    OWN.lock().unwrap_or_else(PoisonError::into_inner)
}
