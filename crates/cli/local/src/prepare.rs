//! The steps of `up` before the first supervisor starts: validating flags, downloading and checking
//! binaries, locking the state directory, stopping leftover processes, choosing ports and issuing
//! tokens.

use std::path::PathBuf;

use base_fs::FileError;
use base_names::timings::{COMPACTION_WARNING, FIRST_COMPACTION};
use base_process::ProcessIdentity;
use base_telemetry::LogArguments;
use cli_download::{Download, DownloadError, Mirror, Release};
use pki_authn::RegistryError;
use supervisor_flags::skew::SkewCheck;
use supervisor_store::{StoreError, VersionRecord};

use crate::caller_tokens;
use crate::cluster_name::ClusterName;
use crate::components::{ComponentError, check_components, check_supervisors};
use crate::display::Display;
use crate::leftovers;
use crate::log_files::{LogError, log_to_state_directory};
use crate::paths::{SELF, StatePaths};
use crate::pid_file::PidFile;
use crate::plan::{Plan, PlanInputs, RunOptions};
use crate::port_check::{self, PortError, Reservation};
use crate::ports::{BLOCK_SIZE, HIGHEST, LOWEST, PortBlock};
use crate::seed::{Seed, SeedError};
use crate::settings::{OrNone, Requested, Settings, SettingsError};
use crate::state_directory::{
    FORMAT_VERSION, Manifest, StateDirectory, StateError, read_manifest, sibling_manifests,
};

/// The arguments of `pilothouse up`.
#[derive(Debug, Clone)]
pub struct UpRequest {
    /// The name of the control plane.
    pub name: ClusterName,
    /// The state directory.
    pub paths: StatePaths,
    /// The flags that are stored in the state directory.
    pub requested: Requested,
    /// The flags that apply to this run only.
    pub options: RunOptions,
    /// The directory of the Pilothouse binaries.
    pub supervisors: PathBuf,
    /// The release to download and run. If `None`, an existing control plane keeps its binaries and
    /// a new one gets the default release.
    pub kubernetes: Option<Release>,
    /// The mirror to download from.
    pub mirror: Option<Mirror>,
    /// The backup or cluster that a new control plane starts from.
    pub seed: Option<Seed>,
}

