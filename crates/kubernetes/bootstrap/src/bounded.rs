//! Requests to the hosted cluster that take bounded memory, whatever its objects hold
//! (`docs/design/nodes.md#bounded-reads`).
//!
//! A response is parsed while it arrives, and only the fields of a [`Projection`] are stored.

mod projection;

use std::io::{self, BufReader, Cursor, Read};
use std::pin::pin;

use base_telemetry::error_chain;
use futures_util::{AsyncBufReadExt as _, AsyncReadExt as _};
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE};
use kube::api::{ListParams, WatchParams};
use kube::{Client, Error, Result};
use net::failure::Failure;
use net::tls::{Streamed, kube_cause};
use serde::de::DeserializeSeed as _;
use serde_json::Value;
use serde_json::de::{Deserializer, IoRead};
use tokio::sync::mpsc;

use self::projection::List;
pub(crate) use self::projection::{Projected, Projection};

pub(crate) const APPLY: &str = "application/apply-patch+yaml";
pub(crate) const MERGE: &str = "application/merge-patch+json";
/// The longest JSON string in a response. The parser buffers a whole string. etcd stores at most
/// 1.5 MiB per object, but an aggregated API server can send any amount.
const MAX_STRING_BYTES: usize = 4 * 1024 * 1024;
/// Memory for the list of resources of one API version.
const MAX_DISCOVERY_BYTES: usize = 2 << 20;
/// Longest text from the hosted cluster in a status or an Event, in characters.
const MAX_MESSAGE: usize = 600;
/// The number of objects in a page, unless the query sets a limit.
const DEFAULT_PAGE_SIZE: u32 = 100;

/// Returns the object at `path`, or `None` if it does not exist.
pub(crate) async fn get(client: &Client, path: &str, fields: &Projection) -> Result<Option<Projected>> {
    match send(client, request(Method::GET, path, "application/json", String::new())?, fields).await {
        Err(Error::Api(status)) if status.code == 404 => Ok(None),
        other => other.map(Some),
    }
}

/// Applies a JSON merge patch. Returns false if the object is gone, or has another resource version
/// than the patch.
pub(crate) async fn patch(client: &Client, path: &str, change: &Value) -> Result<bool> {
    match write(client, request(Method::PATCH, path, MERGE, change.to_string())?).await {
        Err(Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(false),
        other => other.map(|()| true),
    }
}

/// Builds a request for [`write()`] or [`send`].
pub(crate) fn request(
    method: Method,
    path: &str,
    content_type: &str,
    body: String,
) -> Result<http::Request<Vec<u8>>> {
    let builder = http::Request::builder().method(method).uri(path).header(CONTENT_TYPE, content_type);
    builder.extension(Streamed).body(body.into_bytes()).map_err(Error::HttpError)
}

/// Sends a [`request`], and discards the response.
pub(crate) async fn write(client: &Client, request: http::Request<Vec<u8>>) -> Result<()> {
    let body = client.request_stream(request).await?;
    // The connection is reused only if the body is read to its end.
    let mut sink = futures_util::io::sink();
    let copied = futures_util::io::copy_buf(body.take(MAX_STRING_BYTES as u64), &mut sink).await;
    copied.map(drop).map_err(service_error)
}

/// Sends a [`request`], and returns some fields of the response.
pub(crate) async fn send(
    client: &Client,
    request: http::Request<Vec<u8>>,
    fields: &Projection,
) -> Result<Projected> {
    let fields = fields.clone();
    parse(client, request, Box::new(move |json| fields.deserialize(json))).await
}

/// The request for a list.
pub(crate) struct Query<'a> {
    pub(crate) path: &'a str,
    pub(crate) parameters: ListParams,
    pub(crate) fields: Projection,
    /// Whether the server sends only the objects' metadata.
    pub(crate) metadata_only: bool,
    /// The number of objects after the last page, or 0 if the server does not report it.
    pub(crate) remaining: u64,
}

impl<'a> Query<'a> {
    pub(crate) fn new(path: &'a str, parameters: ListParams, fields: Projection) -> Self {
        Self { path, parameters, fields, metadata_only: false, remaining: 0 }
    }

    /// Passes all objects to `each`, and returns the resource version of the list.
    pub(crate) async fn all(mut self, client: &Client, each: &mut dyn FnMut(Projected)) -> Result<String> {
        loop {
            let version = self.page(client, each).await?;
            if self.parameters.continue_token.is_none() {
                return Ok(version);
            }
        }
    }

