//! A block of the manual that overwrites or deletes checks its inputs first, and stops at its first error.
//!
//! The blocks run as in a reader's terminal, without `-e` or `pipefail`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use test_harness::hosted::helm_binary;
use test_harness::{component, free_port, manual_block, manual_blocks, repository_root};

const SHELLS: [&str; 2] = ["bash", "sh"];
/// The files that the blocks write, or that a reader may have under a similar name.
const EARLIER_FILES: [&str; 11] = [
    "authority.tar.gz",
    "backup-values.yaml",
    "backup.db",
    "ca.crt",
    "demo.kubeconfig",
    "demo.yaml",
    "emergency.kubeconfig",
    "keys.yaml",
    "last-revision.yaml",
    "settings.yaml",
    "user.kubeconfig",
];
const EARLIER: &str = "earlier\n";
/// What a successful call of the fake tool prints.
const COMPLETE: &str = "3\n";
const NO_FAILURE: usize = 0;
const STATE: &str = "state=~/.local/state/pilothouse/local";

/// A reader's home and working directory, with earlier files and valid input files.
struct Terminal {
    shell: &'static str,
    home: tempfile::TempDir,
}

/// The result of a block.
#[derive(Debug)]
struct Pasted {
    succeeded: bool,
    /// The calls of the fake tools.
    calls: Vec<String>,
    output: String,
}

