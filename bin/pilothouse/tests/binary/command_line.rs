//! Tests the help texts, exit codes and error messages of the `pilothouse` command.

use std::path::Path;

use assert_cmd::Command;
use supervisor_runtime::config::Document;
use tempfile::TempDir;

use crate::stopped::Stopped;

fn pilothouse(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pilothouse"));
    command.args(arguments);
    for variable in ["NAME", "STATE_DIR", "PORT", "COMPONENTS", "SUPERVISORS"] {
        command.env_remove(format!("PILOTHOUSE_{variable}"));
    }
    // A download must never reach the internet or the user's cache. Nothing listens on port 1.
    command.env("PILOTHOUSE_MIRROR", "http://127.0.0.1:1").env("PILOTHOUSE_CACHE", "/dev/null/cache");
    command.env_remove("COLUMNS").env_remove("KUBECONFIG");
    command
}

fn help(command: &[&str]) -> String {
    let mut command = pilothouse(command);
    let output = command.env_remove("PILOTHOUSE_MIRROR").arg("--help").assert().code(0).get_output().clone();
    String::from_utf8(output.stdout).unwrap()
}

fn rejection(arguments: &[&str], code: i32) -> String {
    let output = pilothouse(arguments).assert().code(code).get_output().stderr.clone();
    String::from_utf8(output).unwrap()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn help_texts() {
    insta::assert_snapshot!("help_of_pilothouse", help(&[]));
    for command in [
        "up",
        "env",
        "list",
        "wait",
        "status",
        "kubeconfig",
        "diagnose",
        "logs",
        "join-command",
        "import-values",
        "node-credentials",
        "rotate",
        "down",
        "download",
        "completion",
    ] {
        insta::assert_snapshot!(format!("help_of_{}", command.replace('-', "_")), help(&[command]));
    }
}

#[test]
fn completions_include_the_subcommands() {
    for shell in ["bash", "zsh", "fish"] {
        let output = pilothouse(&["completion", shell]).assert().code(0).get_output().stdout.clone();
        assert!(String::from_utf8(output).unwrap().contains("node-credentials"), "{shell}");
    }
}

/// Creates a fake supervisor, which `up` looks for before it downloads. `cargo test` builds no real one.
fn fake_supervisors(directory: &Path) -> &str {
    std::os::unix::fs::symlink("/bin/sh", directory.join("apiserver-supervisor")).unwrap();
    text(directory)
}

#[test]
fn an_unreachable_mirror_has_its_own_exit_code_and_leaves_no_state() {
    let home = TempDir::new().unwrap();
    let state = home.path().join("state");
    let up = ["up", "--detach", "--state-dir", text(&state), "--supervisors", fake_supervisors(home.path())];
    for (arguments, code) in [(&["download"][..], 69), (&up, 1)] {
        let result =
            pilothouse(arguments).env("PILOTHOUSE_CACHE", home.path()).assert().code(code).stdout("");
        let message = String::from_utf8_lossy(&result.get_output().stderr);
        assert!(message.contains("cannot reach http://127.0.0.1:1/"), "{message}");
    }
    assert!(!state.exists());
    assert!(rejection(&["download"], 1).contains("download cache"));
}

#[test]
fn an_existing_control_plane_downloads_only_on_request() {
    let home = TempDir::new().unwrap();
    let state = home.path().join("state");
    let _plane = Stopped::create(&state, "local", Path::new("/stored"));
    let up = ["up", "--state-dir", text(&state), "--supervisors", fake_supervisors(home.path())];
    assert!(rejection(&up, 1).contains("cannot find /stored/etcd"));
    assert!(rejection(&[&up[..], &["--kubernetes", "1.37"]].concat(), 1).contains("download cache"));
}

#[test]
fn a_detached_start_prints_its_warnings() {
    let home = TempDir::new().unwrap();
    let state = home.path().join("state");
    let up = ["up", "--detach", "--state-dir", text(&state), "--components=/nowhere"];
    for (value, warns) in [("--set=podDisruptionBudgets=false", true), ("--set=lowPower=true", false)] {
        let errors = rejection(&[&up[..], &[value]].concat(), 1);
        assert_eq!(errors.contains("these values are ignored"), warns, "{errors}");
    }
}

#[test]
fn joining_needs_an_advertised_address() {
    let home = TempDir::new().unwrap();
    let state = home.path().join("state");
    let _plane = Stopped::create(&state, "local", Path::new("/stored"));
    assert!(rejection(&["join-command", "--state-dir", text(&state)], 1).contains("--advertise-address IP"));
}

#[test]
fn the_output_of_env_works_in_a_shell() {
    let home = TempDir::new().unwrap();
    let (state, components) = (home.path().join("it's a $state"), home.path().join("my `binaries`"));
    let _plane = Stopped::create(&state, "other", &components);
    let env = pilothouse(&["env", "--name", "other", "--state-dir", text(&state)]).assert().code(0);
    let exports = String::from_utf8_lossy(&env.get_output().stdout);

    let script = format!("{exports}printf '%s\\n' \"$KUBECONFIG\" \"${{PATH#*:}}\"; command -v pilothouse");
    let expected = format!(
        "{}/kubeconfig\n{}:/rest\n{}\n",
        text(&state),
        text(&components),
        env!("CARGO_BIN_EXE_pilothouse")
    );
    Command::new("/bin/sh").env("PATH", "/rest").args(["-c", &script]).assert().code(0).stdout(expected);
}

#[test]
fn invalid_usage_exits_with_2_before_any_download_or_file() {
    let home = TempDir::new().unwrap();
    let state = home.path().join("state");
    let with = |more: &[&str]| {
        let mut arguments = vec!["up", "--state-dir", text(&state)];
        arguments.extend(more);
        rejection(&arguments, 2)
    };

    assert!(with(&["--etcd", "2"]).contains("use 1, 3 or 5"));
    assert!(with(&["--name", "Not_A_Name"]).contains("at most 40 lowercase letters"));
    assert!(with(&["--advertise-address", "127.0.0.1"]).contains("--advertise-address 127.0.0.1"));
    assert!(with(&["--set=network.serviceSubnets={10.0.0.0/8}"]).contains("no node"));
    assert!(with(&["--no-such-flag"]).contains("--no-such-flag"));
    assert!(with(&["--etcd", "2", "--detach"]).contains("use 1, 3 or 5"));
    assert!(with(&["--etcd", "2", "--components", "/nowhere"]).contains("use 1, 3 or 5"));
    assert!(with(&["--kubernetes", "1.30"]).contains("unsupported Kubernetes version"));
    assert!(with(&["--kubernetes", "1.37", "--components", "/nowhere"]).contains("--components"));
    assert!(with(&["--set=nodes.maxPods=1"]).contains("nodes.maxPods: unknown key"));
    assert!(with(&["-f", "/nowhere"]).contains("cannot read the values file"));
    assert!(with(&["--timeout", "600"]).contains("--timeout"));
    assert!(!state.exists());
}

#[test]
fn a_misplaced_secret_is_not_printed() {
    let (key, url) = ("AGE-SECRET-KEY-1HUNTER2", "s3://user:HUNTER2@bucket");
    for (arguments, remedy) in [
        (
            &["up", "--dry-run", &format!("--set=backup.url=/backups,backup.recipients={{{key}}}")][..],
            "age-keygen -y",
        ),
        (&["up", &format!("--set=restore.url=/backups,restore.identityFile={key}")], "keep it in a file"),
        (&["backup", "verify", "--store-url=/backups", "--identity", key], "save it in a file"),
        (&["up", &format!("--set=backup.url={url},backup.recipients={{a}}")], "without credentials"),
        (&["up", &format!("--set=restore.url={url},restore.identityFile=file")], "without credentials"),
        (&["backup", "list", "--store-url", url], "without credentials"),
    ] {
        let message = rejection(arguments, 2);
        assert!(message.contains(remedy) && !message.contains("HUNTER2"), "{message}");
    }
}

#[test]
fn a_missing_component_is_named() {
    let home = TempDir::new().unwrap();
    let state = home.path().join("state");
    let message = rejection(&["up", "--state-dir", text(&state), "--components", text(home.path())], 1);
    assert!(message.contains("etcd; --components needs"), "{message}");
    assert!(!state.exists());
}

#[test]
fn a_missing_control_plane_is_reported() {
    let home = TempDir::new().unwrap();
    let state = home.path().join("state");
    for command in [&["status"][..], &["kubeconfig"], &["env"], &["wait"], &["logs", "etcd"]] {
        let mut arguments = command.to_vec();
        arguments.extend(["--state-dir", text(&state)]);
        let message = rejection(&arguments, 1);
        assert!(message.contains("there is no control plane local"), "{message}");
    }
    pilothouse(&["down", "--purge", "--state-dir", text(&state)]).assert().code(0);
    assert!(!state.exists());

    let arguments = ["status", "--name", "local", "--state-dir", text(&state)];
    let result = pilothouse(&arguments).env("PILOTHOUSE_NAME", "other").assert().code(1);
    let message = String::from_utf8_lossy(&result.get_output().stderr);
    assert!(
        message.contains("`pilothouse up --name local --state-dir "),
        "the suggested command would select another control plane: {message}"
    );
}

/// Builds the arguments of `status --release demo` with this kubeconfig.
fn hosted_status<'a>(kubeconfig: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let mut arguments = vec!["status", "--release", "demo", "--kubeconfig", kubeconfig];
    arguments.extend(more);
    arguments
}