    /// Like [`Self::all`] for one page. It updates the continue token, which is `None` at the end.
    pub(crate) async fn page(&mut self, client: &Client, each: &mut dyn FnMut(Projected)) -> Result<String> {
        let max_items = *self.parameters.limit.get_or_insert(DEFAULT_PAGE_SIZE) as usize;
        let mut request =
            kube::core::Request::new(self.path).list(&self.parameters).map_err(Error::BuildRequest)?;
        request.extensions_mut().insert(Streamed);
        if self.metadata_only {
            let kind = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
            request.headers_mut().insert(ACCEPT, http::HeaderValue::from_static(kind));
        }

        // The parser runs on another thread, and sends the items to this task one by one.
        let (sender, mut items) = mpsc::channel(1);
        let fields = self.fields.clone();
        let read = move |json: &mut Json| {
            // A send fails only if this future was dropped, and then nothing needs the item.
            let list = List { item: &fields, max_items, each: &|item| drop(sender.blocking_send(item)) };
            list.deserialize(json).map(|value| Projected { value, is_complete: true })
        };
        let receive = async {
            while let Some(item) = items.recv().await {
                each(item);
            }
        };
        let (parsed, ()) = tokio::join!(parse(client, request, Box::new(read)), receive);
        let metadata = parsed?;

        let token = metadata.text("/continue");
        self.parameters.continue_token = if token.is_empty() { None } else { Some(token.to_owned()) };
        self.remaining = metadata.value["remainingItemCount"].as_u64().unwrap_or(0);
        Ok(metadata.text("/resourceVersion").to_owned())
    }
}

/// Resolves when a selected object changes after `version`, or the watch ends. The event is not read.
pub(crate) async fn next_change(
    client: &Client,
    path: &str,
    selection: WatchParams,
    version: &str,
) -> Result<()> {
    let request = kube::core::Request::new(path).watch(&selection.disable_bookmarks(), version);
    let mut request = request.map_err(Error::BuildRequest)?;
    request.extensions_mut().insert(Streamed);
    let mut events = pin!(client.request_stream(request).await?);
    events.fill_buf().await.map(drop).map_err(service_error)
}

/// Returns the path of an API version, such as `/apis/apps/v1`.
pub(crate) fn api_path(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version.contains('/') { "apis" } else { "api" })
}

/// Returns the path of an object. `namespace` is empty if its kind has none.
pub(crate) fn object_path(api_version: &str, plural: &str, namespace: &str, name: &str) -> String {
    let scope =
        if namespace.is_empty() { String::new() } else { format!("/namespaces/{}", escape(namespace)) };
    format!("{}{scope}/{plural}/{}", api_path(api_version), escape(name))
}

/// Percent-encodes a segment of a path. Names of RBAC objects and certificate requests can hold almost
/// any character.
fn escape(segment: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:".contains(&byte);
    segment
        .bytes()
        .map(|it| if is_plain(it) { char::from(it).into() } else { format!("%{it:02X}") })
        .collect()
}

/// Returns the resources of an API version without subresources, or none if it is not served.
pub(crate) async fn resources(client: &Client, api_version: &str) -> Result<Vec<Value>> {
    let paths = ["resources.name", "resources.kind", "resources.namespaced", "resources.verbs"];
    let list = get(client, &api_path(api_version), &Projection::new(&paths, MAX_DISCOVERY_BYTES)).await?;
    let all = list.iter().flat_map(|it| it.items("/resources"));
    Ok(all.filter(|it| it["name"].as_str().is_some_and(|name| !name.contains('/'))).cloned().collect())
}

/// Returns text that a tenant may have chosen as one short line.
pub(crate) fn one_line(text: &str) -> String {
    base_telemetry::one_line(text, MAX_MESSAGE)
}

/// A request to the hosted cluster has failed.
///
/// The message includes all causes, as [`one_line`]. The error itself is not kept, because a tenant's
/// webhook can choose its text, and `error_chain` would print it in full.
#[derive(Debug, thiserror::Error)]
#[error("{failure}")]
pub(crate) struct RequestError {
    /// The result of [`is_denial`].
    pub(crate) is_denial: bool,
    #[source]
    failure: Failure,
}

/// Returns the error of a failed request. `action` completes the phrase "cannot".
pub(crate) fn failed(action: &str, error: Error) -> RequestError {
    let is_denial = is_denial(&error);
    let cause = kube_cause(error);
    let message = format!("cannot {action}: {}", error_chain(cause.as_ref()));
    RequestError { is_denial, failure: Failure::caused_by(cause.as_ref(), one_line(&message)) }
}

/// Returns the failure of an error whose text a tenant may have chosen, as [`one_line`].
pub(crate) fn short_failure(error: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::caused_by(error, one_line(&error_chain(error)))
}

/// Returns whether admission has rejected a write, as opposed to the validation of the object. Webhooks
/// and policies choose their status code, so only the API server's wording identifies them.
pub(crate) fn is_denial(error: &Error) -> bool {
    const WORDING: [&str; 3] = ["admission webhook", "failed calling webhook", "denied request"];
    let Error::Api(status) = error else { return false };
    status.code == 403 || WORDING.iter().any(|wording| status.message.contains(wording))
}

pub(crate) fn service_error(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Service(cause.into())
}

type Json = Deserializer<IoRead<BufReader<Chunks>>>;
type Parser = Box<dyn FnOnce(&mut Json) -> serde_json::Result<Projected> + Send>;

