//! One ServiceAccount's burst of lists waits in a queue, and the status names that client.

use std::time::Duration;

use futures_util::future::join_all;
use management_cluster::ManagementCluster;
use net::health::Reason;
use test_harness::hosted::{HostedPlane, api_server_metrics};
use test_harness::{Plane as _, eventually};

use super::installations::{SMALL_PODS, new_tenant, with_small};
use crate::scenarios::list_burst::{ACCOUNT, NAMESPACE, SEATS, create_reader, current_lists};

/// Enough for a lasting queue. Each forwarded connection takes three file descriptors.
const READERS: usize = 100;
/// The supervisor needs up to 35 s to see a queue twice.
const TIMEOUT: Duration = Duration::from_secs(90);

pub(super) async fn throttle(cluster: &ManagementCluster) {
    with_small(cluster, &new_tenant(cluster).await, &[], SMALL_PODS, async |plane| {
        plane.release.wait().await.unwrap();
        Box::pin(send_burst(plane)).await;
    })
    .await;
}

async fn send_burst(plane: &HostedPlane<'_>) {
    let admin = plane.admin().await.unwrap();
    let token = create_reader(&admin.client).await;
    let reader = admin.credentials.with_token(&token).client_of(&admin.endpoint);
    let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps");
    let list = async || {
        let request = http::Request::get(path.as_str()).body(Vec::new()).unwrap();
        reader.request_text(request).await.map(drop).map_err(|error| error.to_string())
    };
    eventually("the ServiceAccount may list", TIMEOUT, list).await;
    let read_forever = async || {
        loop {
            // A list may time out in the queue.
            let _result = list().await;
        }
    };
    tokio::select! {
        _ = join_all((0..READERS).map(|_| read_forever())) => {}
        () = Box::pin(until_throttled(plane, &admin.client)) => {}
    }
    eventually("the client is served after its burst", TIMEOUT, list).await;
}

async fn until_throttled(plane: &HostedPlane<'_>, admin: &kube::Client) {
    eventually("a few lists run, and more wait", TIMEOUT, async || {
        let metrics = api_server_metrics(admin).await;
        let [running, waiting] = ["executing", "inqueue"].map(|state| current_lists(&metrics, state));
        if (1..=SEATS).contains(&running) && waiting > SEATS { Ok(()) } else { Err((running, waiting)) }
    })
    .await;
    eventually("the status names the client", TIMEOUT, async || {
        let verdict = plane.status().await.verdict;
        if verdict.find(Reason::ClientsThrottled, ACCOUNT).is_some() { Ok(()) } else { Err(verdict) }
    })
    .await;
}
