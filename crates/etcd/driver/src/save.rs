//! `etcd-supervisor snapshot`: all that a member has, to standard output, as `etcdctl snapshot save` writes it to a file: images
//! have neither a shell nor tar by which a file could leave a Pod. Refuses terminals, and to end well with less than the whole.

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;

use etcd_planner::{EtcdError, MemberClient};
use net_tls::TlsError;
use pki_certificates::{Authority, Profile};
use supervisor_runtime::Paths;
use tokio::io::AsyncWriteExt as _;

use crate::snapshot::Pieces;

/// Nothing was written, or not all of it.
const EXIT_FAILED: u8 = 1;

/// What the command was told.
#[derive(Debug, Clone)]
pub struct SaveCommand {
    /// Where the certificates of the member's supervisor are.
    pub runtime_directory: PathBuf,
    /// The member's client URL.
    pub endpoint: String,
}

#[derive(Debug, thiserror::Error)]
enum SaveError {
    #[error("standard output is a terminal; send it to a file: … snapshot > backup.db")]
    Terminal,
    #[error(
        "no client of {endpoint}; name the directory of the member's certificates with --runtime-directory"
    )]
    Certificates {
        endpoint: String,
        #[source]
        source: TlsError,
    },
    #[error("{}", .0.told())]
    Etcd(EtcdError),
    #[error("{endpoint}: {why}; what was written is worth nothing")]
    NotWhole { endpoint: String, why: String },
    #[error("cannot write to standard output; what was written is worth nothing")]
    Output(#[source] io::Error),
}

impl SaveCommand {
    /// Does it; gives the exit code: 0 when the whole was written.
    pub async fn carry_out(self) -> u8 {
        match Box::pin(self.save()).await {
            Ok(bytes) => {
                base_telemetry::tell(&format!("etcd-supervisor snapshot: {bytes} bytes, whole"));
                0
            }
            Err(error) => {
                base_telemetry::tell(&format!(
                    "etcd-supervisor snapshot: {}",
                    base_telemetry::error_chain(&error)
                ));
                EXIT_FAILED
            }
        }
    }

    async fn save(self) -> Result<u64, SaveError> {
        if io::stdout().is_terminal() {
            return Err(SaveError::Terminal);
        }
        let mut snapshot = self.member().await?.snapshot().await.map_err(SaveError::Etcd)?;
        let (mut output, mut pieces) = (tokio::io::stdout(), Pieces::default());
        while let Some(piece) = snapshot.next().await.map_err(SaveError::Etcd)? {
            pieces.add(&piece);
            output.write_all(&piece).await.map_err(SaveError::Output)?;
        }
        output.flush().await.map_err(SaveError::Output)?;
        pieces.ended().map_err(|why| SaveError::NotWhole { endpoint: self.endpoint, why })
    }

    async fn member(&self) -> Result<MemberClient, SaveError> {
        let files =
            Paths::new(self.runtime_directory.clone()).leaf(Profile::EtcdMemberClient, Authority::Etcd);
        MemberClient::new(&self.endpoint, &files).await.map_err(|error| match error {
            EtcdError::Client { endpoint, source } => SaveError::Certificates { endpoint, source },
            other => SaveError::Etcd(other),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_certificates_are_named_with_the_flag_that_finds_them() {
        net_tls::install_provider();
        let endpoint = "https://127.0.0.1:2379".to_owned();
        let command = SaveCommand { runtime_directory: "/nonexistent".into(), endpoint };
        let Err(error) = command.member().await else { panic!("there are none") };
        let told = base_telemetry::error_chain(&error);
        assert!(told.contains("--runtime-directory") && told.contains("/nonexistent/"), "{told}");
    }
}