/// Sends `request`, and feeds the response to `parser` while it arrives. serde reads synchronously, so
/// the parser runs on another thread. Dropping the future ends its input.
async fn parse(client: &Client, request: http::Request<Vec<u8>>, parser: Parser) -> Result<Projected> {
    let mut body = Box::pin(client.request_stream(request).await?);
    let (sender, receiver) = mpsc::channel(1);
    let chunks = Chunks { receiver, current: Cursor::default() };
    let parsing =
        tokio::task::spawn_blocking(|| parser(&mut Deserializer::from_reader(BufReader::new(chunks))));

    let mut limits = TokenLimits::default();
    loop {
        let chunk = body.fill_buf().await.map_err(service_error)?.to_vec();
        body.consume_unpin(chunk.len());
        for byte in &chunk {
            if !limits.accept(*byte) {
                return Err(service_error(
                    "the response has a string that is too long, or is nested too deeply",
                ));
            }
        }

        // The body has ended, or the parser has stopped reading.
        if chunk.is_empty() || sender.send(chunk).await.is_err() {
            drop(sender);
            return parsing.await.map_err(service_error)?.map_err(Error::SerdeError);
        }
    }
}

/// The response's body, as a blocking reader for the parser's thread.
struct Chunks {
    receiver: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            // A closed channel gives an empty chunk, which the parser sees as the end of the input.
            self.current = Cursor::new(self.receiver.blocking_recv().unwrap_or_default());
        }
        self.current.read(buffer)
    }
}

/// Bounds the parser's own buffer, which holds the current string or one byte per open bracket.
#[derive(Default)]
struct TokenLimits {
    /// The length of the current string, or `None` outside one. An escape sequence counts as one byte.
    string: Option<usize>,
    escape: Escape,
    /// The number of open brackets.
    depth: usize,
}

/// The position within an escape sequence of a JSON string.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Escape {
    #[default]
    Outside,
    AfterBackslash,
    /// This many digits of `\uXXXX` remain.
    Digits(u8),
}

impl Escape {
    /// Returns the position after the next `byte` of the string.
    fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (Self::Outside, b'\\') => Self::AfterBackslash,
            (Self::AfterBackslash, b'u') => Self::Digits(4),
            (Self::Digits(left), _) if left > 1 => Self::Digits(left - 1),
            _ => Self::Outside,
        }
    }
}

impl TokenLimits {
    /// Takes the next byte of the response. Returns false if it exceeds a limit.
    fn accept(&mut self, byte: u8) -> bool {
        match (&mut self.string, byte) {
            (Some(_), _) if self.escape != Escape::Outside => self.escape = self.escape.after(byte),
            (Some(_), b'"') => self.string = None,
            (Some(length), _) => {
                *length += 1;
                self.escape = self.escape.after(byte);
            }
            (None, b'"') => self.string = Some(0),
            (None, b'[' | b'{') => self.depth += 1,
            (None, b']' | b'}') => self.depth = self.depth.saturating_sub(1),
            (None, _) => {}
        }

        let buffered_bytes = self.string.unwrap_or(self.depth);
        buffered_bytes <= MAX_STRING_BYTES
    }
}

#[cfg(test)]
mod tests {
    use net::http::Request;
    use serde_json::json;

    use super::*;
    use crate::fake_api_server::{against, rejection};

    #[test]
    fn a_long_message_keeps_its_start_and_its_end() {
        let line = one_line(&format!("field\n{} reason", "é".repeat(MAX_MESSAGE)));
        assert!(line.starts_with("field é") && line.ends_with("é reason"), "{line}");
        assert_eq!(line.chars().count(), MAX_MESSAGE);
    }

    #[tokio::test]
    async fn oversized_strings_lists_and_errors_fail_and_large_objects_do_not() {
        let answer = |request: &Request| match request.path.as_str() {
            "/string" => (200, json!({"a": "\"".repeat(MAX_STRING_BYTES + 1)})),
            "/error" => rejection(403, &"x".repeat(1 << 20)),
            "/list" => (200, json!({"items": vec![json!({}); 101]})),
            _ => (200, json!({"a": "\u{1}".repeat(1 << 20), "b": "read"})),
        };

        against(answer, async |_, client| {
            let (client, fields) = (net::tls::limit_responses(client), Projection::new(&["b"], 1024));
            assert_eq!(get(&client, "/large", &fields).await.unwrap().unwrap().text("/b"), "read");
            for (path, expected) in [("/string", "too long"), ("/error", "length limit")] {
                let message = failed(path, get(&client, path, &fields).await.unwrap_err()).to_string();
                assert!(message.contains(expected), "{message}");
            }
            let list = Query::new("/list", ListParams::default(), fields).all(&client, &mut drop).await;
            assert!(failed("list", list.unwrap_err()).to_string().contains("more items"));
        })
        .await;
    }

    #[test]
    fn the_chain_of_a_failed_request_is_one_bounded_line() {
        let chain = |cause: &str| error_chain(&failed("list", service_error(cause)));
        assert_eq!(chain("denied"), "cannot list: denied");
        let long = chain(&"x\n".repeat(MAX_MESSAGE));
        assert!(long.len() == MAX_MESSAGE && !long.contains('\n'), "{long}");
    }
}
