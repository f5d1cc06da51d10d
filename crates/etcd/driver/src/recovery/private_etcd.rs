//! Runs etcd on a restored data directory before any client or peer may use it.
//!
//! It listens on other ports than the member, only on loopback, and requires client certificates.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use base_names::environment;
use base_process::{Child, ChildExit, Spawn, SpawnError, WaitError};
use etcd_api::{Access, EtcdError, MemberClient};
use etcd_planner::health::STARTUP_TIMEOUT;
use nix::sys::signal::Signal;
use pki_certificates::{Authority, Profile};
use supervisor_flags::{ArgumentError, EtcdFlags};
use supervisor_runtime::Context;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{REQUEST_TIMEOUT, listen_url};
use crate::member::Member;
use crate::membership::Start;

/// The most operations in one transaction. etcd's default is 128.
pub(super) const MAX_OPERATIONS: usize = 4096;
/// The quota must not stop a restore halfway. The member's own quota applies afterwards.
const QUOTA_BYTES: u64 = 64 << 30;
/// Holds a full transaction plus one value of etcd's suggested maximum, 10 MiB.
const REQUEST_BYTES: usize = 16 << 20;
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// etcd did not start or stop.
#[derive(Debug, thiserror::Error)]
pub(super) enum PrivateEtcdError {
    #[error("cannot find a free port on loopback")]
    Port(#[source] io::Error),
    #[error(transparent)]
    Arguments(#[from] ArgumentError),
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    #[error(transparent)]
    Wait(#[from] WaitError),
    #[error(transparent)]
    Client(#[from] EtcdError),
    #[error("etcd cannot run on the restored data ({0:?}); see its messages in the supervisor's log")]
    Exited(ChildExit),
    #[error(
        "the data has etcd's authentication turned on, and denies the supervisor's requests; give the \
         supervisor's certificate (credentials.files.etcd-member-client) the common name of a user \
         with the role root, such as `root`"
    )]
    Denied,
    #[error("etcd did not serve within {STARTUP_TIMEOUT:?} on the restored data")]
    NotServing(#[source] EtcdError),
    #[error("etcd did not stop within {STOP_TIMEOUT:?} on the restored data")]
    NotStopped,
}

/// A running etcd. Dropping it kills the process.
pub(super) struct PrivateEtcd {
    pub(super) client: MemberClient,
    process: Child,
}

impl PrivateEtcd {
    /// Starts etcd on the new data directory and waits until it serves.
    pub(super) async fn start(
        member: &Member,
        context: &Context,
        data_directory: PathBuf,
    ) -> Result<Self, PrivateEtcdError> {
        // The client needs to know the port, so the kernel picks one here. It is released for etcd
        // at once.
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let free = TcpListener::bind(any_port).and_then(|listener| listener.local_addr());
        let url = listen_url(free.map_err(PrivateEtcdError::Port)?);

        let flags = EtcdFlags {
            data_directory,
            listen_client_urls: vec![url.clone()],
            listen_peer_urls: vec![listen_url(any_port)],
            listen_client_http_urls: vec![listen_url(any_port)],
            quota_backend_bytes: Some(QUOTA_BYTES),
            ..Start::on_data(member).flags(member, context)
        };
        let extra = [
            format!("--max-txn-ops={MAX_OPERATIONS}"),
            format!("--max-request-bytes={REQUEST_BYTES}"),
            // Even a single member waits for up to one election timeout before it leads.
            "--heartbeat-interval=10".to_owned(),
            "--election-timeout=100".to_owned(),
            // By default, the last 5000 transactions stay in memory, and the next start reads them again.
            "--snapshot-count=16".to_owned(),
            "--snapshot-catchup-entries=1".to_owned(),
            "--log-level=error".to_owned(),
        ];

        let mut process = Spawn::new(&context.child.program)
            .arguments(&supervisor_flags::etcd(&flags, &extra)?)
            .withhold_environment(environment::PREFIX)
            .withhold_environment(environment::ETCD_PREFIX)
            .start()?;

        let files = context.paths.tls_files(Profile::EtcdMemberClient, Authority::Etcd);
        let client = MemberClient::new(&url, &files).await?;
        let access = tokio::select! {
            exit = process.wait() => return Err(PrivateEtcdError::Exited(exit?)),
            access = wait_until_serving(&client) => access?,
        };
        if access == Access::Denied {
            return Err(PrivateEtcdError::Denied);
        }

        // Clear any NOSPACE alarm in the snapshot, because it would reject all changes. etcd raises it
        // again if the database is still above its quota.
        for alarmed in client.alarms(REQUEST_TIMEOUT).await?.no_space {
            client.set_no_space_alarm(alarmed, false).await?;
        }
        Ok(Self { client, process })
    }

    /// Stops etcd. Every acknowledged write is in its log, whatever the exit status.
    pub(super) async fn stop(self) -> Result<(), PrivateEtcdError> {
        let Self { client, mut process } = self;
        drop(client);

        // If the signal cannot be sent, the wait times out.
        let _sent = process.signal(Signal::SIGTERM);
        let exit = timeout(STOP_TIMEOUT, process.wait()).await;
        exit.map_err(|_elapsed| PrivateEtcdError::NotStopped)??;
        Ok(())
    }
}

/// Reads until etcd answers. A rejected certificate ends the wait at once, because waiting cannot help.
async fn wait_until_serving(client: &MemberClient) -> Result<Access, PrivateEtcdError> {
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    loop {
        match client.read_linearizable(REQUEST_TIMEOUT).await {
            Ok(access) => return Ok(access),
            Err(error) if error.is_certificate_rejection() => return Err(error.into()),
            Err(error) if Instant::now() >= deadline => return Err(PrivateEtcdError::NotServing(error)),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}