#[test]
fn local_and_hosted_flags_conflict() {
    for local in [["--name", "other"], ["--state-dir", "/nowhere"]] {
        let message = rejection(&hosted_status("/nowhere", &local), 2);
        assert!(message.contains("--release selects a control plane in a management cluster"), "{message}");
        assert!(message.contains(local[0]), "{message}");
    }

    for flag in ["--namespace", "--context", "--kubeconfig"] {
        let message = rejection(&["status", flag, "far", "--name", "other"], 2);
        assert!(message.contains(&format!("{flag} selects a control plane in a management")), "{message}");
    }
    for arguments in [&["status", "--request-timeout", "3s"][..], &["fence"], &["env", "--ttl", "1h"]] {
        let message = rejection(arguments, 2);
        assert!(message.contains("--namespace"), "{message}");
    }

    for name in ["Demo", "a/b", "a,b=c"] {
        let message = rejection(&["status", "--release", name], 2);
        assert!(message.contains("invalid namespace or release name"), "{message}");
    }

    // An environment variable does not conflict.
    let message = pilothouse(&hosted_status("/nowhere", &[]))
        .env("PILOTHOUSE_NAME", "other")
        .assert()
        .code(1)
        .get_output()
        .stderr
        .clone();
    assert!(String::from_utf8(message).unwrap().contains("there is no kubeconfig /nowhere"));
}

