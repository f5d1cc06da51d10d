//! Everything between the flags and the first process: state directory, settings, binaries, leftovers, ports, tokens.
//! Refuses to start anything. What it finds wrong is an error that names the thing and the remedy.

use std::path::PathBuf;

use base_fs::FileError;
use base_process::ProcessIdentity;
use pki_authn::RegistryError;
use supervisor_flags::skew::Permission;
use supervisor_version_record::{VersionRecord, VersionRecordError};

use crate::callers;
use crate::cluster_name::ClusterName;
use crate::components::{ComponentError, check_components, check_supervisors};
use crate::display::Display;
use crate::leftovers;
use crate::manifest::{FORMAT_VERSION, Manifest};
use crate::or_none::OrNone;
use crate::paths::{SELF, StatePaths};
use crate::pid_file::PidFile;
use crate::plan::{Blueprint, Extras, Plan};
use crate::port_check::{self, PortError, Reservation};
use crate::ports::PortBlock;
use crate::settings::{Requested, Settings, SettingsError};
use crate::state_directory::{StateDirectory, StateError, neighbours, read_manifest};

/// What `pilothouse up` was asked to do.
#[derive(Debug, Clone)]
pub struct UpRequest {
    /// The control plane's name.
    pub name: ClusterName,
    /// Its state directory.
    pub paths: StatePaths,
    /// What was given of what is remembered.
    pub requested: Requested,
    /// What is not remembered.
    pub extras: Extras,
    /// Where our own binaries lie.
    pub supervisors: PathBuf,
}

