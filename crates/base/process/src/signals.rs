//! Signal handling for the current process.
//!
//! The first SIGTERM, SIGINT or SIGHUP requests a stop, and later ones are only logged. SIGCHLD
//! reaps orphans. SIGPIPE is ignored.

use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32, Ordering};

use nix::errno::Errno;
use nix::libc;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use crate::{orphans, pidfd};

/// Signal handling cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum SignalError {
    /// The process-wide handlers are already installed.
    #[error("signal handlers are already installed in this process")]
    Installed,
    /// A system call failed.
    #[error("cannot set up {what}")]
    Setup {
        /// The part that failed, such as the handler of a signal.
        what: String,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

/// Installed signal handlers. Signals are recorded until [`InstalledSignals::listen`] is called.
#[derive(Debug)]
#[must_use = "signals have no effect until `listen` is called"]
pub struct InstalledSignals {
    /// Becomes readable when a handler has run.
    wakes: UnixStream,
}

/// Reports whether this process was asked to stop. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Signals {
    stop: watch::Receiver<Option<Signal>>,
}

impl InstalledSignals {
    /// Installs the handlers. Call this first in `main`, before creating a runtime.
    ///
    /// SIGHUP requests a stop unless it is already ignored, as under nohup.
    pub fn install() -> Result<Self, SignalError> {
        if INSTALLED.swap(true, Ordering::SeqCst) {
            return Err(SignalError::Installed);
        }

        let pipe_error = |source| SignalError::Setup { what: "the signal pipe".into(), source };
        let (wakes, wake_sender) = UnixStream::pair().map_err(pipe_error)?;
        wakes.set_nonblocking(true).map_err(pipe_error)?;
        wake_sender.set_nonblocking(true).map_err(pipe_error)?;

        OWNER.store(nix::unistd::getpid().as_raw(), Ordering::SeqCst);
        WAKE.store(wake_sender.as_raw_fd(), Ordering::SeqCst);
        // The handlers use this descriptor for the lifetime of the process.
        std::mem::forget(wake_sender);

        set_handler(Signal::SIGTERM, SigHandler::Handler(on_signal))?;
        set_handler(Signal::SIGINT, SigHandler::Handler(on_signal))?;
        let inherited = set_handler(Signal::SIGHUP, SigHandler::Handler(on_signal))?;
        if matches!(inherited, SigHandler::SigIgn) {
            set_handler(Signal::SIGHUP, SigHandler::SigIgn)?;
        }
        set_handler(Signal::SIGCHLD, SigHandler::Handler(on_signal))?;
        set_handler(Signal::SIGPIPE, SigHandler::SigIgn)?;
        Ok(Self { wakes })
    }

    /// Starts processing signals in a task on the current tokio runtime, and starts adopting
    /// orphans.
    pub fn listen(self) -> Result<Signals, SignalError> {
        let pipe_error = |source| SignalError::Setup { what: "the signal pipe".into(), source };
        let wakes = pidfd::awaitable(self.wakes).map_err(pipe_error)?;
        orphans::adopt()
            .map_err(|errno| SignalError::Setup { what: "orphan reaping".into(), source: errno.into() })?;

        let (sender, stop) = watch::channel(None);
        tokio::spawn(process_signals(wakes, sender));
        Ok(Signals { stop })
    }
}

impl Signals {
    /// Returns the signal that first requested a stop, if any.
    pub fn stop(&self) -> Option<Signal> {
        *self.stop.borrow()
    }

