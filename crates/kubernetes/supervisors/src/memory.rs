//! Starts the memory warning of a Kubernetes component.

use net::tls::{TlsFiles, http_client};
use supervisor_runtime::Context;
use supervisor_runtime::probes::memory::{TIMEOUT, heap_metrics, monitor};
use tokio_util::task::AbortOnDropHandle;

/// Runs [`monitor`] until the handle is dropped. Must be called in a `LocalSet`. `requests` returns
/// the requests for the child's metrics, which are tried in order. `largest_resources` describes
/// the child's data for the warning. It returns `None` if there is nothing to describe.
pub(crate) fn start<Requests: IntoIterator<Item = reqwest::RequestBuilder> + 'static>(
    context: &Context,
    requests: impl Fn() -> Requests + 'static,
    largest_resources: impl AsyncFn() -> Option<String> + 'static,
) -> AbortOnDropHandle<()> {
    let metrics = async move || {
        for request in requests() {
            if let Some(text) = heap_metrics(request).await {
                return Some(text);
            }
        }
        None
    };
    let task = monitor(context.registry.clone(), metrics, largest_resources);
    AbortOnDropHandle::new(tokio::task::spawn_local(task))
}

/// Returns a request for the metrics at `base`, or `None` if no client can be created from
/// `identity`. The client is new each time, because certificates are renewed.
pub(crate) fn request(base: &str, identity: &TlsFiles) -> Option<reqwest::RequestBuilder> {
    Some(http_client(&identity.authority, Some(identity), TIMEOUT).ok()?.get(format!("{base}/metrics")))
}
