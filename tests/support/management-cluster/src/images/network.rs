//! The images that only some workers need: Flannel, kube-proxy with iptables, and the API's proxy.

use std::path::{Path, PathBuf};

use super::files::{Entry, Files};
use super::workers::busybox;
use super::{ComponentVersions, StandIn};
use crate::error::{ClusterError, Result};
use crate::options::{Binaries, find};

/// The host's `haproxy`, with the shell and the stop signal of the official image.
pub(crate) async fn of_api_server_proxy() -> Result<StandIn> {
    let program = find("haproxy")?;
    Ok(StandIn {
        files: busybox().await?.with_libraries_of(&program).await?,
        instructions: "STOPSIGNAL SIGUSR1",
        ..StandIn::new("docker.io/library/haproxy:3.2-alpine", program, "/usr/local/sbin/haproxy")
    })
}

/// The images that Flannel's manifest names, from the programs in `tools`, and a kube-proxy that has
/// iptables and no `nft`.
pub(crate) async fn of_flannel(tools: &Path, binaries: &Binaries) -> Result<[StandIn; 3]> {
    let files = with_iptables(busybox().await?).await?;
    let version = ComponentVersions::of(&binaries.components).await?.kubernetes;
    let kube_proxy = format!("registry.k8s.io/kube-proxy:v{version}");
    let plugin = "ghcr.io/flannel-io/flannel-cni-plugin:v1.10.0-flannel1";
    Ok([
        StandIn {
            files: files.clone().with("/opt/bin/install-conf", Entry::Copy(tools.join("install_conf"))),
            ..StandIn::new("ghcr.io/flannel-io/flannel:v0.28.11", tools.join("flanneld"), "/opt/bin/flanneld")
        },
        StandIn { files: busybox().await?, ..StandIn::new(plugin, tools.join("flannel"), "/flannel") },
        StandIn {
            files,
            ..StandIn::new(&kube_proxy, binaries.node_tools.join("kube-proxy"), "/usr/local/bin/kube-proxy")
        },
    ])
}

async fn with_iptables(files: Files) -> Result<Files> {
    const PROGRAM: &str = "xtables-nft-multi";
    let extensions = PathBuf::from(format!("/usr/lib/{}-linux-gnu/xtables", std::env::consts::ARCH));
    let mut files = files.with_programs(&[PROGRAM]).await?;
    for name in ["iptables", "ip6tables"] {
        for suffix in ["", "-save", "-restore"] {
            files = files.with(&format!("/bin/{name}{suffix}"), Entry::Link(PROGRAM.to_owned()));
        }
    }
    for entry in std::fs::read_dir(&extensions).map_err(ClusterError::path("read", &extensions))?.flatten() {
        files = files.with(&entry.path().to_string_lossy(), Entry::Copy(entry.path()));
    }
    // kube-proxy balances with this extension, which needs libm.
    files.with_libraries_of(&extensions.join("libxt_statistic.so")).await
}
