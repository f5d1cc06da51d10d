//! `kubectl logs -f` continues while the API servers' certificates are renewed.

use base_names::Component;
use base_process::{Child, Output};
use test_harness::eventually;
use test_harness::hosted::samples::{NAMESPACE, PORT};
use test_harness::hosted::{WORKER_TIMEOUT, Workers};
use time::{Duration, OffsetDateTime};

use super::workloads::{background_kubectl, web_pods};

/// The certificates on the stream's path that are renewed every few days by default.
const ROUTINE: [&str; 3] = ["apiserver-serving", "apiserver-etcd-client", "apiserver-front-proxy-client"];
/// kube-apiserver closes all connections to kubelets when this certificate changes.
const KUBELET_CLIENT: &str = "apiserver-kubelet-client";

/// Returns the chart values that make routine renewals happen during the test.
pub(super) fn values() -> Vec<String> {
    ROUTINE.iter().map(|profile| format!("certificateAuthority.lifetimes.{profile}=3m")).collect()
}

/// A running `kubectl logs -f`.
pub(super) struct LogStream {
    pod: String,
    output: tempfile::NamedTempFile,
    since: OffsetDateTime,
    _kubectl: Child,
}

impl LogStream {
    pub(super) async fn follow(workers: &Workers<'_>) -> Self {
        let ([pod, _], output) = (web_pods(workers).await, tempfile::NamedTempFile::new().unwrap());
        let follow = background_kubectl(workers, &["logs", "--follow", &pod]);
        let kubectl = follow.output(Output::Append(output.path().to_owned())).start().unwrap();
        let mut stream = Self { pod, output, since: OffsetDateTime::now_utc(), _kubectl: kubectl };
        stream.assert_delivers(workers, "first-line").await;
        stream.since = OffsetDateTime::now_utc();
        stream
    }

    /// Waits until every API server has renewed its routine certificates since the stream began.
    pub(super) async fn assert_survives_renewals(self, workers: &Workers<'_>) {
        for pod in workers.plane.pods_of(Component::KubeApiserver).await {
            let certificate = async |profile: &str| {
                let certificates = workers.plane.document(&pod).await?.certificates;
                certificates.into_iter().find(|it| it.profile == profile).ok_or(format!("no {profile}"))
            };
            for profile in ROUTINE {
                eventually(&format!("{} renews {profile}", pod.name), WORKER_TIMEOUT, async || {
                    // `not_before` is backdated, so it does not tell when the certificate was issued.
                    let expiry = certificate(profile).await?.not_after;
                    if expiry > self.since + Duration::minutes(3) { Ok(()) } else { Err(expiry.to_string()) }
                })
                .await;
            }
            let renewal = certificate(KUBELET_CLIENT).await.unwrap().renew_at;
            assert!(renewal > self.since + Duration::days(90), "{KUBELET_CLIENT} is renewed at {renewal}");
        }
        self.assert_delivers(workers, "last-line").await;
    }

    /// Makes the Pod log a word, and waits for it in the stream.
    async fn assert_delivers(&self, workers: &Workers<'_>, word: &str) {
        let echo = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}:{PORT}/proxy/echo?msg={word}", self.pod);
        workers.kubectl(&["get", "--raw", &echo]).await.unwrap();
        eventually(&format!("the stream delivers {word}"), WORKER_TIMEOUT / 8, async || {
            let received = std::fs::read_to_string(&self.output).unwrap();
            if received.contains(word) { Ok(()) } else { Err(received) }
        })
        .await;
    }
}
