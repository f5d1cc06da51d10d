//! An interrupt ends what waits for others, at once and with a code of its own; a closed pipe ends what prints.
#![expect(clippy::unwrap_used, reason = "a test that cannot make its inputs has failed")]

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use base_process::{ProcessIdentity, Signal};
use cli_local::{
    FORMAT_VERSION, Manifest, PidFile, Plan, PortBlock, Requested, SELF, StateDirectory, StatePaths,
};
use tempfile::TempDir;
use tokio::time::Instant;

/// Killed when a test ends, however it does.
struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _gone_already = self.0.kill();
        let _reaped = self.0.wait();
    }
}

fn pilothouse(state: &Path, arguments: &[&str]) -> Killed {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pilothouse"));
    command.args(arguments).args(["--name", "local"]).arg("--state-dir").arg(state);
    Killed(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
}

fn interrupt(command: &Killed) {
    let identity = ProcessIdentity::of(command.0.id()).unwrap().unwrap();
    // A handle needs a runtime for its descriptor.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { identity.open().unwrap().unwrap().signal(Signal::SIGINT).unwrap() });
}

/// How it ended, and how long after an interrupt.
fn ending(command: &mut Killed) -> (ExitStatus, Duration) {
    let begun = Instant::now();
    interrupt(command);
    (command.0.wait().unwrap(), begun.elapsed())
}

/// A state directory as a first `up` leaves it, and a certificate-authority that takes connections and says nothing.
fn with_a_silent_authority(home: &TempDir) -> (StatePaths, TcpListener) {
    let paths = StatePaths::new(home.path().join("state"));
    let requested = Requested { components: Some("/components".into()), ..Requested::default() };
    let manifest = |port_block| Manifest {
        format_version: FORMAT_VERSION,
        name: "local".parse().unwrap(),
        port_block,
        settings: requested.clone().settle(None).unwrap(),
    };
    let free = PortBlock::candidates("interrupts").map(manifest).find_map(|manifest| {
        let plan = Plan::recorded(&manifest, &paths);
        let listener = TcpListener::bind(plan.select("certificate-authority").first()?.health()).ok()?;
        Some((manifest, listener))
    });
    let (manifest, listener) = free.unwrap();
    let name = manifest.name.clone();
    StateDirectory::open_or_create(paths.clone(), &name).unwrap().record(manifest).unwrap();
    (paths, listener)
}

#[test]
fn a_rotation_that_waits_for_an_answer_is_left_at_once() {
    let home = TempDir::new().unwrap();
    let (paths, silent) = with_a_silent_authority(&home);
    let mut rotate = pilothouse(paths.root(), &["rotate", "encryption-key"]);
    // It is asked, so it waits.
    let _asked = silent.accept().unwrap();
    let (ended, after) = ending(&mut rotate);
    assert_eq!(ended.code(), Some(130));
    // The answer would be given up after five.
    assert!(after < Duration::from_secs(3), "{after:?}");
    assert!(!paths.wanted_keys().exists());
}

#[test]
fn whoever_stops_a_control_plane_need_not_wait_for_its_end() {
    let home = TempDir::new().unwrap();
    let (paths, _silent) = with_a_silent_authority(&home);
    // In the place of a pilothouse that takes its time: holds the lock, has written its id into it, and ignores SIGTERM. tail
    // would end with whoever reads what it says.
    let holds = "trap '' TERM; : >\"$0\"; exec 9<>\"$0\"; flock 9; echo $$ >&9; echo held; exec tail -f /dev/null >/dev/null";
    let mut holder = Command::new("sh");
    holder.args(["-c", holds]).arg(paths.lock()).stdout(Stdio::piped());
    let mut holder = Killed(holder.spawn().unwrap());
    let mut said = String::new();
    BufReader::new(holder.0.stdout.take().unwrap()).read_line(&mut said).unwrap();
    assert_eq!(said, "held\n");
    let process = ProcessIdentity::of(holder.0.id()).unwrap().unwrap();
    base_fs::create_private_directory(&paths.run()).unwrap();
    PidFile { process, restarts: 0, ready: true }.write(&paths, SELF).unwrap();

    let mut down = pilothouse(paths.root(), &["down", "--purge"]);
    let mut output = BufReader::new(down.0.stdout.take().unwrap()).lines();
    let mut told = Vec::new();
    while !told.last().is_some_and(|line: &String| line.starts_with("Stopping the control plane local")) {
        told.push(output.next().unwrap_or_else(|| panic!("it ended: {told:?}")).unwrap());
    }
    let (ended, after) = ending(&mut down);
    assert_eq!(ended.code(), Some(130));
    assert!(after < Duration::from_secs(10), "{after:?}");
    let errors = std::io::read_to_string(down.0.stderr.take().unwrap()).unwrap();
    assert!(errors.contains("goes on stopping; `pilothouse down --purge --state-dir "), "{errors}");
    assert!(holder.0.try_wait().unwrap().is_none());
}

#[test]
fn whoever_has_seen_enough_of_a_watch_is_told_no_error() {
    let home = TempDir::new().unwrap();
    let (paths, _silent) = with_a_silent_authority(&home);
    let mut watch = pilothouse(paths.root(), &["status", "--watch"]);
    let mut first = String::new();
    BufReader::new(watch.0.stdout.take().unwrap()).read_line(&mut first).unwrap();
    assert!(first.starts_with("NAME"), "{first}");
    assert_eq!(watch.0.wait().unwrap().code(), Some(3));
    assert_eq!(std::io::read_to_string(watch.0.stderr.take().unwrap()).unwrap(), "");
}
