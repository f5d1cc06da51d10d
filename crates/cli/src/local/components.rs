//! Checks that all binaries exist, are executable and have supported, matching versions.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use base_names::Component;
use base_process::Spawn;
use supervisor_flags::{EtcdVersion, KubernetesVersion, VersionError};

use crate::local::manifest::Settings;
use crate::local::plan::Plan;

/// How long a binary has to print its version. This allows for the cold start of a 100 MiB binary
/// from a slow disk.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);
const UPSTREAM_REMEDY: &str = "--components needs supported versions of etcd, kube-apiserver, \
    kube-controller-manager and kube-scheduler; download them with `up --kubernetes VERSION`, or build them \
    with `cargo xtask components`";
const CLOUD_REMEDY: &str = "set cloudControllerManager.command to the path of the binary";
const SUPERVISOR_REMEDY: &str = "install all binaries with `cargo install --git URL --locked --features up \
    pilothouse`, where URL is that of the Pilothouse repository; or keep all files of a release's archive in one \
    directory, or set --supervisors";

/// Checks the upstream binaries. Returns the version of kube-apiserver, including the older version
/// that it is configured to emulate.
pub(crate) async fn check_components(settings: &Settings) -> Result<KubernetesVersion> {
    let cloud = &settings.config().cloud_controller_manager;
    if cloud.enabled
        && let Some(path) = &cloud.command
    {
        check_executable(path, CLOUD_REMEDY)?;
    }

    let path_of = |component: Component| settings.components.join(component.name());
    let etcd = path_of(Component::Etcd);
    let apiserver = path_of(Component::KubeApiserver);
    let controller_manager = path_of(Component::KubeControllerManager);
    let scheduler = path_of(Component::KubeScheduler);
    for path in [&etcd, &apiserver, &controller_manager, &scheduler] {
        check_executable(path, UPSTREAM_REMEDY)?;
    }

    let (etcd_version, apiserver_version, controller_manager_version, scheduler_version) = tokio::join!(
        query_version(&etcd, EtcdVersion::parse),
        query_version(&apiserver, KubernetesVersion::parse),
        query_version(&controller_manager, KubernetesVersion::parse),
        query_version(&scheduler, KubernetesVersion::parse),
    );

    let expected = apiserver_version?;
    let controllers = [(controller_manager, controller_manager_version?), (scheduler, scheduler_version?)];
    for (path, found) in controllers {
        if found.minor() != expected.minor() {
            bail!(
                "{} is version {found}, but kube-apiserver is {expected}; use binaries of one minor version",
                path.display()
            );
        }
    }

    // Parsing has rejected an unsupported etcd. Its version need not match that of Kubernetes.
    etcd_version?;
    Ok(expected.emulating(settings.config().emulated_version())?)
}

/// Finds the Pilothouse binary of each planned instance.
pub(crate) fn find_supervisors(plan: &mut Plan) -> Result<()> {
    for instance in &mut plan.instances {
        instance.program = find_supervisor(&instance.program)?;
    }
    Ok(())
}

/// Checks that `directory` has Pilothouse binaries at all, which is known before a download and a plan.
pub(crate) fn check_installation(directory: &Path) -> Result<()> {
    find_supervisor(&directory.join(Component::KubeApiserver.supervisor())).map(drop)
}

/// Returns `path`, or the binary that `cargo install` has put next to it under a prefix.
fn find_supervisor(path: &Path) -> Result<PathBuf> {
    let installed =
        path.with_file_name(format!("pilothouse-{}", path.file_name().unwrap_or_default().display()));
    let found = if installed.exists() { installed } else { path.to_owned() };
    check_executable(&found, SUPERVISOR_REMEDY)?;
    Ok(found)
}

