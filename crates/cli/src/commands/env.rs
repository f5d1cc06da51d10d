//! `pilothouse env`: shell commands that point kubectl at a control plane.

use std::time::Duration;

use anyhow::{Context as _, Result};
use base_fs::{create_private_directory, write_private};
use base_names::{Component, ReleaseObjects};
use base_telemetry::print_stderr;
use pki_certificates::identities::Person;
use pki_certificates::sha256_hex;
use tokio::net::TcpStream;

use crate::commands::target::{Target, management_kubectl};
use crate::local::{read_manifest, shell_exports, shell_quote, state_root};
use crate::status::KubeconfigSource;

/// The first of the 4096 local ports for `kubectl port-forward`.
const FIRST_PORT: u16 = 12_000;

impl Target {
    /// Returns the commands. For a release, first writes a kubeconfig that expires after `ttl`, and
    /// prints instructions on stderr.
    pub(crate) async fn env(&self, ttl: Duration, person: Option<&Person>) -> Result<String> {
        let access = match self {
            Self::Local(paths, name) => {
                return Ok(shell_exports(&read_manifest(paths, name)?, paths).join("\n"));
            }
            Self::Hosted(access) => access,
        };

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
        let probe = tokio::time::timeout(access.timeout, connect(administrator.server())).await;
        let is_reachable = matches!(probe, Ok(Some(_)));
        if !is_reachable {
            administrator.set_server(format!("https://127.0.0.1:{port}"));
        }

        // The kubeconfig is newly rendered instead of copied from the release's Secret, because an
        // edited Secret could make kubectl run a program.
        let (kubeconfig, _expires) = administrator.short_lived_kubeconfig(ttl, person).await?;
        create_private_directory(&directory)?;
        // This second file lets later commands with `--release` find the management cluster.
        let source = serde_json::json!(management.source).to_string();
        write_private(&KubeconfigSource::path_for(path.as_os_str()), source.as_bytes())?;
        write_private(&path, kubeconfig.as_bytes())?;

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
        Ok(format!("export KUBECONFIG={}", shell_quote(&path)))
    }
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

/// Opens a TCP connection to the URL `server`. Returns `None` if it is invalid or unreachable.
async fn connect(server: &str) -> Option<TcpStream> {
    let url: http::Uri = server.parse().ok()?;
    TcpStream::connect(format!("{}:{}", url.host()?, url.port_u16().unwrap_or(443))).await.ok()
}