impl Terminal {
    fn with_tools(shell: &'static str, tools: &[(&str, PathBuf)]) -> Self {
        let terminal = Self { shell, home: tempfile::tempdir().unwrap() };
        fs::create_dir(terminal.path("bin")).unwrap();
        for (name, target) in tools {
            symlink(std::path::absolute(target).unwrap(), terminal.path("bin").join(name)).unwrap();
        }
        for name in EARLIER_FILES {
            fs::write(terminal.path(name), EARLIER).unwrap();
        }

        let kubeconfig = serde_json::json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "down",
            "clusters": [{"name": "down", "cluster": {"server": format!("http://127.0.0.1:{}", free_port())}}],
            "contexts": [{"name": "down", "context": {"cluster": "down"}}],
        });
        fs::write(terminal.path("kubeconfig"), kubeconfig.to_string()).unwrap();
        terminal.prepare(&format!("sh '{}'", support_file("files.sh").display()));
        terminal
    }

    fn with_fakes(shell: &'static str) -> Self {
        let names = ["kubectl", "helm", "pilothouse", "etcd-supervisor"];
        Self::with_tools(shell, &names.map(|name| (name, support_file("fake-tool"))))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn prepare(&self, commands: &str) {
        let pasted = self.paste(commands, NO_FAILURE);
        assert!(pasted.succeeded, "{commands}: {}", pasted.output);
    }

    /// Runs a block, in which the call number `failing_call` of a fake tool fails. The first call is 1.
    fn paste(&self, block: &str, failing_call: usize) -> Pasted {
        fs::write(self.path("calls"), "").unwrap();
        let ran = Command::new(self.shell)
            .args(["-c", &format!("{block}\necho \"status $?\"")])
            .current_dir(&self.home)
            .env("HOME", self.home.path())
            .env("PATH", format!("{}:{}", self.path("bin").display(), std::env::var("PATH").unwrap()))
            .env("KUBECONFIG", self.path("kubeconfig"))
            .env("REAL_KUBECTL", std::path::absolute(component("kubectl")).unwrap())
            .env("FAILING_CALL", failing_call.to_string())
            .output()
            .unwrap();

        let output = String::from_utf8_lossy_owned([ran.stderr, ran.stdout].concat());
        assert!(ran.status.success(), "the block has closed the terminal:\n{block}{output}");
        let calls = self.read("calls").lines().map(str::to_owned).collect();
        Pasted { succeeded: output.ends_with("status 0\n"), calls, output }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Returns the names of the backup folders that a reader would take for complete.
    fn backups(&self) -> Vec<String> {
        let paths =
            self.home.path().read_dir().unwrap().map(|it| it.unwrap().path()).filter(|it| it.is_dir());
        let names = paths.map(|it| it.file_name().unwrap().to_string_lossy().into_owned());
        names.filter(|it| it.starts_with("backup-") && !it.ends_with(".partial")).collect()
    }
}

fn support_file(name: &str) -> PathBuf {
    repository_root().join("tests/system/chart/manual_blocks").join(name)
}

/// Returns the blocks that overwrite or delete, each with a part of its last call.
fn dangerous_blocks() -> Vec<(String, &'static str)> {
    let [start_clone, _, remove_clone] = manual_blocks("clone-commands");
    let [_, _, user_kubeconfig, _] = manual_blocks("oidc-commands");
    vec![
        (start_clone, "pilothouse wait"),
        (remove_clone, "delete secret"),
        (user_kubeconfig, "use-context"),
        (manual_block("access-emergency"), "webhookconfigurations"),
        (manual_block("access-short-lived-kubeconfig"), "pilothouse kubeconfig"),
        (manual_block("connect"), "helm test"),
        (manual_block("import-install"), "install demo"),
        (manual_block("import-settings"), "import-values"),
        (manual_block("install-kubeconfig"), "get secret"),
        (manual_block("local-backup"), "snapshot"),
        (manual_block("local-restore"), "pilothouse up"),
        (manual_block("manual-backup"), "get values"),
        (manual_block("manual-restore-install"), "install demo"),
        (manual_block("move-abort"), "delete pvc"),
        (manual_block("move-fence"), "-f last-revision.yaml"),
        (manual_block("move-finish"), "delete pvc"),
        (manual_block("move-member"), "pilothouse wait"),
        (manual_block("platform-move-members"), "condition=Ready"),
        (manual_block("remove-old-state"), "delete pvc"),
        (manual_block("trial-values"), "get values"),
        (manual_block("uninstall-state"), "delete configmap"),
    ]
}

#[test]
fn a_block_stops_at_each_failed_command_and_damages_no_file() {
    for shell in SHELLS {
        for (block, last_call) in dangerous_blocks() {
            let complete = Terminal::with_fakes(shell).paste(&block, NO_FAILURE);
            assert!(complete.calls.last().is_some_and(|it| it.contains(last_call)), "{block}{complete:#?}");

            for failing_call in 1..=complete.calls.len() {
                let terminal = Terminal::with_fakes(shell);
                let pasted = terminal.paste(&block, failing_call);
                assert!(!pasted.succeeded, "{shell} hides the error:\n{block}{pasted:#?}");
                assert_eq!(pasted.calls.len(), failing_call, "{shell} continues:\n{block}{pasted:#?}");
                assert_eq!(terminal.backups(), [""; 0], "{shell}:\n{block}");
                for name in EARLIER_FILES {
                    let text = terminal.read(name);
                    assert!(text == EARLIER || text == COMPLETE, "{shell} left {text:?} in {name}:\n{block}");
                }
            }
        }
    }
}

#[test]
fn earlier_files_survive_an_unreachable_management_cluster() {
    let tools = [("kubectl", component("kubectl")), ("helm", helm_binary())];
    for shell in SHELLS {
        for block in [manual_block("manual-backup"), manual_block("install-kubeconfig")] {
            let terminal = Terminal::with_tools(shell, &tools);
            let pasted = terminal.paste(&block, NO_FAILURE);
            assert!(!pasted.succeeded && pasted.output.contains("refused"), "{block}{pasted:#?}");
            assert_eq!(terminal.backups(), [""; 0], "{shell}:\n{block}");
            for name in EARLIER_FILES {
                assert_eq!(terminal.read(name), EARLIER, "{shell} changed {name}:\n{block}");
            }
        }
    }
}

#[test]
fn a_complete_backup_gets_a_new_folder() {
    let create_state = format!("{STATE} && mkdir -p $state && tar xzf FOLDER/authority.tar.gz -C $state");
    for shell in SHELLS {
        for block in [manual_block("manual-backup"), manual_block("local-backup")] {
            let terminal = Terminal::with_fakes(shell);
            terminal.prepare(&create_state);
            terminal.prepare(&block);

            let [folder] = terminal.backups().try_into().unwrap();
            assert_eq!(terminal.read(&format!("{folder}/backup.db")), COMPLETE);
            assert_eq!(terminal.read("backup.db"), EARLIER);
        }
    }
}

#[test]
fn a_block_with_a_bad_input_changes_nothing() {
    let restore = manual_block("manual-restore-install");
    let local_restore = manual_block("local-restore");
    let fence = manual_block("move-fence");
    let [start_clone, ..] = manual_blocks::<3>("clone-commands");

    let mut cases = vec![
        (&restore, "sed -i /keys-encryption/d FOLDER/keys.yaml".to_owned()),
        (&restore, "sed -i 's/namespace: tenant/namespace: other/' FOLDER/keys.yaml".to_owned()),
        (&restore, "truncate --size=2048 FOLDER/backup.db".to_owned()),
        (&restore, "printf x | dd of=FOLDER/backup.db conv=notrunc".to_owned()),
        (&local_restore, format!("{STATE} && mkdir -p $state/authority")),
    ];
    for (block, file) in [
        (&restore, "FOLDER/keys.yaml"),
        (&restore, "FOLDER/backup.db"),
        (&restore, "FOLDER/backup-values.yaml"),
        (&local_restore, "FOLDER/authority.tar.gz"),
        (&fence, "restore.yaml"),
        (&start_clone, "clone.yaml"),
    ] {
        cases.extend([(block, format!("rm {file}")), (block, format!(": > {file}"))]);
    }

    for shell in SHELLS {
        for (block, damage) in &cases {
            let terminal = Terminal::with_fakes(shell);
            terminal.prepare(damage);
            let pasted = terminal.paste(block, NO_FAILURE);
            assert!(!pasted.succeeded && pasted.calls.is_empty(), "{shell} after `{damage}`: {pasted:#?}");
        }
    }
}