pub(crate) fn check_executable(path: &Path, remedy: &'static str) -> Result<()> {
    let Ok(metadata) = path.metadata() else {
        bail!("cannot find {}; {remedy}", path.display());
    };
    if !metadata.is_file() || metadata.permissions().mode() & 0o111 == 0 {
        bail!("{} is not executable; run chmod +x on it, or use another file", path.display());
    }
    Ok(())
}

/// Runs a binary with `--version`, and parses the output.
async fn query_version<T>(path: &Path, parse: fn(&str) -> Result<T, VersionError>) -> Result<T> {
    let spawn = Spawn::new(path).arguments(["--version"]);
    #[cfg(test)]
    let spawn = spawn.allow_any_thread();

    // The future is boxed because it holds two pipe buffers, and four of these futures run at once.
    let captured = Box::pin(base_process::capture(&spawn, VERSION_TIMEOUT)).await.with_context(|| {
        format!("cannot run {} --version; check that the binary is built for this machine", path.display())
    })?;
    parse(&String::from_utf8_lossy(&captured.stdout))
        .with_context(|| format!("cannot use {}; {UPSTREAM_REMEDY}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;
    use crate::local::manifest::Manifest;

    /// Creates scripts that answer `--version` like the upstream binaries.
    fn fakes(kubernetes: &str, scheduler: &str, etcd: &str) -> (TempDir, Settings) {
        let directory = TempDir::new().unwrap();
        for (name, output) in [
            ("etcd", etcd),
            ("kube-apiserver", kubernetes),
            ("kube-controller-manager", kubernetes),
            ("kube-scheduler", scheduler),
        ] {
            let path = directory.path().join(name);
            base_fs::write_private(&path, format!("#!/bin/sh\necho '{output}'\n").as_bytes()).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let settings = Settings { components: directory.path().to_owned(), ..Manifest::example().settings };
        (directory, settings)
    }

    const KUBERNETES: &str = "Kubernetes v1.37.2";
    const ETCD: &str = "etcd Version: 3.7.3";

    #[tokio::test]
    async fn patch_versions_may_differ_from_kube_apiserver() {
        let (_directory, settings) = fakes(KUBERNETES, "Kubernetes v1.37.1", ETCD);
        assert_eq!(check_components(&settings).await.unwrap().to_string(), "1.37.2");
    }

    #[tokio::test]
    async fn unusable_binaries_are_named() {
        let (directory, settings) = fakes(KUBERNETES, KUBERNETES, ETCD);
        let scheduler = directory.path().join("kube-scheduler");
        fs::set_permissions(&scheduler, fs::Permissions::from_mode(0o644)).unwrap();

        let error = check_components(&settings).await.unwrap_err().to_string();
        assert!(error.contains("kube-scheduler is not executable"), "{error}");
        fs::remove_file(&scheduler).unwrap();
        let error = check_components(&settings).await.unwrap_err().to_string();
        assert!(error.contains("kube-scheduler; --components needs"), "{error}");

        let (_directory, settings) = fakes(KUBERNETES, "Kubernetes v1.36.0", ETCD);
        let error = check_components(&settings).await.unwrap_err().to_string();
        assert!(error.contains("1.36.0, but kube-apiserver is 1.37.2"), "{error}");

        for (kubernetes, etcd) in
            [("Kubernetes v1.30.0", ETCD), (KUBERNETES, "etcd Version: 3.5.9"), ("hello", ETCD)]
        {
            let (_directory, settings) = fakes(kubernetes, kubernetes, etcd);
            let error = check_components(&settings).await.unwrap_err();
            assert!(error.is::<VersionError>() && error.to_string().starts_with("cannot use "), "{error}");
        }
    }

    #[tokio::test]
    async fn a_missing_cloud_controller_manager_is_named() {
        let settings =
            Manifest::with_values("cloudControllerManager: {enabled: true, command: /nowhere/ccm}").settings;
        let error = check_components(&settings).await.unwrap_err().to_string();
        assert!(error.contains("/nowhere/ccm; set cloudControllerManager.command"), "{error}");
    }
}