/// A control plane cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// The state directory cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The flags are invalid.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The upstream binaries cannot be downloaded.
    #[error(transparent)]
    Download(#[from] DownloadError),
    /// A binary cannot be used.
    #[error(transparent)]
    Component(#[from] ComponentError),
    /// The version skew policy does not allow this version after the one that ran before.
    #[error("cannot use the binaries in {}: {reason}", components.display())]
    Version {
        /// The directory of the binaries.
        components: PathBuf,
        /// The violated rule and its remedy.
        reason: String,
    },
    /// The version record cannot be read.
    #[error(transparent)]
    Record(#[from] StoreError),
    /// The backup or the imported cluster cannot be used.
    #[error(transparent)]
    Seed(#[from] SeedError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A port is not available.
    #[error(transparent)]
    Port(#[from] PortError),
    /// No block of ports is free for a new control plane.
    #[error(
        "no block of {BLOCK_SIZE} consecutive ports is free between {LOWEST} and {HIGHEST}; remove unused \
         control planes, or stop other programs that listen there"
    )]
    NoPorts,
    /// A caller token cannot be issued.
    #[error(transparent)]
    Caller(#[from] RegistryError),
    /// A file in the state directory cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
}

/// A control plane that is ready to start. It holds the lock on the state directory.
#[derive(Debug)]
pub struct Prepared {
    pub(crate) directory: StateDirectory,
    pub(crate) manifest: Manifest,
    pub(crate) plan: Plan,
    pub(crate) ports: Option<Reservation>,
}

/// Validates the flags and downloads the binaries if necessary, without touching the state directory.
///
/// `up --detach` calls this first, so that errors, warnings and download progress reach the terminal.
pub async fn validate_and_download(request: &UpRequest) -> Result<(), PrepareError> {
    let settings = resolve_settings(request, recorded(request)?.as_ref()).await?;
    Box::pin(print_warnings(&settings, &request.options)).await;
    if let Some(Seed::Import { pki, snapshot, .. }) = &request.seed {
        crate::seed::import_keys(pki, snapshot.is_some(), &settings)?;
    }
    Ok(())
}

/// Warns about settings that are allowed but risky.
async fn print_warnings(settings: &Settings, options: &RunOptions) {
    if settings.hibernate_after_seconds.is_some_and(|after| after <= FIRST_COMPACTION.as_secs()) {
        base_telemetry::print_stderr(&format!("Warning: {COMPACTION_WARNING}."));
    }
    // `checked_settings` reports unusable binaries.
    if options.allow_untested_kubernetes
        && let Ok(version) = check_components(settings).await
        && !version.is_tested()
    {
        base_telemetry::print_stderr(&format!(
            "Warning: Pilothouse has not been tested with Kubernetes {version}."
        ));
    }
}

/// Prepares a control plane for [`up`](crate::up). Reports leftover processes on `display`.
///
/// With `logs`, the process logs to the state directory, starting before a restore.
pub async fn prepare(
    request: UpRequest,
    logs: Option<&LogArguments>,
    display: &mut Display,
) -> Result<Prepared, PrepareError> {
    // Invalid flags or binaries must not leave a state directory behind.
    let recorded = recorded(&request)?;
    let mut settings = checked_settings(&request, recorded.as_ref()).await?;

    let mut directory = StateDirectory::open_or_create(request.paths.clone(), &request.name)?;
    if directory.manifest() != recorded.as_ref() {
        // Another command changed the manifest before this one took the lock.
        settings = checked_settings(&request, directory.manifest()).await?;
    }
    Box::pin(print_warnings(&settings, &request.options)).await;
    let paths = request.paths;
    create_directories(&paths)?;
    write_own_pid_file(&paths, false);
    leftovers::stop(&leftovers::find(&paths), &paths, |line| display.message(line)).await;

    settings.restored |= request.seed.as_ref().is_some_and(Seed::has_data);
    if let Some(Seed::Import { snapshot: Some(_), accepted_changes, .. }) = &request.seed {
        settings.imported = true;
        settings.accepted_changes.clone_from(accepted_changes);
    }
    let (mut manifest, ports) = manifest(&directory, request.name, settings)?;
    let plan = Plan::new(&PlanInputs {
        name: &manifest.name,
        settings: &manifest.settings,
        block: manifest.port_block,
        paths: &paths,
        supervisors: &absolute(request.supervisors),
        options: &request.options,
    });
    check_supervisors(&plan)?;
    port_check::all_free(&plan)?;
    logs.map(|logs| log_to_state_directory(logs, &paths)).transpose()?;
    if let Some(seed) = &request.seed {
        let version = check_components(&manifest.settings).await?.into();
        Box::pin(seed.write(&paths, &manifest.name.to_string(), &mut manifest.settings, version, display))
            .await?;
    }
    directory.record(manifest.clone())?;
    if request.seed.is_some() {
        base_fs::remove_file(&paths.purged())?;
    }
    for instance in &plan.instances {
        base_fs::create_private_directory(&paths.instance(&instance.name))?;
    }
    caller_tokens::enroll_all(&plan, &paths)?;
    Ok(Prepared { directory, manifest, plan, ports })
}

fn recorded(request: &UpRequest) -> Result<Option<Manifest>, StateError> {
    match read_manifest(&request.paths, &request.name) {
        Ok(manifest) => Ok(Some(manifest)),
        Err(StateError::Absent { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Merges the flags with the stored settings, validates the result and then downloads missing
/// binaries.
async fn resolve_settings(
    request: &UpRequest,
    recorded: Option<&Manifest>,
) -> Result<Settings, PrepareError> {
    check_extra_settings(&request.options)?;
    if request.seed.is_some() && recorded.is_some() {
        return Err(SeedError::Exists(request.paths.clone()).into());
    }
    let mut requested = request.requested.clone();
    for path in [&mut requested.api.jwt_authenticators, &mut requested.api.kms_socket] {
        *path = path.take().map(|given| OrNone(given.0.map(absolute)));
    }
    requested.components = requested.components.map(absolute);
    requested.cloud_controller_manager =
        requested.cloud_controller_manager.map(|given| OrNone(given.0.map(absolute)));
    // An existing control plane changes its version only on request.
    if requested.components.is_some() || (recorded.is_some() && request.kubernetes.is_none()) {
        return Ok(requested.resolve(recorded.map(|manifest| &manifest.settings))?);
    }
    let download = Download {
        release: request.kubernetes.unwrap_or_default(),
        mirror: request.mirror.clone(),
        cache: cli_download::cache_directory()?,
        report: base_telemetry::print_stderr,
    };
    requested.components = Some(download.directory());
    let settings = requested.resolve(recorded.map(|manifest| &manifest.settings))?;
    Box::pin(download.run()).await?;
    Ok(settings)
}

/// Rejects the extra arguments and variables that a supervisor would reject after its start.
fn check_extra_settings(options: &RunOptions) -> Result<(), SettingsError> {
    for component in base_names::Component::ALL {
        let given = options.arguments.iter().filter(|(it, _)| *it == component);
        let given: Vec<String> = given.map(|(_, argument)| argument.clone()).collect();
        let rejected = |error| SettingsError::Extra { component, error: Box::new(error) };
        supervisor_flags::check_extra_arguments(component, &given).map_err(rejected)?;
        if component == base_names::Component::Etcd {
            let inherited = base_process::environment_variables();
            supervisor_flags::with_etcd_environment(Vec::new(), &given, inherited).map_err(rejected)?;
        }
    }
    Ok(())
}

/// Resolves the settings and checks the binaries against the version skew policy.
///
/// The API server supervisors repeat this check. Doing it here reports the error before anything
/// starts. Only the etcd supervisors can check etcd's version against its data.
async fn checked_settings(
    request: &UpRequest,
    recorded: Option<&Manifest>,
) -> Result<Settings, PrepareError> {
    let settings = resolve_settings(request, recorded).await?;
    let mut extra = request.options.arguments.iter().chain(&request.options.supervisor_arguments);
    if let Some((component, argument)) = extra.find(|(it, _)| crate::plan::count(&settings, *it) == 0) {
        return Err(SettingsError::NotRunning(*component, argument.clone()).into());
    }
    let version = check_components(&settings).await?;
    Box::pin(request.requested.backup.check(settings.backup.as_ref(), request.paths.root())).await?;
    if !version.is_tested() && !request.options.allow_untested_kubernetes {
        return Err(SettingsError::Untested(version).into());
    }
    let previous = match recorded {
        Some(_) => VersionRecord::file(request.paths.version_record()).read().await?,
        // A record without a manifest is left over from an interrupted purge.
        None => None,
    };
    match supervisor_flags::skew::api_server(version.into(), previous, &[]) {
        SkewCheck::Allowed => Ok(settings),
        SkewCheck::Wait(reason) | SkewCheck::Rejected(reason) => {
            Err(PrepareError::Version { components: settings.components, reason })
        }
    }
}

/// Records that this process runs the control plane, and whether all instances have been ready.
pub(crate) fn write_own_pid_file(paths: &StatePaths, ready: bool) {
    if let Err(error) = PidFile::record(ProcessIdentity::own(), 0, ready, paths, SELF) {
        let error = base_telemetry::error_chain(error.as_ref());
        tracing::warn!(error, "cannot write the pid file; `pilothouse status` will not find this process");
    }
}

fn manifest(
    directory: &StateDirectory,
    name: ClusterName,
    settings: Settings,
) -> Result<(Manifest, Option<Reservation>), PrepareError> {
    let (port_block, ports) = if let Some(known) = directory.manifest() {
        // If the block is reserved elsewhere, the port check names the process that uses it.
        (known.port_block, Reservation::take(known.port_block))
    } else {
        let taken: Vec<PortBlock> =
            sibling_manifests(directory.paths()).iter().map(|sibling| sibling.port_block).collect();
        let (block, reservation) =
            port_check::free_block(name.as_str(), &taken).ok_or(PrepareError::NoPorts)?;
        (block, Some(reservation))
    };
    Ok((Manifest { format_version: FORMAT_VERSION, name, port_block, settings }, ports))
}

pub(crate) fn create_directories(paths: &StatePaths) -> Result<(), FileError> {
    for directory in paths.initial_directories().iter().chain([&paths.instance(SELF)]) {
        base_fs::create_private_directory(directory)?;
    }
    Ok(())
}

/// Stored paths must be absolute, because a later `up` can run in another working directory.
fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    use tempfile::TempDir;

    use super::*;

    /// Creates scripts that stand in for the upstream binaries. The etcd script runs `first`, which
    /// happens after `prepare` has read the manifest and before it takes the lock.
    fn components(at: &Path, first: &str) {
        fs::create_dir(at).unwrap();
        for (name, output) in [
            ("etcd", "etcd Version: 3.7.3"),
            ("kube-apiserver", "Kubernetes v1.37.2"),
            ("kube-controller-manager", "Kubernetes v1.37.2"),
            ("kube-scheduler", "Kubernetes v1.37.2"),
        ] {
            let first = if name == "etcd" { first } else { "" };
            let script = format!("#!/bin/sh\n{first}\necho '{output}'\n");
            base_fs::write_private(&at.join(name), script.as_bytes()).unwrap();
            fs::set_permissions(at.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
    }

    /// Builds a request with its state and binaries under `place`. The supervisors do not exist.
    fn request(place: &Path, etcd_members: u32) -> UpRequest {
        UpRequest {
            name: "local".parse().unwrap(),
            paths: StatePaths::new(place.join("state")),
            requested: Requested {
                etcd_members: Some(etcd_members),
                components: Some(place.join("components")),
                ..Requested::default()
            },
            options: RunOptions::default(),
            supervisors: "/nowhere".into(),
            kubernetes: None,
            seed: None,
            mirror: Some("http://127.0.0.1:1".parse().unwrap()),
        }
    }

    fn recorded_by(request: &UpRequest) -> Manifest {
        Manifest {
            format_version: FORMAT_VERSION,
            name: request.name.clone(),
            port_block: PortBlock::candidates("local").next().unwrap(),
            settings: request.requested.clone().resolve(None).unwrap(),
        }
    }

    #[tokio::test]
    async fn a_manifest_written_by_a_concurrent_start_is_respected() {
        let parent = TempDir::new().unwrap();
        let (recorded, other) = (parent.path().join("recorded"), recorded_by(&request(parent.path(), 1)));
        base_fs::write_private(&recorded, &serde_json::to_vec(&other).unwrap()).unwrap();
        let request = request(parent.path(), 3);
        let (state, manifest) = (request.paths.root().to_owned(), request.paths.manifest());
        components(
            &parent.path().join("components"),
            &format!("mkdir -p {} && cp {} {}", state.display(), recorded.display(), manifest.display()),
        );
        let error = prepare(request, None, &mut Display::quiet()).await.unwrap_err();
        assert!(
            matches!(error, PrepareError::Settings(SettingsError::Immutable { flag: "--etcd", .. })),
            "{error}"
        );
        assert_eq!(fs::read(manifest).unwrap(), fs::read(recorded).unwrap());
    }

    #[tokio::test]
    async fn a_newer_kubernetes_needs_consent() {
        let parent = TempDir::new().unwrap();
        let directory = parent.path().join("components");
        components(&directory, "");
        for name in ["kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
            base_fs::write_private(&directory.join(name), b"#!/bin/sh\necho Kubernetes v1.99.0\n").unwrap();
            fs::set_permissions(directory.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        let mut request = request(parent.path(), 1);
        let error = checked_settings(&request, None).await.unwrap_err().to_string();
        assert!(error.contains("1.99.0") && error.ends_with("--allow-untested-kubernetes"), "{error}");
        request.options.allow_untested_kubernetes = true;
        checked_settings(&request, None).await.unwrap();
    }

    #[tokio::test]
    async fn an_argument_for_an_absent_component_is_rejected() {
        let mut request = request(Path::new("/nowhere"), 1);
        request.options.arguments.push((base_names::Component::CloudControllerManager, "--v=2".to_owned()));
        let error = checked_settings(&request, None).await.unwrap_err().to_string();
        assert!(error.starts_with("cloud-controller-manager does not run"), "{error}");
    }

    #[tokio::test]
    async fn kubernetes_downgrades_are_rejected_and_etcd_is_left_to_its_supervisors() {
        let parent = TempDir::new().unwrap();
        components(&parent.path().join("components"), "");
        let request = request(parent.path(), 1);
        // A version in the manifest has no effect. Only the version record counts.
        let mut manifest = serde_json::to_value(recorded_by(&request)).unwrap();
        manifest["versions"] = serde_json::json!({ "kubernetes": "1.37.2", "etcd": "3.8.0" });
        base_fs::create_private_directory(request.paths.root()).unwrap();
        base_fs::write_private(&request.paths.manifest(), manifest.to_string().as_bytes()).unwrap();
        let error = prepare(request.clone(), None, &mut Display::quiet()).await.unwrap_err();
        assert!(error.to_string().contains("/nowhere/"), "only the supervisors should be missing: {error}");

        let record = VersionRecord::file(request.paths.version_record());
        assert!(record.raise(supervisor_flags::Release::parse("1.38.0").unwrap()).await.unwrap());
        let error = prepare(request, None, &mut Display::quiet()).await.unwrap_err().to_string();
        assert!(error.starts_with("cannot use the binaries in ") && error.contains("1.38.0"), "{error}");
    }
}
