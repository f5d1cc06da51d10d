//! Shell commands for the user: the output of `pilothouse env` and the end of `pilothouse up`.

use std::path::{Path, PathBuf};

use base_fs::shell_quote;

use crate::local::manifest::Manifest;
use crate::local::paths::StatePaths;
use crate::local::plan::proxy_url;

/// Returns the `export` lines that put `kubectl` and `pilothouse` on the `PATH` and set `KUBECONFIG`.
pub(crate) fn shell_exports(manifest: &Manifest, paths: &StatePaths) -> [String; 2] {
    let own_directory = std::env::current_exe().ok().and_then(|path| Some(path.parent()?.to_owned()));
    let directories = own_directory.iter().chain([&manifest.settings.components]);
    let directories: Vec<String> = directories.map(|directory| shell_quote(directory)).collect();
    [
        format!("export KUBECONFIG={}", shell_quote(&paths.kubeconfig())),
        format!("export PATH={}:\"$PATH\"", directories.join(":")),
    ]
}

/// Returns the message that `up` prints when all instances are ready.
pub(crate) fn ready_message(manifest: &Manifest, paths: &StatePaths) -> String {
    let mut commands = shell_exports(manifest, paths).to_vec();
    if has_kubectl(&manifest.settings.components) {
        commands.push("kubectl get namespaces".to_owned());
    }
    commands.push(paths.command("status"));

    let backup = if manifest.settings.config().backup.url.is_some() {
        ""
    } else {
        "\nBackups are off. Turn them on with backup.url."
    };
    let restored = match &manifest.restored_from {
        Some(state) => format!("\nIt was created by a restore of {state}.{backup}"),
        None => String::new(),
    };

    format!(
        "\nThe control plane {name} is ready at {server}.{restored}\n\n\
         To use it, paste these commands into a shell:\n\n  {commands}\n\n\
         To stop it and keep its data, run `{down}`.",
        name = manifest.name,
        server = proxy_url(&manifest.settings),
        commands = commands.join("\n  "),
        down = paths.command("down"),
    )
}

/// Returns whether kubectl is in `components` or on the `PATH`. A directory given with
/// `--components` does not have to contain it.
fn has_kubectl(components: &Path) -> bool {
    let mut search_path: Vec<PathBuf> = vec![components.to_owned()];
    search_path.extend(std::env::var_os("PATH").iter().flat_map(std::env::split_paths));
    search_path.iter().any(|directory| directory.join("kubectl").is_file())
}
