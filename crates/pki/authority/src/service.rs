//! The HTTP API: authenticates and authorizes the caller, then signs a certificate or returns
//! shared keys.
//!
//! Responses are JSON, and errors include a remedy. Tokens, keys and CSRs are never logged.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use base_names::Component;
use http::{HeaderValue, Method, StatusCode, header};
use net::http::{Request, Response, respond};
use pki_certificates::{
    BACKUP_KEYS_PATH, ErrorResponse, KNOWN_GENERATION, Profile, SharedKeySet, UPDATE_WAIT, UPDATES_PATH,
    may_request_certificate, may_request_keys,
};
use serde::Serialize;
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::authn::{Authenticator, AuthnError, Caller, RateLimit};
use crate::backup::Bundler;
use crate::csr::{CsrError, public_key};
use crate::signer::{IssueError, Signer};
use crate::updates::{Answer, Updates};

/// How long a request waits for the keys to be read again. Clients wait 4 s in total.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// The request handler of the certificate-authority. Cheap to clone.
#[derive(Debug)]
pub struct SigningService<I> {
    inner: Rc<Inner<I>>,
    /// `None` if backups are not configured.
    bundler: Option<Rc<Bundler>>,
    /// `None` outside a management cluster.
    updates: Option<Rc<Updates>>,
}