#[test]
fn an_unreachable_management_cluster_is_reported_in_one_line() {
    let home = TempDir::new().unwrap();
    let kubeconfig = home.path().join("kubeconfig");
    // The port is free again after this line, so connections are refused.
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let content = format!(
        r#"{{"current-context": "far",
            "clusters": [{{"name": "far", "cluster": {{"server": "http://127.0.0.1:{port}"}}}}],
            "contexts": [{{"name": "far", "context": {{"cluster": "far"}}}}]}}"#
    );
    base_fs::write_private(&kubeconfig, content.as_bytes()).unwrap();

    let message = rejection(&hosted_status(text(&kubeconfig), &[]), 1);
    assert!(message.contains(&format!("API server http://127.0.0.1:{port}")), "{message}");
    assert_eq!(message.lines().count(), 1, "{message}");

    let message = rejection(&hosted_status(text(&kubeconfig), &["--context", "near"]), 1);
    assert!(message.contains("with context near") && message.lines().count() == 1, "{message}");
}

#[test]
fn a_foreign_directory_is_neither_used_nor_removed() {
    let home = TempDir::new().unwrap();
    let album = home.path().join("album");
    std::fs::create_dir(&album).unwrap();
    for command in [&["down", "--purge"][..], &["up", "--components", "/nowhere"]] {
        let mut arguments = command.to_vec();
        arguments.extend(["--state-dir", text(home.path())]);
        let message = rejection(&arguments, 1);
        assert!(message.contains("not a state directory of pilothouse"), "{message}");
    }
    assert!(album.exists());
}

#[test]
fn a_reserved_extra_argument_is_rejected_with_the_key_to_use() {
    let directory = TempDir::new().unwrap();
    let oidc = "--set=apiServer.extraArgs={--oidc-issuer-url=https://example.com}";
    let error = rejection(&["up", "--state-dir", text(directory.path()), oidc], 2);
    assert!(error.contains("--oidc-issuer-url") && error.contains("apiServer.jwtAuthenticators"), "{error}");
}

#[test]
fn a_dry_run_prints_the_merged_values_and_saves_nothing() {
    let home = TempDir::new().unwrap();
    let state = home.path().join("state");
    let dry_run = ["up", "--dry-run", "--state-dir", text(&state)];
    pilothouse(&dry_run).assert().code(0);
    assert!(!state.exists());

    let _plane = Stopped::create(&state, "local", Path::new("/stored"));
    let given = ["--api-servers=3", "--set=hibernation=null,backup.caFile=ca,nameOverride=a"];
    let result = pilothouse(&dry_run).args(given).current_dir("/").assert().code(0);
    let parsed = |yaml: &[u8]| Document::parse(&String::from_utf8_lossy(yaml), "test").unwrap();
    let expected = b"{etcd: {quota: 3Gi}, apiServer: {replicas: 3}, backup: {caFile: /ca}, nameOverride: a}";
    assert_eq!(parsed(&result.get_output().stdout), parsed(expected));
    assert!(String::from_utf8_lossy(&result.get_output().stderr).contains("nameOverride"));

    let saved = parsed(&pilothouse(&dry_run).output().unwrap().stdout);
    assert_eq!(saved.get("hibernation.after").unwrap(), "1h");
}

