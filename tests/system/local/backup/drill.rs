//! `pilothouse backup drill` and `etcd-backup flush`, with a directory as the store.

use base_process::{ChildExit, Output, Signal, Spawn};
use test_harness::{
    Backups, LocalPlane, SMALLEST, binary, client, create_secret, eventually, processes_of, shell,
};

use crate::local::backup::{BACKUP, TIMEOUT, start};

/// Runs a drill, and checks that it leaves nothing behind. Returns the exit code and all output.
pub(crate) async fn drill(backups: &Backups, arguments: &[&str], signal: Option<Signal>) -> (i32, String) {
    let (scratch, log) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let mut process = Spawn::new(binary("pilothouse"))
        .arguments(["backup", "drill", "--timeout=3m", "--store-url", &backups.url, "--identity"])
        .arguments([backups.identity_file()])
        .arguments(arguments)
        .environment("TMPDIR", scratch.path())
        .output(Output::Append(log.path().to_owned()))
        .allow_any_thread()
        .start()
        .unwrap();

    if let Some(signal) = signal {
        let running = eventually("etcd runs", TIMEOUT, async || {
            let running = processes_of(scratch.path());
            if running.iter().any(|(_, line)| line.contains("--data-dir=")) {
                Ok(running)
            } else {
                Err(running)
            }
        })
        .await;
        process.signal(signal).unwrap();
        for program in running.iter().filter_map(|(_, line)| line.split(' ').next()?.rsplit('/').next()) {
            assert!(["certificate-authority", "etcd-supervisor", "etcd", "etcdutl"].contains(&program));
        }
    }

    let ChildExit::Exited(code) = process.wait().await.unwrap() else { panic!("the drill was killed") };
    let output = std::fs::read_to_string(&log).unwrap();
    println!("{output}");
    assert_eq!(processes_of(scratch.path()), []);
    assert_eq!(scratch.path().read_dir().unwrap().count(), 0);
    (code, output)
}

/// Returns the timeline and the revision that `etcd-backup flush` prints.
async fn flush(plane: &LocalPlane) -> (String, i64) {
    let runtime = plane.state_directory().join("instances").join(BACKUP).join("runtime");
    let line = format!("{} flush --runtime-directory {}", binary("etcd-backup").display(), runtime.display());
    let values = shell(&line).await;
    let words: Vec<_> = values.split_whitespace().collect();
    let ["restore:", "cluster:", timeline, "revision:", revision] = words[..] else { panic!("{values}") };
    (timeline.trim_matches('"').to_owned(), revision.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_decrypts_every_secret_and_changes_nothing() {
    let backups = Backups::in_directory();
    // Only a flush can store a change in time.
    let own = ["--set=network.serviceSubnets={10.7.0.0/16}", "--set=backup.maxUploadDelay=1h"];
    let mut source = start(&backups, &[&SMALLEST[..], &own].concat()).await;
    let admin = client(&source.kubeconfig()).await;
    create_secret(&admin, "default", "in-the-base").await;
    assert_eq!(source.command(&["backup", "create"]).await.0, 0);
    let written = create_secret(&admin, "default", "in-the-log").await;
    let (timeline, intact) = flush(&source).await;
    assert!(intact >= written);
    backups.catalog().await.plan(Some(&timeline), backup::store::Target::Revision(intact)).unwrap();

    let (mut etcd, key) = (source.etcd().await, "/registry/secrets/default/in-the-log");
    let mut flipped = etcd.get(key, None).await.unwrap().kvs()[0].value().to_vec();
    *flipped.last_mut().unwrap() ^= 1;
    let mut put = async |value: &[u8]| etcd.put(key, value, None).await.unwrap().header().unwrap().revision();
    let (damaged, unknown) = (put(&flipped).await, put(b"k8s:enc:secretbox:v1:lost:value").await);
    let kms = put(b"k8s:enc:kms:v2:vault:value").await;
    flush(&source).await;
    source.stop().await;

    let files = format!("find {} -printf '%p %s %T@\\n' | sort", backups.url);
    let before = shell(&files).await;
    for (revision, expected_code, parts) in [
        (intact, 0, ["2 decrypted, 0 failed\nThe drill passed.", &timeline, &format!("revision {intact}")]),
        (damaged, 1, ["1 decrypted, 1 failed", key, "The drill failed"]),
        (unknown, 1, ["the restore failed", "1 of the secrets", "lost"]),
        (kms, 0, ["1 decrypted, 0 failed, 1 not checked (KMS)", "did not check", "4  namespaces"]),
    ] {
        let (code, output) =
            drill(&backups, &[&format!("--revision={revision}"), "--kms-name=vault"], None).await;
        assert!(code == expected_code && parts.iter().all(|part| output.contains(part)), "{code}: {parts:?}");
    }
    assert_eq!(drill(&backups, &["--time=2001-01-01T00:00:00Z"], None).await.0, 1);
    assert_eq!(drill(&backups, &[], Some(Signal::SIGINT)).await.0, 130);
    assert_eq!(shell(&files).await, before);

    // A purge names the folders of the backup, and leaves them.
    let (code, text, errors) = source.command(&["down", "--purge"]).await;
    assert!(code == 0 && text.contains(&format!("folders test_* from {}", backups.url)), "{text}{errors}");
    assert!(timeline.starts_with("test_"), "{timeline}");
    assert_eq!(shell(&files).await, before);
}
