//! Tests the runner with real processes that sleep, crash, reject their settings or ignore SIGTERM.

use base_names::Component;
use base_process::ProcessIdentity;
use tempfile::TempDir;
use tokio::task::{JoinHandle, LocalSet};

use super::*;
use crate::local::ports::PortUse;

/// Generous, so that a busy machine does not fail the tests.
const TIMEOUT: Duration = Duration::from_secs(30);

struct Running {
    _state: TempDir,
    paths: StatePaths,
    views: Views,
    stop: CancellationToken,
    runner: JoinHandle<()>,
}

const NAME: &str = "etcd-0";

fn start_runner(program: &str, arguments: &[&str], timeout: Duration) -> Running {
    net::tls::install_provider();
    let state = TempDir::new().unwrap();
    let paths = StatePaths::new(state.path().to_owned());
    for directory in [paths.run(), paths.instance(NAME)] {
        base_fs::create_private_directory(&directory).unwrap();
    }

    let instance = Instance {
        name: NAME.into(),
        component: Component::Etcd,
        ordinal: 0,
        // Nothing listens here. Liveness failures are tolerated for 30 seconds.
        listeners: vec![(PortUse::Health, "127.0.0.1:1".parse().unwrap())],
        program: program.into(),
        arguments: arguments.iter().map(|&argument| argument.to_owned()).collect(),
        environment: Vec::new(),
        probe_interval: Duration::from_secs(2),
        stop_timeout: Duration::ZERO,
        data_directory: None,
    };

    let views = Views::new(std::slice::from_ref(&instance));
    let stop = CancellationToken::new();
    let context = RunnerContext {
        paths: paths.clone(),
        views: views.clone(),
        client: HealthClient::new(Duration::from_secs(1)).unwrap(),
    };
    let runner = run(Rc::new(instance), context, Stop { requested: stop.clone(), timeout });
    Running { _state: state, paths, views, stop, runner: tokio::task::spawn_local(runner) }
}

impl Running {
    async fn until<T>(&self, seen: impl Fn(&crate::local::views::View) -> Option<T>) -> T {
        let mut changes = self.views.changes();
        let waiting = async {
            loop {
                if let Some(found) = self.views.view(NAME).as_ref().and_then(&seen) {
                    return found;
                }
                changes.changed().await.unwrap();
            }
        };
        tokio::time::timeout(TIMEOUT, waiting).await.expect("timed out waiting for the state")
    }

    async fn pid(&self) -> u32 {
        self.until(|view| if let Process::Alive { pid } = view.process { Some(pid) } else { None }).await
    }

    async fn stop(self) {
        self.stop.cancel();
        tokio::time::timeout(TIMEOUT, self.runner).await.expect("timed out waiting for the exit").unwrap();
        assert_eq!(self.views.view(NAME).unwrap().process, Process::Stopped);
        assert!(PidFile::read(&self.paths, NAME).is_none());
    }
}

fn signal_process(pid: u32, signal: Signal) {
    let identity = ProcessIdentity::of(pid).unwrap().unwrap();
    assert!(identity.open().unwrap().unwrap().signal(signal).unwrap());
}

#[tokio::test]
async fn a_process_gets_its_own_hostname_and_stops_on_request() {
    LocalSet::new()
        .run_until(async {
            let running = start_runner("/bin/sh", &["-c", "uname -n; exec sleep 600"], TIMEOUT);
            let pid = running.pid().await;
            assert_eq!(PidFile::read_running(&running.paths, NAME).unwrap().process.pid, pid);

            let log = running.paths.log(NAME);
            // Without root or user namespaces, the runner falls back to the machine's hostname.
            let probe = Spawn::new("/bin/true").hostname(NAME).allow_any_thread().start();
            let expected = match probe {
                Err(SpawnError::Hostname { .. }) => {
                    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap()
                }
                _ => format!("{NAME}\n"),
            };
            let named = async {
                while std::fs::read_to_string(&log).unwrap_or_default() != expected {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(TIMEOUT, named).await.expect("timed out waiting for the hostname");

            running.stop().await;
        })
        .await;
}

#[tokio::test]
async fn a_killed_process_is_restarted_and_counted() {
    LocalSet::new()
        .run_until(async {
            let running = start_runner("/bin/sleep", &["600"], TIMEOUT);
            let first = running.pid().await;

            signal_process(first, Signal::SIGKILL);
            let reason = running
                .until(|view| match &view.process {
                    Process::BackingOff { reason, .. } => Some(reason.clone()),
                    _ => None,
                })
                .await;
            assert_eq!(reason, "was killed by signal SIGKILL");
            assert!(PidFile::read(&running.paths, NAME).is_some(), "the restart count must stay readable");

            let second = running
                .until(|view| match view.process {
                    Process::Alive { pid } if pid != first => Some(view.supervisor_restarts),
                    _ => None,
                })
                .await;
            assert_eq!(second, 1);
            assert_eq!(PidFile::read(&running.paths, NAME).unwrap().restarts, 1);

            running.stop().await;
        })
        .await;
}

#[test]
fn a_child_panic_is_not_a_configuration_error() {
    let rejected =
        |code, has_responded| classify_exit(Ok(ChildExit::Exited(code)), None, has_responded).config_rejected;
    assert!(rejected(78, true) && rejected(78, false) && rejected(2, false));
    assert!(!rejected(2, true), "the supervisor ran and passed on the exit code of its child");
}

#[tokio::test]
async fn configuration_errors_and_missing_programs_are_distinguished_from_crashes() {
    LocalSet::new()
        .run_until(async {
            for (program, arguments, rejected) in [
                ("/bin/sh", &["-c", "exit 78"][..], true),
                ("/bin/sh", &["-c", "exit 2"], true),
                ("/bin/sh", &["-c", "exit 1"], false),
                ("/no/such/program", &[], true),
            ] {
                let running = start_runner(program, arguments, TIMEOUT);
                let found = running
                    .until(|view| match &view.process {
                        Process::BackingOff { config_rejected, .. } => Some(*config_rejected),
                        _ => None,
                    })
                    .await;
                assert_eq!(found, rejected, "{program} {arguments:?}");
                running.stop().await;
            }
        })
        .await;
}

#[tokio::test]
async fn a_process_that_ignores_sigterm_is_killed_after_the_timeout() {
    LocalSet::new()
        .run_until(async {
            let script = "trap '' TERM; echo deaf; exec sleep 600";
            let running = start_runner("/bin/sh", &["-c", script], Duration::from_millis(300));
            running.pid().await;
            let log = running.paths.log(NAME);
            let deaf = async {
                while std::fs::read_to_string(&log).unwrap_or_default() != "deaf\n" {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(TIMEOUT, deaf).await.expect("timed out waiting for the trap");

            let began = Instant::now();
            running.stop().await;
            assert!(began.elapsed() >= Duration::from_millis(300));
        })
        .await;
}