    /// Waits for a stop request and returns its signal. Returns immediately if a stop was already
    /// requested. Cancel-safe.
    pub async fn stop_requested(&self) -> Signal {
        let mut stop = self.stop.clone();
        match stop.wait_for(Option::is_some).await.map(|signal| *signal) {
            Ok(Some(signal)) => signal,
            // The signal task is gone, so the runtime is shutting down.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }
}

/// Turns the counted signals into stop requests and reaps orphans, at the start and after each wakeup.
async fn process_signals(wakes: AsyncFd<UnixStream>, stop: watch::Sender<Option<Signal>>) {
    loop {
        request_counted_stops(&stop);
        reap_orphans();

        tokio::select! {
            () = orphans::OWN_CHILD_REAPED.notified() => {}
            woken = wakes.readable() => match woken {
                Ok(mut ready) => {
                    // Empty the pipe. Its bytes only wake this task.
                    let mut buffer = [0_u8; 64];
                    while wakes.get_ref().read(&mut buffer).is_ok_and(|length| length > 0) {}
                    ready.clear_ready();
                }
                Err(error) => {
                    tracing::error!(%error, "cannot receive signals anymore");
                    return;
                }
            },
        }
    }
}

/// Requests a stop for each stop signal that the handler has counted, and resets the counts.
fn request_counted_stops(stop: &watch::Sender<Option<Signal>>) {
    let counts = [(Signal::SIGTERM, &TERMINATE), (Signal::SIGINT, &INTERRUPT), (Signal::SIGHUP, &HANG_UP)];
    for (signal, count) in counts {
        let arrived = count.swap(0, Ordering::SeqCst);
        for _ in 0..arrived {
            request_stop(stop, signal);
        }
    }
}

fn request_stop(stop: &watch::Sender<Option<Signal>>, signal: Signal) {
    let is_first = stop.borrow().is_none();
    if is_first {
        stop.send_replace(Some(signal));
        tracing::info!(%signal, "stop requested");
    } else {
        tracing::info!(%signal, "stop requested again; already stopping");
    }
}

fn reap_orphans() {
    match orphans::sweep() {
        Ok(0) => {}
        Ok(orphans) => tracing::debug!(orphans, "reaped orphans"),
        Err(error) => {
            tracing::warn!(%error, "cannot reap orphans; they remain zombies until this process exits");
        }
    }
}

/// Installs `handler` for `signal`, and returns the previous handler.
fn set_handler(signal: Signal, handler: SigHandler) -> Result<SigHandler, SignalError> {
    let action = SigAction::new(handler, SaFlags::SA_RESTART | SaFlags::SA_NOCLDSTOP, SigSet::empty());
    // SAFETY: `on_signal` makes async-signal-safe calls only.
    unsafe { sigaction(signal, &action) }
        .map(|before| before.handler())
        .map_err(|errno| SignalError::Setup { what: format!("the {signal} handler"), source: errno.into() })
}

/// Counts the signal and wakes the task. The pipe does not tell which signal arrived, because a
/// write to a full pipe is lost.
extern "C" fn on_signal(signal: libc::c_int) {
    // SAFETY: getpid, write and errno are async-signal-safe.
    unsafe {
        // Between fork and exec, a child shares the handlers and the pipe. Ignore its signals.
        if libc::getpid() != OWNER.load(Ordering::SeqCst) {
            return;
        }

        match signal {
            libc::SIGTERM => TERMINATE.fetch_add(1, Ordering::SeqCst),
            libc::SIGINT => INTERRUPT.fetch_add(1, Ordering::SeqCst),
            libc::SIGHUP => HANG_UP.fetch_add(1, Ordering::SeqCst),
            // SIGCHLD needs no count, because the task reaps orphans after every wakeup.
            _ => 0,
        };

        // The interrupted code may be about to read errno.
        let errno = Errno::last_raw();
        let byte = 0_u8;
        libc::write(WAKE.load(Ordering::SeqCst), (&raw const byte).cast(), 1);
        Errno::set_raw(errno);
    }
}

/// Whether the handlers are installed.
static INSTALLED: AtomicBool = AtomicBool::new(false);
/// The ID of the process that installed the handlers.
static OWNER: AtomicI32 = AtomicI32::new(-1);
/// The descriptor on which a handler wakes the task.
static WAKE: AtomicI32 = AtomicI32::new(-1);

// How often each stop signal has arrived since the task last checked.
static TERMINATE: AtomicU32 = AtomicU32::new(0);
static INTERRUPT: AtomicU32 = AtomicU32::new(0);
static HANG_UP: AtomicU32 = AtomicU32::new(0);
