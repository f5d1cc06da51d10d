//! Asking a running control plane for another key or other CAs: writes the number that the certificate-authority reads.
//! Refuses a second wish while the first is under way, and to rotate anything itself.

use std::path::Path;
use std::time::Duration;

use base_fs::{FileError, FileLock, read_limited, write_private};
use base_names::Component;
use net_health::{HealthClient, HealthClientError};
use pki_certificates::{Rotated, WantedKeys};

use crate::cluster_name::ClusterName;
use crate::paths::{SELF, StatePaths};
use crate::pid_file::PidFile;
use crate::plan::Plan;
use crate::state_directory::{StateError, read_manifest};
use crate::status::is_of;

/// The status of a process on this machine comes from its memory.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The file of numbers is one line, in bytes.
const LARGEST: u64 = 4 * 1024;
/// Another `rotate` holds the lock for as long as one small file takes to reach the disk.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);

/// Why no rotation begins.
#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    /// There is no such control plane.
    #[error(transparent)]
    State(#[from] StateError),
    /// It does not say which key it uses.
    #[error("the certificate-authority does not answer; does the control plane run?")]
    Silent(#[from] HealthClientError),
    /// Another control plane has its ports.
    #[error("the control plane does not run, and another one has its ports; `{}` starts it", paths.command("up"))]
    Stopped {
        /// Where the control plane lies.
        paths: StatePaths,
    },
    /// It is of another version.
    #[error(
        "the certificate-authority does not tell which {} is in use ({what}); it is of another version, start it again with `{}`",
        what.one(), paths.command("up")
    )]
    Untold {
        /// Of which rotation.
        what: Rotated,
        /// Where the control plane lies.
        paths: StatePaths,
    },
    /// One rotation at a time.
    #[error("a rotation is under way: {stage}{}", waits_for.as_ref().map_or_else(String::new, |what| format!("; it waits for {what}")))]
    UnderWay {
        /// Where it stands.
        stage: String,
        /// For whom or what it waits.
        waits_for: Option<String>,
    },
    /// The file of numbers cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Asks for the next key or CAs; gives their number.
pub async fn rotate(paths: &StatePaths, name: &ClusterName, what: Rotated) -> Result<u64, RotateError> {
    let manifest = read_manifest(paths, name)?;
    let plan = Plan::recorded(&manifest, paths);
    let health = HealthClient::new(ANSWER_LIMIT)?;
    let mut told = Vec::new();
    for instance in plan.select(Component::CertificateAuthority.name()) {
        let document = health.status(&instance.health_url()).await?;
        let pid_file = PidFile::read(paths, &instance.name);
        if !is_of(instance, &document, pid_file.as_ref(), PidFile::read_living(paths, SELF).is_some()) {
            return Err(RotateError::Stopped { paths: paths.clone() });
        }
        told = document.rotations;
    }
    let rotation = told.into_iter().find(|rotation| rotation.key_set == what.name());
    let rotation = rotation.ok_or_else(|| RotateError::Untold { what, paths: paths.clone() })?;
    if rotation.under_way {
        return Err(RotateError::UnderWay { stage: rotation.stage, waits_for: rotation.waits_for });
    }
    let number = rotation.key + 1;
    want(&paths.wanted_keys(), what, number).await?;
    Ok(number)
}

/// Writes `number` into the file of numbers and leaves the others as they are, whoever else writes one now.
async fn want(path: &Path, what: Rotated, number: u64) -> Result<(), FileError> {
    let _held = FileLock::acquire_within(&path.with_extension("lock"), LOCK_PATIENCE).await?;
    let wanted: WantedKeys = match read_limited(path, LARGEST) {
        // What cannot be read was not written by us: the certificate-authority says so, and the key in use counts.
        Ok(content) => serde_json::from_slice(&content).unwrap_or_default(),
        Err(error) if error.is_not_found() => WantedKeys::default(),
        Err(error) => return Err(error),
    };
    // Numbers cannot fail to serialize.
    let content = serde_json::to_vec(&wanted.with(what, number)).unwrap_or_default();
    write_private(path, &content)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use base_process::ProcessIdentity;
    use net_health::{HealthServer, RotationStatus, StatusBoard};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::manifest::{FORMAT_VERSION, Manifest};
    use crate::port_check::free_block;
    use crate::settings::Requested;
    use crate::state_directory::StateDirectory;

    #[tokio::test]
    async fn the_key_of_another_control_plane_is_none_to_count_from() {
        net_tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let paths = StatePaths::new(directory.path().join("state"));
        let name: ClusterName = "local".parse().unwrap();
        let (port_block, _reservation) = free_block("rotate-test", &[]).unwrap();
        let requested = Requested { components: Some("/components".into()), ..Requested::default() };
        let settings = requested.settle(None).unwrap();
        let manifest = Manifest { format_version: FORMAT_VERSION, name: name.clone(), port_block, settings };
        let address = Plan::recorded(&manifest, &paths).select("certificate-authority-0")[0].health();
        StateDirectory::open_or_create(paths.clone(), &name).unwrap().record(manifest).unwrap();
        let board = StatusBoard::new("certificate-authority-0", Component::CertificateAuthority, "0");
        board.rotation(RotationStatus {
            key_set: Rotated::Encryption.name().to_owned(),
            key: 7,
            generation: 1,
            under_way: false,
            stage: String::new(),
            waits_for: None,
        });
        let (server, stop) = (HealthServer::bind(address).await.unwrap(), CancellationToken::new());
        let asking = async {
            let refused = rotate(&paths, &name, Rotated::Encryption).await;
            assert!(matches!(refused, Err(RotateError::Stopped { .. })), "{refused:?}");
            assert!(!paths.wanted_keys().exists());
            base_fs::create_private_directory(&paths.run()).unwrap();
            let process = ProcessIdentity::own().unwrap();
            PidFile { process, restarts: 0, ready: true }.write(&paths, "certificate-authority-0").unwrap();
            assert_eq!(rotate(&paths, &name, Rotated::Encryption).await.unwrap(), 8);
            stop.cancel();
        };
        tokio::join!(server.serve(board, stop.clone()), asking);
    }

    #[test]
    fn two_who_ask_at_once_both_get_what_they_asked_for() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("wanted-keys.json");
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let both_begin = Barrier::new(2);
        for number in 1..=100 {
            std::thread::scope(|scope| {
                for what in [Rotated::ServiceAccount, Rotated::Encryption] {
                    let (path, both_begin) = (&path, &both_begin);
                    scope.spawn(move || {
                        both_begin.wait();
                        runtime().block_on(want(path, what, number)).unwrap();
                    });
                }
            });
            let written: WantedKeys = serde_json::from_slice(&read_limited(&path, LARGEST).unwrap()).unwrap();
            let both =
                WantedKeys::default().with(Rotated::ServiceAccount, number).with(Rotated::Encryption, number);
            assert_eq!(written, both);
        }
    }
}
