//! A plain-HTTP fake API server for the tests of cluster-bootstrap.

use std::future::ready;

use http::StatusCode;
use net::http::{Limits, Request, Response, respond, serve};
use net::tls::TlsFiles;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;

/// Runs `test` with the URL and a client of a server. `answer` supplies each status code and body.
pub(crate) async fn against(
    answer: impl Fn(&Request) -> (u16, Value) + Clone + 'static,
    test: impl AsyncFnOnce(String, kube::Client),
) {
    net::tls::install_provider();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());

    let handler = move |request: Request| {
        let (code, body) = answer(&request);
        let response: Response =
            respond(StatusCode::from_u16(code).unwrap(), "application/json", body.to_string());
        ready(response)
    };

    let client = kube::Client::try_from(kube::Config::new(server.parse().unwrap())).unwrap();
    let stop = CancellationToken::new();
    let serving = serve(listener, None, Limits::default(), handler, stop.clone());
    LocalSet::new()
        .run_until(async {
            tokio::join!(serving, async {
                test(server, client).await;
                stop.cancel();
            })
        })
        .await;
}

/// Returns a Kubernetes `Status` failure.
pub(crate) fn rejection(code: u16, reason: &str) -> (u16, Value) {
    (code, json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason}))
}

/// Returns paths that are never read.
pub(crate) fn unused_files() -> TlsFiles {
    TlsFiles { authority: "a".into(), certificate: "c".into(), key: "k".into() }
}