#[test]
fn kubeconfig_and_diagnose_reject_what_they_cannot_do() {
    assert!(rejection(&["kubeconfig", "--ttl", "5m"], 2).contains("at least 10m"));
    for command in ["kubeconfig", "join-command"] {
        assert!(rejection(&[command, "--ttl", "30M"], 2).contains("such as 90s, 1h30m or 7d"));
    }
    assert!(rejection(&["kubeconfig", "--ttl", "8h", "--path"], 2).contains("--path"));
    assert!(rejection(&["kubeconfig", "--ttl=8h", "--person=system:admin"], 2).contains("ASCII letters"));
    // These kubeconfigs have a fixed user, so the name would be lost.
    for other in [&["kubeconfig"][..], &["kubeconfig", "--emergency"], &["kubeconfig", "--path"], &["env"]] {
        assert!(rejection(&[other, &["--person=alice"]].concat(), 2).contains("--person"));
    }

    for command in ["kubeconfig", "diagnose"] {
        assert!(rejection(&[command, "--release", "demo", "--name", "a"], 2).contains("only one of them"));
    }

    let home = TempDir::new().unwrap();
    let (state, archive) = (home.path().join("state"), home.path().join("archive.tar.gz"));
    let _plane = Stopped::create(&state, "local", Path::new("/stored"));
    let diagnose = |output| ["diagnose", "--state-dir", text(&state), output];
    assert!(rejection(&diagnose(text(home.path())), 1).contains("not a regular file"));
    // A stopped control plane can be diagnosed.
    pilothouse(&diagnose(text(&archive))).assert().code(0).stdout(format!("{}\n", text(&archive)));
}

#[test]
fn no_message_prints_a_password() {
    const URL: &str = "http://me:planted@127.0.0.1:1";
    let as_text = format!("--set=etcd.external.endpoints={URL}");
    let as_list = format!("--set=etcd.external.endpoints={{{URL}}}");
    let as_argument = format!("--set=etcd.extraArgs={{{URL}}}");
    let directory = tempfile::tempdir().unwrap();
    let dry_run = |value| ["up", "--dry-run", "--state-dir", text(directory.path()), value];

    for (mirror, arguments, expected) in [
        (Some(URL), &["up", "--help"][..], "PILOTHOUSE_MIRROR"),
        (Some(URL), &["download", "--help"], "PILOTHOUSE_MIRROR"),
        (Some(URL), &["download"], "without credentials"),
        (Some("http://planted@127.0.0.1:1"), &["download"], "without credentials"),
        (None, &["download", URL], "unexpected argument"),
        (None, &dry_run(&as_text), "etcd.external.endpoints"),
        (None, &dry_run(&as_list), "etcd.external.endpoints"),
        (None, &dry_run(&as_argument), "etcd.extraArgs"),
    ] {
        let output = pilothouse(arguments).envs(mirror.map(|it| ("PILOTHOUSE_MIRROR", it))).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(printed.contains(expected) && !printed.contains("planted"), "{arguments:?}: {printed}");
    }
}

#[test]
fn a_login_plugin_without_input_shows_its_device_code() {
    let script =
        r#"echo "code ABCD, input [$(cat)], $KUBERNETES_EXEC_INFO" >&2; echo '{"status": {"token": "a"}}'"#;
    let kubeconfig = format!(
        "current-context: a
contexts: [{{name: a, context: {{cluster: a, user: a}}}}]
clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:1', insecure-skip-tls-verify: true}}}}]
users:
- name: a
  user:
    exec:
      apiVersion: client.authentication.k8s.io/v1
      interactiveMode: Never
      command: sh
      args: [-c, {script:?}]"
    );
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("kubeconfig");
    base_fs::write_private(&path, kubeconfig.as_bytes()).unwrap();

    let mut command = pilothouse(&["status", "-n", "a", "--release", "a", "--kubeconfig", text(&path)]);
    let errors = String::from_utf8(command.write_stdin("ours").output().unwrap().stderr).unwrap();
    assert!(errors.contains("code ABCD, input []") && errors.contains(r#""interactive":false"#), "{errors}");
}