/// What a request asks for. Profiles and key sets have the names from the path.
#[derive(Clone, Copy)]
enum Route<'a> {
    /// The supervisors' long poll, which needs no token.
    Updates,
    /// The contents that a certificate would have.
    Preview { profile: &'a str },
    /// A certificate for the CSR in the body.
    Certificate { profile: &'a str },
    /// Shared keys in the generation that the caller already has.
    UnchangedKeys(SharedKeySet),
    /// The current generation of shared keys.
    SharedKeys { set: &'a str },
    /// The key bundle for etcd-backup.
    BackupKeys,
    /// A profile or key set, with a method that it does not have.
    WrongMethod,
    /// Any other request.
    Unknown,
}

impl Route<'_> {
    /// Whether a supervisor only checks for changes. That grants nothing and discloses no secret, so
    /// the management API is not asked whether the caller's Pod still exists
    /// (`docs/design/keys.md#authentication`).
    fn is_poll(self) -> bool {
        matches!(self, Self::Preview { .. } | Self::UnchangedKeys(_))
    }
}

#[derive(Debug)]
struct Inner<I> {
    authenticator: I,
    ca: Rc<Signer>,
    clock: fn() -> OffsetDateTime,
    /// Limits signing work per instance. Authentication of Pods has a separate limit per Pod UID,
    /// which protects the management API.
    rate: RefCell<RateLimit>,
    /// Limits log lines about unauthenticated requests, which any client can send.
    log_limit: RefCell<RateLimit>,
    /// The number of such requests that were not logged since the last line.
    suppressed_logs: Cell<u64>,
    started: Instant,
}

/// A rejected request.
struct Rejection {
    status: StatusCode,
    error: String,
    remedy: &'static str,
    /// Details for the log that the caller must not see.
    details: String,
}

impl<I> Clone for SigningService<I> {
    fn clone(&self) -> Self {
        Self { inner: Rc::clone(&self.inner), bundler: self.bundler.clone(), updates: self.updates.clone() }
    }
}

impl<I: Authenticator> SigningService<I> {
    /// Creates a service that authenticates with `authenticator` and reads the time from `clock`.
    pub fn new(authenticator: I, ca: Rc<Signer>, clock: fn() -> OffsetDateTime) -> Self {
        Self {
            inner: Rc::new(Inner {
                authenticator,
                ca,
                clock,
                rate: RefCell::default(),
                log_limit: RefCell::default(),
                suppressed_logs: Cell::new(0),
                started: Instant::now(),
            }),
            bundler: None,
            updates: None,
        }
    }

    /// Serves key bundles, unless `bundler` has no recipients.
    pub(crate) fn with_bundler(self, bundler: Bundler) -> Self {
        let bundler = if bundler.recipients.is_empty() { None } else { Some(Rc::new(bundler)) };
        Self { bundler, ..self }
    }

    /// Serves the supervisors' long poll.
    pub(crate) fn with_updates(self, updates: Rc<Updates>) -> Self {
        Self { updates: Some(updates), ..self }
    }

    /// Handles one request.
    pub async fn handle(self, request: Request) -> Response {
        let route = self.route(&request);
        if let (Route::Updates, Some(updates)) = (route, &self.updates) {
            let known_tag = known_version(&request).and_then(|it| it.parse().ok());
            return next_update(updates, known_tag).await;
        }

        let caller = match self.admit(&request, route).await {
            Ok(caller) => caller,
            Err(rejection) => {
                self.log_unauthenticated(&rejection, &request);
                return rejection.response();
            }
        };

        self.serve(route, &request, &caller).await.unwrap_or_else(|rejection| {
            // Rejections of authenticated callers are all logged.
            let suppressed = 0;
            rejection.log(&request, &caller.instance, suppressed);
            rejection.response()
        })
    }

    fn route<'a>(&self, request: &'a Request) -> Route<'a> {
        match (segments(request).as_slice(), &request.method) {
            _ if request.path == UPDATES_PATH => Route::Updates,
            (_, &Method::GET) if request.path == BACKUP_KEYS_PATH => Route::BackupKeys,
            (&["v1", "certificates", profile], &Method::GET) => Route::Preview { profile },
            (&["v1", "certificates", profile], &Method::POST) => Route::Certificate { profile },
            (&["v1", "shared-keys", set], &Method::GET) => {
                self.unchanged_keys(set, request).map_or(Route::SharedKeys { set }, Route::UnchangedKeys)
            }
            (&["v1", "certificates" | "shared-keys", _], _) => Route::WrongMethod,
            _ => Route::Unknown,
        }
    }

    /// Returns the key set `name` if the caller already has its current generation.
    fn unchanged_keys(&self, name: &str, request: &Request) -> Option<SharedKeySet> {
        let set: SharedKeySet = name.parse().ok()?;
        let generation = self.inner.ca.keys().shared(set)?.generation;
        (known_version(request)? == generation.to_string()).then_some(set)
    }

    /// Logs a request that failed authentication, or only counts it if there are too many.
    fn log_unauthenticated(&self, rejection: &Rejection, request: &Request) {
        let Inner { log_limit, suppressed_logs, started, .. } = &*self.inner;
        // The callers are unknown, so they all share one bucket with an empty name.
        if log_limit.borrow_mut().try_spend("", started.elapsed()) {
            rejection.log(request, "unknown", suppressed_logs.take());
        } else {
            suppressed_logs.set(suppressed_logs.get() + 1);
        }
    }

    /// Authenticates the caller, and applies its rate limit. For a [poll](Route::is_poll), the
    /// caller's Pod need not exist anymore.
    async fn admit(&self, request: &Request, route: Route<'_>) -> Result<Caller, Rejection> {
        let Some(bearer) = bearer_token(request) else {
            return Err(reject(
                StatusCode::UNAUTHORIZED,
                "the request has no bearer token",
                "set the header Authorization: Bearer TOKEN",
            ));
        };

        let now = (self.inner.clock)();
        let authenticator = &self.inner.authenticator;
        let outcome = if route.is_poll() {
            authenticator.identify(bearer, now).await
        } else {
            authenticator.authenticate(bearer, now).await
        };
        let caller = outcome.map_err(authn_rejection)?;

        // Polls with the token of a deleted Pod must not use up the limit of its successor.
        let bucket = format!("{}{}", caller.instance, if route.is_poll() { " polls" } else { "" });
        if self.inner.rate.borrow_mut().try_spend(&bucket, self.inner.started.elapsed()) {
            Ok(caller)
        } else {
            Err(authn_rejection(AuthnError::RateLimited { instance: caller.instance }))
        }
    }

    /// Responds to an authenticated caller.
    async fn serve(
        &self,
        route: Route<'_>,
        request: &Request,
        caller: &Caller,
    ) -> Result<Response, Rejection> {
        if !route.is_poll() {
            self.inner.ca.keys().refresh_if_stale(REFRESH_TIMEOUT).await;
        }

        match route {
            Route::Preview { profile } => self.preview(profile, caller),
            Route::Certificate { profile } => self.issue(profile, request, caller),
            Route::UnchangedKeys(set) => authorize_keys(set, caller).map(|()| not_modified()),
            Route::SharedKeys { set } => self.shared_keys(set, request, caller),
            Route::BackupKeys => self.backup_keys(caller).await,
            Route::WrongMethod => Err(reject(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("method {} is not allowed", request.method),
                "use GET, or POST with a CSR",
            )),
            // There are no updates outside a management cluster.
            Route::Updates | Route::Unknown => Err(reject(
                StatusCode::NOT_FOUND,
                "unknown path",
                "use /v1/certificates/PROFILE or /v1/shared-keys/SET",
            )),
        }
    }

    /// Rejects the request if the keys are stale, because they may have been rotated in the
    /// meantime.
    fn ensure_fresh(&self) -> Result<(), Rejection> {
        if !self.inner.ca.keys().are_stale() {
            return Ok(());
        }
        Err(reject(
            StatusCode::SERVICE_UNAVAILABLE,
            "this replica cannot confirm that its keys are current",
            RETRY_REMEDY,
        ))
    }

    fn issue(&self, name: &str, request: &Request, caller: &Caller) -> Result<Response, Rejection> {
        let profile = authorized_profile(name, caller)?;
        let preview =
            self.inner.ca.preview(profile, caller.requester()).map_err(|error| issue_rejection(&error))?;
        let key = public_key(&request.body, &preview.contents).map_err(|error| csr_rejection(&error))?;

        self.ensure_fresh()?;
        let now = (self.inner.clock)();
        let issued = self
            .inner
            .ca
            .issue(profile, &preview.contents, &key, now)
            .map_err(|error| issue_rejection(&error))?;

        tracing::info!(
            %profile,
            instance = caller.instance,
            component = %caller.component,
            not_after = %issued.not_after,
            "certificate issued"
        );
        Ok(json_response(&issued))
    }

    fn preview(&self, name: &str, caller: &Caller) -> Result<Response, Rejection> {
        let profile = authorized_profile(name, caller)?;
        let preview =
            self.inner.ca.preview(profile, caller.requester()).map_err(|error| issue_rejection(&error))?;
        Ok(json_response(&preview))
    }

    async fn backup_keys(&self, caller: &Caller) -> Result<Response, Rejection> {
        if caller.component != Component::EtcdBackup {
            let error = format!("{} may not request the backup keys", caller.component);
            return Err(reject(StatusCode::FORBIDDEN, error, FORBIDDEN_REMEDY));
        }

        let unavailable = |error: String, remedy| reject(StatusCode::SERVICE_UNAVAILABLE, error, remedy);
        let Some(bundler) = &self.bundler else {
            return Err(unavailable("no backup recipient is configured".to_owned(), RECIPIENT_REMEDY));
        };

        let records = bundler
            .read_records()
            .await
            .map_err(|error| unavailable(base_telemetry::error_chain(&error), RETRY_REMEDY))?;

        self.ensure_fresh()?;
        let keys = bundler.bundle(self.inner.ca.keys(), records);
        Ok(json_response(&keys.map_err(|error| unavailable(error.to_string(), RECIPIENT_REMEDY))?))
    }

    fn shared_keys(&self, name: &str, request: &Request, caller: &Caller) -> Result<Response, Rejection> {
        let set: SharedKeySet = name.parse().map_err(|error| unknown_name_rejection(&error))?;
        authorize_keys(set, caller)?;
        self.ensure_fresh()?;

        let Some(keys) = self.inner.ca.keys().shared(set) else {
            return Err(reject(
                StatusCode::NOT_FOUND,
                format!("the {set} keys are missing"),
                "report this as a bug",
            ));
        };

        // The keys may have been read again since the request was routed.
        if known_version(request) == Some(keys.generation.to_string().as_str()) {
            return Ok(not_modified());
        }

        tracing::info!(
            %set,
            generation = keys.generation,
            instance = caller.instance,
            component = %caller.component,
            "shared keys served"
        );
        Ok(json_response(&keys))
    }
}

