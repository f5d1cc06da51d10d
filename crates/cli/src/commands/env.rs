//! `pilothouse env`: shell commands that point kubectl at a control plane.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use base_fs::{create_private_directory, shell_quote, write_private};
use base_names::{Component, ReleaseObjects};
use base_telemetry::print_stderr;
use pki_certificates::identities::Person;
use pki_certificates::sha256_hex;
use tokio::net::TcpStream;

use crate::commands::target::{Target, management_kubectl};
use crate::local::{read_manifest, shell_exports, state_root};
use crate::status::{Access, KubeconfigSource};
use crate::terminal::report_expiry;

/// The first of the 4096 local ports for `kubectl port-forward`.
const FIRST_PORT: u16 = 12_000;

impl Target {
    /// Returns the commands. For a release, first writes a kubeconfig that expires after `ttl`, and
    /// prints instructions on stderr.
    pub(crate) async fn env(&self, ttl: Duration, person: Option<&Person>) -> Result<String> {
        match self {
            Self::Local(paths, name) => Ok(shell_exports(&read_manifest(paths, name)?, paths).join("\n")),
            Self::Hosted(access) => {
                let path = Box::pin(self.set_up_kubeconfig(access, ttl, person)).await?;
                Ok(format!("export KUBECONFIG={}", shell_quote(&path)))
            }
        }
    }

    /// Writes a short-lived kubeconfig for a release, and prints how to use it. Returns its path.
    async fn set_up_kubeconfig(
        &self,
        access: &Access,
        ttl: Duration,
        person: Option<&Person>,
    ) -> Result<PathBuf> {
        // The underscore avoids a clash with a local control plane, whose name is a DNS label.
        let directory = state_root()
            .context("neither XDG_STATE_HOME nor HOME is set; set one of them")?
            .join("_releases");
        let management = access.connect().await?;
        let kubectl = management_kubectl(&management);
        // Releases of the same name in other namespaces or clusters must not share a file.
        let id = sha256_hex(format!("{kubectl} {} {}", management.server, access.release).as_bytes());
        let path = directory.join(format!("{}-{}", access.release, &id[..16]));

        let mut administrator = self.administrator().await?;
        let port = forwarded_port(&id);
        let is_reachable = accepts_connections(administrator.server(), access.timeout).await;
        if !is_reachable {
            administrator.set_server(format!("https://127.0.0.1:{port}"));
        }

        // The kubeconfig is newly rendered instead of copied from the release's Secret, because an
        // edited Secret could make kubectl run a program.
        let (kubeconfig, expires) = administrator.short_lived_kubeconfig(ttl, person).await?;
        create_private_directory(&directory)?;
        write_kubeconfig(&path, &kubeconfig, &management.source)?;

        report_expiry("the kubeconfig", expires);
        print_stderr(&format!(
            "kubectl and helm will use the hosted cluster {}. When the kubeconfig expires, run this \
             command again.\n\
             To return to the management cluster, run: export KUBECONFIG={}",
            access.release,
            shell_quote(management.source.files.as_ref())
        ));
        if !is_reachable {
            let name = ReleaseObjects::of(access.release.as_str()).component(Component::KubeApiserver);
            print_stderr(&format!(
                "This machine cannot reach the API's address. Keep this command running in another \
                 terminal:\n  \
                 {kubectl} port-forward deployment/{name} {port}:https"
            ));
        }
        if cfg!(target_os = "linux") && !has_kubectl() {
            print_stderr(
                "kubectl is not installed. To get it, run: export PATH=\"$PATH:$(pilothouse download)\"",
            );
        }
        Ok(path)
    }
}

/// Writes a kubeconfig, and a second file that lets later commands with `--release` find the
/// management cluster.
fn write_kubeconfig(path: &Path, kubeconfig: &str, management: &KubeconfigSource) -> Result<()> {
    let source = serde_json::json!(management).to_string();
    write_private(&KubeconfigSource::path_for(path.as_os_str()), source.as_bytes())?;
    Ok(write_private(path, kubeconfig.as_bytes())?)
}

/// Derives a local port from the first three digits of a release's hexadecimal `id`. The port is the
/// same on every run, so that a running port forward stays usable.
fn forwarded_port(id: &str) -> u16 {
    FIRST_PORT + u16::from_str_radix(&id[..3], 16).unwrap_or_default()
}

fn has_kubectl() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join("kubectl").is_file())
}

/// Returns whether the URL `server` is valid, and accepts a TCP connection within `timeout`.
async fn accepts_connections(server: &str, timeout: Duration) -> bool {
    let Ok(url) = server.parse::<http::Uri>() else { return false };
    let Some(host) = url.host() else { return false };
    let address = format!("{host}:{}", url.port_u16().unwrap_or(443));
    matches!(tokio::time::timeout(timeout, TcpStream::connect(address)).await, Ok(Ok(_)))
}
