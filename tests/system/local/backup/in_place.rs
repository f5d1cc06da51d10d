//! `pilothouse restore` on one machine: bad input, interruptions, and the loss of all volumes.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base_names::Component;
use base_process::Signal;
use base_status::Reason;
use test_harness::{
    Backups, Frozen, LocalPlane, Plane as _, SMALLEST, Writer, binary, client, create_namespace,
    create_secret, delete_directory, eventually, has_secret, in_own_namespaces, kill_if_running, send_signal,
    shell,
};

use crate::local::backup::{TIMEOUT, start};

const NAMES: &str = "--set=apiServer.certSANs={old.example,new.example}";

/// A stopped `pilothouse restore --yes`. Dropping it kills the process.
pub(super) struct Interrupted(Child);

impl Interrupted {
    /// Runs the command until it announces `step`.
    fn at(step: &str, plane: &LocalPlane, backups: &Backups, target: &str) -> Self {
        Self::with(step, plane, backups, &[target])
    }

    /// Like [`Self::at`], with several flags.
    pub(super) fn with(step: &str, plane: &LocalPlane, backups: &Backups, flags: &[&str]) -> Self {
        let mut command = Command::new(binary("pilothouse"));
        command
            .args(["restore", "--yes", "--name=test", "--identity"])
            .arg(backups.identity_file())
            .args(flags);
        command.arg("--state-dir").arg(plane.state_directory()).stderr(Stdio::piped()).stdout(Stdio::null());
        let mut running = Self(command.spawn().unwrap());
        let lines = BufReader::new(running.0.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
        assert!(lines.inspect(|line| println!("{line}")).any(|line| line.starts_with(step)), "{step}");
        send_signal(running.0.id(), Signal::SIGSTOP);
        running
    }
}

impl Drop for Interrupted {
    fn drop(&mut self) {
        let _has_exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Creates the Secrets `before` and `after`, and returns the flag for the state between them.
pub(super) async fn two_states(plane: &LocalPlane, backups: &Backups) -> String {
    let record = plane.state_directory().join("version-record");
    eventually("the version is recorded", TIMEOUT, async || record.metadata()).await;
    plane.until_backup("the first base", |backup| backup.latest_revision.is_some()).await;
    let admin = client(&plane.kubeconfig()).await;
    let target = create_secret(&admin, "default", "before").await;
    backups.until_stored(create_secret(&admin, "default", "after").await).await;
    format!("--revision={target}")
}

async fn secrets(plane: &LocalPlane) -> [bool; 2] {
    plane.until_ready(TIMEOUT).await;
    let admin = client(&plane.kubeconfig()).await;
    [has_secret(&admin, "default", "before").await, has_secret(&admin, "default", "after").await]
}

#[test]
fn bad_input_and_a_preview_leave_the_control_plane_untouched() {
    in_own_namespaces(async || {
        let backups = Backups::in_directory();
        let mut plane =
            start(&backups, &[&SMALLEST[..], &["--set=nodes.joinAddress=old.example:6443", NAMES]].concat())
                .await;
        let target = two_states(&plane, &backups).await;
        plane.stop().await;
        let volume = plane.state_directory().join("instances/etcd-0/data");
        let script =
            "mv $V $V.old && mkdir $V && mount -t tmpfs -o size=500m,mode=700 none $V && cp -a $V.old/. $V";
        shell(&script.replace("$V", volume.to_str().unwrap())).await;
        plane.set_arguments(&["--set=nodes.joinAddress=new.example:6443"]);
        plane.start();
        plane.until_ready(TIMEOUT).await;
        let processes = async || {
            let replicas =
                [plane.replicas(Component::Etcd).await, plane.replicas(Component::KubeApiserver).await];
            replicas.map(|replicas| replicas[0].child.unwrap())
        };
        let before = processes().await;

        let preview = backups.restore_in_place(&plane, &[&target]).await.unwrap();
        assert!(preview.contains("     1       0         0  secrets"), "{preview}");
        assert!(preview.contains(r#"was "old.example:6443", and is now "new.example:6443""#), "{preview}");
        let rejects = async |backups: &Backups, flag: &str, remedy: &str| {
            let error = backups.restore_in_place(&plane, &[flag, "--yes"]).await.unwrap_err();
            assert!(error.contains("the data was not changed") && error.contains(remedy), "{error}");
        };
        rejects(&Backups::in_directory(), &target, "backup.recipients").await;
        rejects(&backups, "--time=2020-01-01T00:00:00Z", "the earliest restorable state is").await;
        rejects(&backups, "--time=2220-01-01T00:00:00Z", "the latest restorable state is").await;
        rejects(&backups, "--timeline=test", "--time or --revision").await;
        let first = Interrupted::at("Restoring a copy", &plane, &backups, &target);
        rejects(&backups, &target, "another restore is running").await;
        assert_eq!(plane.command(&["backup", "list"]).await.0, 0, "a restore blocks no other command");
        drop(first);
        shell(&format!("mount -o remount,size=250m {}", volume.display())).await;
        rejects(&backups, &target, "expand the volume").await;
        shell(&format!("mv {0} {0}.away && touch {0}", backups.url)).await;
        rejects(&backups, &target, &backups.url).await;

        assert_eq!(processes().await, before);
        assert!(has_secret(&client(&plane.kubeconfig()).await, "default", "after").await);
        assert!(!volume.join("restore-in-place").exists());
        shell(&format!("umount --lazy {}", volume.display())).await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_restore_continues_and_its_undo_has_every_write() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &SMALLEST[1..]).await;
    let target = two_states(&plane, &backups).await;
    let admin = client(&plane.kubeconfig()).await;
    create_namespace(&admin, "load").await;
    // The restored state lacks this namespace, so no write succeeds until the undo.
    let writer = Writer::start(admin, "load", Duration::from_millis(50));
    let interrupt = |step| drop(Interrupted::at(step, &plane, &backups, &target));

    interrupt("Storing the last write");
    let error = backups.restore_in_place(&plane, &[&target]).await.unwrap_err();
    assert!(error.contains("an interrupted restore"), "{error}");
    let (code, output, errors) = plane.command(&["unfence"]).await;
    assert!(code == 0 && output.contains("has not changed the data"), "{output}{errors}");
    assert_eq!(secrets(&plane).await, [true, true]);

    for step in ["Restoring a copy", "Stopping the API servers", "Storing the last write"] {
        interrupt(step);
    }
    // The last step needs a response from these members, so the command is killed after the switch.
    let others = [plane.instance("etcd-1").await, plane.instance("etcd-2").await];
    let last = Interrupted::at("Stopping the API servers", &plane, &backups, &target);
    let frozen = others.each_ref().map(Frozen::supervisor_of);
    send_signal(last.0.id(), Signal::SIGCONT);
    let record = plane.state_directory().join("cluster-record.json");
    eventually("the switch", TIMEOUT, async || {
        let record: serde_json::Value = serde_json::from_slice(&std::fs::read(&record).unwrap()).unwrap();
        if record["recovery"].is_string() { Ok(()) } else { Err(record) }
    })
    .await;
    drop((last, frozen));
    kill_if_running(plane.instance("etcd-0").await.supervisor_pid);
    let output = backups.restore_in_place(&plane, &[&target, "--yes"]).await.unwrap();
    assert!(output.starts_with("Restored"), "the restore was repeated: {output}");
    assert_eq!(secrets(&plane).await, [true, false]);

    backups.undo_restore(&plane, &output).await;
    assert_eq!(secrets(&plane).await, [true, true]);
    assert_ne!(writer.stop_and_check().await.acknowledged, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_volumes_are_restored_and_a_survivor_is_discarded_only_on_request() {
    let backups = Backups::in_directory();
    let mut plane = start(&backups, &SMALLEST[1..]).await;
    two_states(&plane, &backups).await;
    lose_volumes(&mut plane, 2).await;
    eventually("the rejection", TIMEOUT, async || {
        let error = backups.restore_in_place(&plane, &["--yes"]).await.unwrap_err();
        if error.contains("--discard-data") { Ok(()) } else { Err(error) }
    })
    .await;
    backups.restore_in_place(&plane, &["--discard-data", "--yes"]).await.unwrap();
    assert_eq!(secrets(&plane).await, [true, true]);

    lose_volumes(&mut plane, 3).await;
    plane
        .until_verdict("the loss is reported", TIMEOUT, |it| it.find(Reason::EtcdDataLost, "").is_some())
        .await;
    backups.restore_in_place(&plane, &["--yes"]).await.unwrap();
    assert_eq!(secrets(&plane).await, [true, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_member_is_rebuilt_after_its_files_were_deleted_while_it_ran() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &SMALLEST).await;
    two_states(&plane, &backups).await;
    delete_directory(plane.state_directory().join("instances/etcd-0/data"));
    plane
        .until_verdict("the loss is reported", TIMEOUT, |it| it.find(Reason::EtcdDataDeleted, "").is_some())
        .await;
    backups.restore_in_place(&plane, &["--discard-data", "--yes"]).await.unwrap();
    assert_eq!(secrets(&plane).await, [true, true]);
}

async fn lose_volumes(plane: &mut LocalPlane, members: usize) {
    plane.stop().await;
    for member in 0..members {
        delete_directory(plane.state_directory().join(format!("instances/etcd-{member}/data")));
    }
    plane.start();
}