/// Maximum logged length of a client-supplied method or path. No valid path is longer.
const MAX_LOGGED_LENGTH: usize = 100;
const UNKNOWN_REMEDY: &str = "check that credentials.tokenFile holds a token of this control plane";
const POD_REMEDY: &str = "send the current token that kubelet mounts into a Pod of this release";
const REVIEW_REMEDY: &str = "if kubelet mounted this token, the management cluster's published keys \
                             cannot verify its tokens: set certificateAuthority.tokenReview.enabled";
const EXPIRED_REMEDY: &str =
    "check that `pilothouse up`, which renews tokens, is running and that the clock is correct";
const FORBIDDEN_REMEDY: &str = "use the token of the component that needs it";
const RECIPIENT_REMEDY: &str = "set backup.recipients on the certificate-authority";
const RETRY_REMEDY: &str = "retry later; see the certificate-authority's log and /statusz for the cause";

fn segments(request: &Request) -> Vec<&str> {
    request.path.trim_start_matches('/').split('/').collect()
}

fn bearer_token(request: &Request) -> Option<&str> {
    request.headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")
}

/// The key generation or update tag that the caller already has, from the query `known=VALUE`.
fn known_version(request: &Request) -> Option<&str> {
    request.query.as_deref()?.strip_prefix(KNOWN_GENERATION)?.strip_prefix('=')
}

/// Responds to a long poll once the update's tag differs from `known`, or after [`UPDATE_WAIT`].
async fn next_update(updates: &Updates, known: Option<u64>) -> Response {
    let (status, error) = match updates.next(known, UPDATE_WAIT).await {
        Answer::Changed(update) => return json_response(&update),
        Answer::Unchanged => return not_modified(),
        Answer::Unknown => (StatusCode::SERVICE_UNAVAILABLE, "this replica has no current update"),
        Answer::TooManyWaiting => (StatusCode::TOO_MANY_REQUESTS, "too many clients are waiting"),
    };
    reject(status, error, RETRY_REMEDY).response()
}