/// Why a control plane cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// The state directory.
    #[error(transparent)]
    State(#[from] StateError),
    /// The flags.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The binaries.
    #[error(transparent)]
    Component(#[from] ComponentError),
    /// Their version, after what was run before.
    #[error("--components {}: {why}", components.display())]
    Version {
        /// Where they lie.
        components: PathBuf,
        /// What stands against them, and what to do.
        why: String,
    },
    /// What was run before cannot be told.
    #[error(transparent)]
    Record(#[from] VersionRecordError),
    /// A port.
    #[error(transparent)]
    Port(#[from] PortError),
    /// No place for the ports of a new control plane.
    #[error(
        "no 64 consecutive ports are free between 20000 and 29999; stop other control planes, or what else listens there"
    )]
    NoPorts,
    /// A caller token.
    #[error(transparent)]
    Caller(#[from] RegistryError),
    /// A file below the state directory.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Ready to be started.
#[derive(Debug)]
pub struct Prepared {
    pub(crate) directory: StateDirectory,
    pub(crate) manifest: Manifest,
    pub(crate) plan: Plan,
    pub(crate) ports: Option<Reservation>,
}

/// Judges the flags alone, for whoever gives them to another process: a mistake in them leaves no trace on disk.
pub fn check_flags(request: &UpRequest) -> Result<(), PrepareError> {
    let recorded = recorded(request)?;
    request.requested.clone().settle(recorded.as_ref().map(|manifest| &manifest.settings))?;
    Ok(())
}

/// Prepares; says on `display` what it has to wait for.
pub async fn prepare(request: UpRequest, display: &mut Display) -> Result<Prepared, PrepareError> {
    // Here too flags and binaries come before the first file.
    let recorded = recorded(&request)?;
    let mut requested = request.requested;
    requested.components = requested.components.map(absolute);
    requested.cloud_controller_manager =
        requested.cloud_controller_manager.map(|given| OrNone(given.0.map(absolute)));
    let mut settings = judge(&requested, recorded.as_ref(), &request.paths).await?;

    let mut directory = StateDirectory::open_or_create(request.paths, &request.name)?;
    if directory.manifest() != recorded.as_ref() {
        // Another command ran and ended between that look and the lock, and what it left counts.
        settings = judge(&requested, directory.manifest(), directory.paths()).await?;
    }
    let paths = directory.paths().clone();
    create_directories(&paths)?;
    write_own_pid_file(&paths, false);
    leftovers::end(leftovers::find(&paths), &paths, |line| display.say(line)).await;

    let (manifest, ports) = manifest(&directory, request.name, settings)?;
    let plan = Plan::new(&Blueprint {
        name: &manifest.name,
        settings: &manifest.settings,
        block: manifest.port_block,
        paths: &paths,
        supervisors: &absolute(request.supervisors),
        extras: &request.extras,
    });
    check_supervisors(&plan)?;
    port_check::all_free(&plan)?;
    directory.record(manifest.clone())?;
    for instance in &plan.instances {
        base_fs::create_private_directory(&paths.instance(&instance.name))?;
    }
    callers::enrol_all(&plan, &paths)?;
    Ok(Prepared { directory, manifest, plan, ports })
}

fn recorded(request: &UpRequest) -> Result<Option<Manifest>, StateError> {
    match read_manifest(&request.paths, &request.name) {
        Ok(manifest) => Ok(Some(manifest)),
        Err(StateError::Absent { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// What will run, and that it may run on what is recorded. API servers are judged by the same rule and record again when they
/// start; here it is told before anything else was done. etcd's supervisors alone know what its data is.
async fn judge(
    requested: &Requested,
    recorded: Option<&Manifest>,
    paths: &StatePaths,
) -> Result<Settings, PrepareError> {
    let settings = requested.clone().settle(recorded.map(|manifest| &manifest.settings))?;
    let version = check_components(&settings).await?;
    let ran = match recorded {
        Some(_) => VersionRecord::file(paths.version_record()).read().await?,
        // What may lie there is left from one that is being removed.
        None => None,
    };
    match supervisor_flags::skew::api_server(version.into(), ran, &[]) {
        Permission::Granted => Ok(settings),
        Permission::Later(why) | Permission::Refused(why) => {
            Err(PrepareError::Version { components: settings.components, why })
        }
    }
}

/// Tells other commands which process runs this control plane, and whether everything was ready once.
pub(crate) fn write_own_pid_file(paths: &StatePaths, ready: bool) {
    let written = ProcessIdentity::own().map_err(|error| error.to_string()).and_then(|process| {
        PidFile { process, restarts: 0, ready }.write(paths, SELF).map_err(|error| error.to_string())
    });
    if let Err(error) = written {
        tracing::warn!(error, "no pid file of our own: `pilothouse status` cannot tell that we run");
    }
}

fn manifest(
    directory: &StateDirectory,
    name: ClusterName,
    settings: Settings,
) -> Result<(Manifest, Option<Reservation>), PrepareError> {
    let (port_block, ports) = if let Some(known) = directory.manifest() {
        // If somebody has it, the look at the ports tells who.
        (known.port_block, Reservation::take(known.port_block))
    } else {
        let taken: Vec<PortBlock> =
            neighbours(directory.paths()).iter().map(|neighbour| neighbour.port_block).collect();
        let (block, reservation) =
            port_check::free_block(name.as_str(), &taken).ok_or(PrepareError::NoPorts)?;
        (block, Some(reservation))
    };
    Ok((Manifest { format_version: FORMAT_VERSION, name, port_block, settings }, ports))
}

fn create_directories(paths: &StatePaths) -> Result<(), FileError> {
    for directory in paths.made_before_the_manifest().iter().chain([&paths.instance(SELF)]) {
        base_fs::create_private_directory(directory)?;
    }
    Ok(())
}

/// Supervisors may be started from another working directory later.
fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    use supervisor_flags::Release;
    use tempfile::TempDir;

    use super::*;

    /// Upstream's binaries as scripts. `first`, which one of them runs before it tells its version, comes after the manifest
    /// was read and before the lock is taken.
    fn components(at: &Path, first: &str) {
        fs::create_dir(at).unwrap();
        for (name, said) in [
            ("etcd", "etcd Version: 3.7.3"),
            ("kube-apiserver", "Kubernetes v1.37.2"),
            ("kube-controller-manager", "Kubernetes v1.37.2"),
            ("kube-scheduler", "Kubernetes v1.37.2"),
        ] {
            let first = if name == "etcd" { first } else { "" };
            let script = format!("#!/bin/sh\n{first}\necho '{said}'\n");
            base_fs::write_private(&at.join(name), script.as_bytes()).unwrap();
            fs::set_permissions(at.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
    }

    /// For a control plane whose state and binaries lie at this place. There are no supervisors.
    fn request(place: &Path, etcd_members: u32) -> UpRequest {
        UpRequest {
            name: "local".parse().unwrap(),
            paths: StatePaths::new(place.join("state")),
            requested: Requested {
                etcd_members: Some(etcd_members),
                components: Some(place.join("components")),
                ..Requested::default()
            },
            extras: Extras::default(),
            supervisors: "/nowhere".into(),
        }
    }

    fn recorded_by(request: &UpRequest) -> Manifest {
        Manifest {
            format_version: FORMAT_VERSION,
            name: request.name.clone(),
            port_block: PortBlock::candidates("local").next().unwrap(),
            settings: request.requested.clone().settle(None).unwrap(),
        }
    }

    #[tokio::test]
    async fn what_another_start_recorded_meanwhile_counts() {
        let parent = TempDir::new().unwrap();
        let (recorded, other) = (parent.path().join("recorded"), recorded_by(&request(parent.path(), 1)));
        base_fs::write_private(&recorded, &serde_json::to_vec(&other).unwrap()).unwrap();
        let request = request(parent.path(), 3);
        let (state, manifest) = (request.paths.root().to_owned(), request.paths.manifest());
        components(
            &parent.path().join("components"),
            &format!("mkdir -p {} && cp {} {}", state.display(), recorded.display(), manifest.display()),
        );
        let error = prepare(request, &mut Display::quiet()).await.unwrap_err();
        assert!(
            matches!(error, PrepareError::Settings(SettingsError::Unchangeable { flag: "--etcd", .. })),
            "{error}"
        );
        assert_eq!(fs::read(manifest).unwrap(), fs::read(recorded).unwrap());
    }

    #[tokio::test]
    async fn kubernetes_does_not_go_back_and_etcd_is_for_its_supervisors_to_judge() {
        let parent = TempDir::new().unwrap();
        components(&parent.path().join("components"), "");
        let request = request(parent.path(), 1);
        // Earlier versions of `pilothouse` wrote this, and went by it.
        let mut manifest = serde_json::to_value(recorded_by(&request)).unwrap();
        manifest["versions"] = serde_json::json!({ "kubernetes": "1.37.2", "etcd": "3.8.0" });
        base_fs::create_private_directory(request.paths.root()).unwrap();
        base_fs::write_private(&request.paths.manifest(), manifest.to_string().as_bytes()).unwrap();
        let error = prepare(request.clone(), &mut Display::quiet()).await.unwrap_err();
        assert!(error.to_string().contains("/nowhere/"), "nothing but the supervisors is missing: {error}");

        let record = VersionRecord::file(request.paths.version_record());
        assert!(record.raise(Release::parse("1.38.0").unwrap()).await.unwrap());
        let error = prepare(request, &mut Display::quiet()).await.unwrap_err().to_string();
        assert!(error.starts_with("--components ") && error.contains("has run 1.38.0"), "{error}");
    }
}
