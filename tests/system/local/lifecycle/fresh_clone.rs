//! The README's two commands get Kubernetes and etcd from a download, and use Go only if that fails.
//!
//! These tests have no network, so the official hosts cannot be reached. A mirror serves our own builds.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::Spawn;
use http::StatusCode;
use net::http::{Limits, Request, respond, serve};
use test_harness::{components, output_of, repository_root};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// The tests may have to be compiled.
const TIMEOUT: Duration = Duration::from_mins(25);
/// This test runs `cargo xtask up` as the README does.
const COMMAND: &str = "cargo xtask test --suite smoke -- the_quick_start_in_the_readme_works";

/// Lays out the binaries in `$COMPONENTS` as the official hosts do.
const FILL_MIRROR: &str = r#"
architecture=$(go env GOARCH)
kubernetes=$("$COMPONENTS/kube-apiserver" --version | cut -d ' ' -f 2)
etcd=v$("$COMPONENTS/etcd" --version | sed -n 's/^etcd Version: //p')

folder=dl.k8s.io/release/$kubernetes/bin/linux/$architecture
mkdir -p "$folder"
for name in kube-apiserver kube-controller-manager kube-scheduler kubectl; do
    ln -s "$COMPONENTS/$name" "$folder"
    sha256sum < "$folder/$name" | cut -d ' ' -f 1 > "$folder/$name.sha256"
done

mkdir -p "github.com/etcd-io/etcd/releases/download/$etcd"
cd "github.com/etcd-io/etcd/releases/download/$etcd"
folder=etcd-$etcd-linux-$architecture
ln -s "$COMPONENTS" "$folder"
tar --dereference --create "$folder/etcd" "$folder/etcdctl" "$folder/etcdutl" | gzip -1 > "$folder.tar.gz"
sha256sum "$folder.tar.gz" > SHA256SUMS
"#;

#[tokio::test]
async fn with_a_download_neither_command_needs_go() {
    let (mirror, cache, programs) =
        (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    succeed(shell(FILL_MIRROR).working_directory(mirror.path()).environment("COMPONENTS", components()))
        .await;
    symlink("/bin/false", programs.path().join("go")).unwrap();
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH").unwrap());

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let command = test_command(cache.path()).environment("PATH", path).environment("PILOTHOUSE_MIRROR", url);
    tokio::select! {
        () = serve_files(listener, mirror.path().to_owned()) => panic!("the mirror has stopped"),
        () = succeed(command) => {}
    }

    assert_eq!(downloads(cache.path()), 1);
    assert!(!cache.path().join("components").exists());
}

#[tokio::test]
async fn without_a_download_both_commands_use_the_build_from_source() {
    // This test's own binaries are in `components/sets/NAME`, and save it the build.
    let cache = tempfile::tempdir().unwrap();
    symlink(components().ancestors().nth(2).unwrap(), cache.path().join("components")).unwrap();

    succeed(test_command(cache.path())).await;

    assert_eq!(downloads(cache.path()), 0);
}

/// Returns the number of downloaded releases in `cache`.
fn downloads(cache: &Path) -> usize {
    let releases = fs::read_dir(cache.join("downloads")).into_iter().flatten();
    releases.filter(|release| release.as_ref().unwrap().path().join("kube-apiserver").exists()).count()
}

fn test_command(cache: &Path) -> Spawn {
    // A proxy would lead to the official hosts.
    let withheld = ["PILOTHOUSE_", "CARGO_MANIFEST_", "CARGO_PKG_", "HTTPS_PROXY", "https_proxy"];
    let command = withheld.into_iter().fold(shell(COMMAND), Spawn::withhold_environment);
    command.working_directory(repository_root()).environment("PILOTHOUSE_CACHE", cache)
}

fn shell(script: &str) -> Spawn {
    Spawn::new("/bin/bash").arguments(["-euo", "pipefail", "-c", script])
}

async fn succeed(command: Spawn) {
    let (code, output) = output_of(command, TIMEOUT).await;
    assert_eq!(code, 0, "{output}");
}

async fn serve_files(listener: TcpListener, folder: PathBuf) {
    let handler = move |request: Request| {
        let (status, content) = match fs::read(folder.join(request.path.trim_start_matches('/'))) {
            Ok(content) => (StatusCode::OK, content),
            Err(_) => (StatusCode::NOT_FOUND, Vec::new()),
        };
        std::future::ready(respond(status, "application/octet-stream", content))
    };
    serve(listener, None, Limits::default(), handler, CancellationToken::new()).await;
}
