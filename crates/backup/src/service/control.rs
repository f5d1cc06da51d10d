//! Commands for a running etcd-backup, over a Unix socket in its private runtime directory.
//!
//! The service has the store's credentials and the data identity, so the caller needs neither.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use supervisor_runtime::{StoredState, channel};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;

use crate::service::error::Error;
use crate::service::session::Session;
use crate::service::state::Service;
use crate::service::{bases, keys, upload, verify};
use crate::store::{Listing, Target};

const SOCKET: &str = "control.sock";
/// A client sends its request at once.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The log normally reaches a new base before the base is complete.
const LOG_TIMEOUT: Duration = Duration::from_secs(60);

/// A command for the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Describe all timelines in the store.
    List {
        /// Whether to respond with JSON.
        json: bool,
    },
    /// Read every object of the current timeline.
    Verify,
    /// Take a base, and wait until it can be restored.
    Create,
    /// Store etcd's current revision, and respond with the Helm values that restore it.
    Flush,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// Whether the command succeeded.
    pub success: bool,
    /// The output or the error, ending with a line break.
    pub text: String,
}

/// The service did not respond.
#[derive(Debug, thiserror::Error)]
#[error("no response from etcd-backup at {}; check `pilothouse status`", path.display())]
pub struct Unreachable {
    path: PathBuf,
    source: io::Error,
}

/// Sends a command to the service with this runtime directory, and waits for the result.
pub async fn send(runtime_directory: &Path, request: Request) -> Result<Response, Unreachable> {
    let exchange = async {
        let mut stream = channel::connect(runtime_directory, SOCKET).await?;
        stream.write_all(&serde_json::to_vec(&request)?).await?;
        stream.shutdown().await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        Ok(serde_json::from_slice(&response)?)
    };
    exchange.await.map_err(|source| Unreachable { path: runtime_directory.join(SOCKET), source })
}

pub(crate) fn listen(runtime_directory: &Path) -> io::Result<UnixListener> {
    channel::listen(runtime_directory, SOCKET)
}

/// Executes one command at a time.
pub(crate) async fn serve(service: &Service, listener: &UnixListener) -> Infallible {
    loop {
        let exchange = async {
            let (mut stream, mut request) = (listener.accept().await?.0, Vec::new());
            tokio::time::timeout(REQUEST_TIMEOUT, (&mut stream).take(1024).read_to_end(&mut request))
                .await??;
            let response = respond(service, serde_json::from_slice(&request)?).await;
            stream.write_all(&serde_json::to_vec(&response)?).await
        };
        if let Err(error) = exchange.await {
            tracing::info!(%error, "cannot respond to a command");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn respond(service: &Service, request: Request) -> Response {
    let result = match request {
        Request::List { json } => list(service, json).await,
        Request::Verify => in_session(service, verify::verify_all).await,
        Request::Create => in_session(service, create).await,
        Request::Flush => store_last_write(service).await.map(|StoredState { timeline, revision }| {
            (format!("restore:\n  cluster: {timeline:?}\n  revision: {revision}\n"), true)
        }),
    };
    let (text, success) = result.unwrap_or_else(|error| (base_telemetry::error_chain(&error) + "\n", false));
    Response { success, text }
}

/// Runs `work` for as long as the current timeline lasts.
async fn in_session<T>(
    service: &Service,
    work: impl AsyncFnOnce(&Service, &Session) -> Result<T, Error>,
) -> Result<T, Error> {
    let session = service.session.borrow().clone().filter(|it| !it.timeline.borrow().bundles.is_empty());
    let why = || service.failure().unwrap_or_else(|| "it is starting".to_owned());
    let session = session.ok_or_else(|| Error::NotRunning(why()))?;
    session.ended.run_until_cancelled(Box::pin(work(service, &session))).await.unwrap_or(Err(Error::Diverged))
}

/// Stores etcd's current revision, and checks that the store has all that its restore needs.
pub(crate) async fn store_last_write(service: &Service) -> Result<StoredState, Error> {
    in_session(service, flush).await
}

async fn flush(service: &Service, session: &Session) -> Result<StoredState, Error> {
    // The read is linearizable, so the revision covers every acknowledged write.
    let revision = session.connect(&*service.environment).await?.revision();
    let target = Target::Revision(revision);
    let store = async {
        keys::flush(service).await;
        while !session.log.borrow().has_received(revision) || session.timeline.borrow().plan(target).is_err()
        {
            upload::flush(service, session).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    if tokio::time::timeout(LOG_TIMEOUT, store).await.is_err() {
        let why = service.failure().unwrap_or_else(|| "the backup is catching up".to_owned());
        return Err(Error::NotStored { revision, timeout: LOG_TIMEOUT, why });
    }
    // A restore sees the store, which may have lost objects that this process has written.
    let catalog = service.store()?.catalog().await?;
    if let Some(newer) = catalog.newest(&service.settings.cluster).filter(|it| it.id != session.id) {
        return Err(Error::NewerTimeline(newer.id.clone()));
    }
    catalog.plan(Some(&session.id), target).map_err(|error| Error::NotRestorable {
        store: service.settings.store.url.object(""),
        reason: Box::new(error),
    })?;
    Ok(StoredState { timeline: session.id.clone(), revision })
}

async fn list(service: &Service, json: bool) -> Result<(String, bool), Error> {
    Ok((Listing::from(&service.store()?.catalog().await?).render(json), true))
}

async fn create(service: &Service, session: &Session) -> Result<(String, bool), Error> {
    // A base is useless without its keys.
    verify::Verifier::new(service, session)?.refresh(|_, _| ()).await?;
    let base = Box::pin(bases::take_base(service, session, "requested")).await?;
    let mut timeline = session.timeline.subscribe();
    let restorable = timeline.wait_for(|timeline| timeline.reach(&base).is_some());
    drop(tokio::time::timeout(LOG_TIMEOUT, restorable).await.map_err(|_| Error::LogBehind(LOG_TIMEOUT))?);
    Ok((format!("Stored and verified a base at {} in {}.\n", base.manifest.point, session.id), true))
}