fn authorize_keys(set: SharedKeySet, caller: &Caller) -> Result<(), Rejection> {
    if may_request_keys(caller.component, set) {
        return Ok(());
    }
    let error = format!("{} may not request the {set} keys", caller.component);
    Err(reject(StatusCode::FORBIDDEN, error, FORBIDDEN_REMEDY))
}

fn authorized_profile(name: &str, caller: &Caller) -> Result<Profile, Rejection> {
    let profile: Profile = name.parse().map_err(|error| unknown_name_rejection(&error))?;
    if may_request_certificate(caller.component, profile) {
        Ok(profile)
    } else {
        Err(reject(
            StatusCode::FORBIDDEN,
            format!("{} may not request a {profile} certificate", caller.component),
            FORBIDDEN_REMEDY,
        ))
    }
}

fn authn_rejection(error: AuthnError) -> Rejection {
    match error {
        AuthnError::Unavailable(cause) => Rejection {
            details: base_telemetry::error_chain(cause.as_ref()),
            ..reject(StatusCode::SERVICE_UNAVAILABLE, "authentication is unavailable", RETRY_REMEDY)
        },
        AuthnError::Unknown { unusable } => Rejection {
            details: unusable.join("; "),
            ..reject(
                StatusCode::UNAUTHORIZED,
                "the token is not known to this certificate-authority",
                UNKNOWN_REMEDY,
            )
        },
        expired @ AuthnError::Expired { .. } => {
            reject(StatusCode::UNAUTHORIZED, expired.to_string(), EXPIRED_REMEDY)
        }
        AuthnError::Rejected(reason) if reason.is_unverifiable() => {
            reject(StatusCode::UNAUTHORIZED, reason.to_string(), REVIEW_REMEDY)
        }
        AuthnError::Rejected(reason) => reject(StatusCode::UNAUTHORIZED, reason.to_string(), POD_REMEDY),
        error @ AuthnError::RateLimited { .. } => {
            reject(StatusCode::TOO_MANY_REQUESTS, error.to_string(), "retry later")
        }
    }
}

fn csr_rejection(error: &CsrError) -> Rejection {
    let (status, remedy) = match error {
        CsrError::NotAllowed(_) => {
            (StatusCode::FORBIDDEN, "send a CSR with an empty subject and no extensions")
        }
        CsrError::Malformed(_) | CsrError::Key => {
            (StatusCode::BAD_REQUEST, "send one PEM block CERTIFICATE REQUEST for a P-256 key")
        }
    };
    reject(status, error.to_string(), remedy)
}

fn issue_rejection(error: &IssueError) -> Rejection {
    reject(StatusCode::SERVICE_UNAVAILABLE, error.to_string(), "see the certificate-authority's log")
}

fn reject(status: StatusCode, error: impl Into<String>, remedy: &'static str) -> Rejection {
    Rejection { status, error: error.into(), remedy, details: String::new() }
}

/// Rejects the name of a profile or key set that this version does not know.
fn unknown_name_rejection(error: &dyn std::error::Error) -> Rejection {
    reject(
        StatusCode::NOT_FOUND,
        error.to_string(),
        "check that the supervisor and the certificate-authority have the same version",
    )
}

impl Rejection {
    /// Logs the rejection. `suppressed` is the number of earlier rejections that were not logged.
    fn log(&self, request: &Request, instance: &str, suppressed: u64) {
        let short = |text: &str| text.chars().take(MAX_LOGGED_LENGTH).collect::<String>();
        let cause = (!self.details.is_empty()).then_some(&self.details);
        tracing::warn!(
            status = self.status.as_u16(),
            method = short(request.method.as_str()),
            path = short(&request.path),
            instance,
            peer = %request.peer,
            error = self.error,
            cause,
            suppressed = (suppressed > 0).then_some(suppressed),
            "request rejected"
        );
    }

    fn response(self) -> Response {
        error_response(self.status, self.error, self.remedy)
    }
}

const JSON: &str = "application/json";

pub(crate) fn json_response(value: &impl Serialize) -> Response {
    match serde_json::to_vec(value) {
        Ok(body) => respond(StatusCode::OK, JSON, body),
        Err(_impossible) => error_response(
            StatusCode::INTERNAL_SERVER_ERROR,
            "cannot serialize the response",
            "report this as a bug",
        ),
    }
}

pub(crate) fn not_modified() -> Response {
    respond(StatusCode::NOT_MODIFIED, JSON, "")
}

pub(crate) fn error_response(
    status: StatusCode,
    error: impl Into<String>,
    remedy: impl Into<String>,
) -> Response {
    let body = ErrorResponse { error: error.into(), remedy: remedy.into() };
    let mut response = respond(status, JSON, serde_json::to_vec(&body).unwrap_or_default());
    if status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}
