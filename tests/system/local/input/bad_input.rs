//! Mistakes on the command line produce an error with a remedy, and never destroy data.
#![expect(clippy::disallowed_methods, reason = "these tests damage files with plain writes")]

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use base_process::ChildExit;
use tempfile::TempDir;
use test_harness::{
    LocalPlane, SMALLEST, assert_no_processes_left, components, eventually, pilothouse, reexec_in_namespaces,
    shell,
};

/// Asserts that `pilothouse ARGUMENTS` exits with `code` and an error that contains all of `parts`.
async fn assert_fails(arguments: &[&str], state: &Path, code: i32, parts: &[&str]) {
    let (exit_code, output, error) = pilothouse(arguments, state).await;
    println!("{arguments:?}: {error}");
    assert_eq!(exit_code, code, "{arguments:?}: {output}{error}");
    for part in parts {
        assert!(error.contains(part), "{arguments:?}: no {part:?} in {error:?}");
    }
    assert!(!error.contains("panicked"), "{error}");
}

/// Like [`assert_fails`], for `pilothouse up` with extra arguments.
async fn assert_up_fails(arguments: &[&str], state: &Path, code: i32, parts: &[&str]) {
    let components = components();
    let up = [&["up", "--components", components.to_str().unwrap()], arguments].concat();
    assert_fails(&up, state, code, parts).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_flags_are_explained_and_create_no_state() {
    let directory = TempDir::new().unwrap();
    let state = directory.path().join("state");
    assert_up_fails(&["--etcd", "2"], &state, 2, &["etcd.replicas", "1, 3 or 5"]).await;
    assert_up_fails(&["--api-servers", "0"], &state, 2, &["apiServer.replicas", "from 1"]).await;
    assert_up_fails(
        &["--advertise-address", "127.0.0.1"],
        &state,
        2,
        &["--advertise-address 127.0.0.1", "other machines can reach"],
    )
    .await;
    assert_up_fails(
        &["--set", "network.serviceSubnets={10.0.0.0/8},network.podSubnets={10.0.0.0/16}"],
        &state,
        2,
        &["10.0.0.0/16", "network.serviceSubnets", "separate ranges"],
    )
    .await;
    assert_up_fails(&["--set=apiServer.certSANs={no name}"], &state, 2, &["apiServer.certSANs", "DNS name"])
        .await;
    assert_fails(&["up", "--no-such-flag"], &state, 2, &["--no-such-flag", "--help"]).await;
    assert!(!state.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_outdated_or_invalid_binaries_are_named() {
    let directory = TempDir::new().unwrap();
    let (state, fake) = (directory.path().join("state"), directory.path().join("components"));
    fs::create_dir(&fake).unwrap();
    let given = fake.to_str().unwrap();

    let program = |name: &str| fake.join(name);
    let real = |name: &str| {
        let _absent = fs::remove_file(program(name));
        symlink(components().join(name), program(name)).unwrap();
    };
    let script = |name: &str, content: &str| {
        let _absent = fs::remove_file(program(name));
        fs::write(program(name), content).unwrap();
        fs::set_permissions(program(name), fs::Permissions::from_mode(0o755)).unwrap();
    };

    let up = ["up", "--components", given];
    for name in ["etcd", "kube-apiserver", "kube-controller-manager"] {
        real(name);
    }
    let scheduler = program("kube-scheduler");
    assert_fails(&up, &state, 1, &[scheduler.to_str().unwrap(), "cargo xtask components"]).await;

    fs::write(&scheduler, "not a program").unwrap();
    assert_fails(&up, &state, 1, &[scheduler.to_str().unwrap(), "not executable", "chmod +x"]).await;

    script("kube-scheduler", "not a program");
    assert_fails(&up, &state, 1, &[scheduler.to_str().unwrap(), "no version", "xtask components"]).await;

    let others = ["kube-apiserver", "kube-controller-manager"];
    for name in others {
        script(name, "#!/bin/sh\necho Kubernetes v1.37.2\n");
    }
    script("kube-scheduler", "#!/bin/sh\necho Kubernetes v1.36.3\n");
    let parts = [scheduler.to_str().unwrap(), "1.36.3", "kube-apiserver is 1.37.2", "one minor version"];
    assert_fails(&up, &state, 1, &parts).await;

    for name in others {
        real(name);
    }
    real("kube-scheduler");
    script("kube-apiserver", "#!/bin/sh\necho Kubernetes v1.29.0\n");
    let server = program("kube-apiserver");
    assert_fails(
        &up,
        &state,
        1,
        &[server.to_str().unwrap(), "1.29.0", "use 1.35 to 1.38", "xtask components"],
    )
    .await;

    real("kube-apiserver");
    script("etcd", "#!/bin/sh\necho etcd Version: 3.5.9\n");
    assert_fails(&up, &state, 1, &[program("etcd").to_str().unwrap(), "3.5.9", "use 3.6 or 3.7"]).await;

    real("etcd");
    let cloud = "cloudControllerManager.enabled=true,cloudControllerManager.command=/nowhere/ccm";
    let up = [&up[..], &["--set", cloud]].concat();
    assert_fails(&up, &state, 1, &["/nowhere/ccm", "cloudControllerManager.command"]).await;

    let up = ["up", "--components", given, "--supervisors", given];
    assert_fails(&up, &state, 1, &["certificate-authority", "--supervisors"]).await;

    assert!(!state.join("pilothouse.json").exists(), "a failed first start writes no manifest");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_conflict_names_the_other_process() {
    let directory = TempDir::new().unwrap();
    let state = directory.path().join("state");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let port = address.port().to_string();
    let holder = format!("process id {}", std::process::id());
    assert_up_fails(&["--port", &port], &state, 1, &[&address.to_string(), &holder, "another --port"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_or_missing_directory_is_not_modified() {
    let directory = TempDir::new().unwrap();
    let absent = directory.path().join("absent");
    for command in [&["kubeconfig"][..], &["status"], &["logs", "etcd"]] {
        assert_fails(
            command,
            &absent,
            1,
            &["no control plane test", absent.to_str().unwrap(), "pilothouse up"],
        )
        .await;
    }
    let (code, text, _) = pilothouse(&["down"], &absent).await;
    assert!(code == 0 && text.contains("no control plane test"), "{code}: {text}");
    assert!(!absent.exists());

    let foreign = directory.path().join("foreign");
    fs::create_dir_all(foreign.join("photos")).unwrap();
    fs::write(foreign.join("photos/cat.jpg"), "cat").unwrap();
    fs::set_permissions(&foreign, fs::Permissions::from_mode(0o755)).unwrap();
    let wanted = [foreign.to_str().unwrap(), "not a state directory", "another --state-dir"];
    assert_up_fails(&[], &foreign, 1, &wanted).await;
    for command in [&["down", "--purge"][..], &["down"], &["status"], &["kubeconfig"]] {
        assert_fails(command, &foreign, 1, &wanted).await;
    }
    assert_eq!(fs::read(foreign.join("photos/cat.jpg")).unwrap(), b"cat");
    assert_eq!(fs::read_dir(&foreign).unwrap().count(), 1, "nothing was added");
    assert_eq!(fs::metadata(&foreign).unwrap().permissions().mode() & 0o777, 0o755);
    let file = directory.path().join("file");
    fs::write(&file, "content").unwrap();
    assert_up_fails(&[], &file, 1, &[file.to_str().unwrap(), "another --state-dir"]).await;
    assert_fails(&["down", "--purge"], &file, 1, &[file.to_str().unwrap()]).await;
    assert_eq!(fs::read(&file).unwrap(), b"content");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_cannot_be_written_is_named() {
    if !reexec_in_namespaces(&["--mount"], Duration::from_secs(60)).await {
        return;
    }
    // Root ignores file modes, so the test needs a read-only file system.
    let directory = TempDir::new().unwrap();
    let mount = directory.path().display();
    shell(&format!("mount -t tmpfs -o ro,size=64k pilothouse-test {mount}")).await;
    let state = directory.path().join("state");
    assert_up_fails(&[], &state, 1, &[state.to_str().unwrap(), "make it accessible", "another --state-dir"])
        .await;
    shell(&format!("umount {mount}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn down_during_startup_works_and_a_damaged_state_directory_is_reported() {
    let mut plane = LocalPlane::starting(&SMALLEST);
    let state = plane.state_directory();
    let log = state.join("instances/certificate-authority-0/log");
    eventually("the certificate-authority logs its keys", Duration::from_secs(30), async || {
        let text = fs::read_to_string(&log).map_err(|error| error.to_string())?;
        if text.contains("CA keys") { Ok(()) } else { Err(text) }
    })
    .await;
    let (code, table, error) = plane.command(&["status"]).await;
    assert!(code == 3 && table.contains("kube-apiserver-0"), "not ready is 3: {code}: {table}{error}");
    let (code, json, _) = plane.command(&["status", "-o", "json"]).await;
    assert!(
        code == 3 && serde_json::from_str::<serde_json::Value>(&json).unwrap()["health"] == "Unavailable",
        "{code}: {json}"
    );
    let (code, logs, error) = plane.command(&["logs", "certificate-authority"]).await;
    assert!(code == 0 && logs.contains("CA keys"), "{code}: {logs}{error}");
    assert_fails(&["logs", "kubelet"], &state, 1, &["no kubelet", "kube-apiserver", "etcd"]).await;

    let (code, text, error) = plane.command(&["down"]).await;
    assert!(code == 0 && text.contains("its data is kept"), "{code}: {text}{error}");
    assert_eq!(plane.wait_for_exit().await, ChildExit::Exited(0), "{}", plane.output());
    assert_no_processes_left(&state, Duration::from_secs(2)).await;
    let (code, text, _) = plane.command(&["down"]).await;
    assert!(code == 0 && text.contains("was not running"), "down twice is fine: {code}: {text}");
    let (code, table, error) = plane.command(&["status"]).await;
    assert!(code == 3 && table.contains("pilothouse up"), "{code}: {table}{error}");

    assert_up_fails(&["--etcd", "3"], &state, 2, &["etcd.replicas", "created with 1", "cannot be changed"])
        .await;
    let components = components();
    let as_other = ["up", "--components", components.to_str().unwrap(), "--name", "other"];
    assert_other_name(&as_other, &state).await;
    assert_other_name(&["down", "--purge", "--name", "other"], &state).await;

    // The instances' ports are fixed when the state directory is created.
    let manifest = state.join("pilothouse.json");
    let good = fs::read_to_string(&manifest).unwrap();
    let parsed: serde_json::Value = serde_json::from_str(&good).unwrap();
    let block = u16::try_from(parsed["portBlock"].as_u64().unwrap()).unwrap();
    let taken = std::net::TcpListener::bind(("127.0.0.1", block)).unwrap();
    let port = plane.port().to_string();
    let holder = format!("process id {}", std::process::id());
    assert_up_fails(
        &["--port", &port],
        &state,
        1,
        &[&format!("127.0.0.1:{block}"), &holder, "-0", "stop that process"],
    )
    .await;
    drop(taken);

    let named = manifest.to_str().unwrap();
    for damaged in [&good[..good.len() / 2], "", "{\"formatVersion\": 2, \"name\": \"test\"}"] {
        fs::write(&manifest, damaged).unwrap();
        assert_up_fails(&[], &state, 1, &[named, "damaged", "restore it from a copy"]).await;
        for command in [&["status"][..], &["down"], &["down", "--purge"]] {
            assert_fails(command, &state, 1, &[named, "damaged"]).await;
        }
    }
    fs::write(&manifest, good.replace("\"formatVersion\": 2", "\"formatVersion\": 7")).unwrap();
    let wanted = [state.to_str().unwrap(), "format version 7", "use the pilothouse that created it"];
    assert_up_fails(&[], &state, 1, &wanted).await;
    assert_fails(&["down", "--purge"], &state, 1, &wanted).await;
    assert!(state.join("authority/cluster.key").exists(), "the keys are still there");
    fs::write(&manifest, &good).unwrap();

    let (code, text, error) = plane.command(&["down", "--purge"]).await;
    assert!(code == 0 && text.contains("removed"), "{code}: {text}{error}");
    assert!(!state.exists());
}

async fn assert_other_name(arguments: &[&str], state: &Path) {
    // The harness adds its own --name, and clap rejects a repeated flag.
    let spawn = base_process::Spawn::new(test_harness::binary("pilothouse"))
        .arguments(arguments)
        .arguments([Path::new("--state-dir"), state])
        .allow_any_thread();
    let captured = base_process::capture(&spawn, Duration::from_secs(60)).await.unwrap();
    let error = String::from_utf8_lossy_owned(captured.stderr);
    assert_eq!(captured.exit, ChildExit::Exited(1), "{error}");
    for part in [state.to_str().unwrap(), "belongs to the control plane test", "--name test"] {
        assert!(error.contains(part), "no {part:?} in {error:?}");
    }
}
