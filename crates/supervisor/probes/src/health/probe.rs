//! One health endpoint, asked again and again. A request that is slower than its asker stays under way.
//! Refuses to pile up requests: there is never more than one under way.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use net_tls::{KeptClient, http_client};
use tokio::task::JoinHandle;

use crate::health::HealthAnswer;

/// Longest a request may take; each of kube-apiserver's two checks of etcd takes 2 s to fail, one after the other.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// A health endpoint behind TLS; health endpoints need no client certificate.
#[derive(Debug)]
pub struct HealthProbe {
    url: String,
    authority: PathBuf,
    /// Kept also while connections are refused, ten times a second.
    client: RefCell<Option<KeptClient<reqwest::Client>>>,
    under_way: RefCell<Option<UnderWay>>,
}

#[derive(Debug)]
struct UnderWay(JoinHandle<HealthAnswer>);

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl HealthProbe {
    /// The endpoint at `url`, whose certificate is checked with the bundle in `authority`.
    #[must_use]
    pub fn new(url: String, authority: PathBuf) -> Self {
        Self { url, authority, client: RefCell::new(None), under_way: RefCell::new(None) }
    }

    /// Asks, or goes on waiting for the answer of an earlier look, for as long as `patience`; none if there is no
    /// answer yet. Dropping the future loses at most one answer.
    pub async fn look(&self, patience: Duration) -> Option<HealthAnswer> {
        let earlier = self.under_way.borrow_mut().take();
        let mut under_way = match earlier {
            Some(under_way) => under_way,
            None => match self.ask().await {
                Ok(under_way) => under_way,
                Err(answer) => return Some(answer),
            },
        };
        match tokio::time::timeout(patience, &mut under_way.0).await {
            Ok(Ok(answer)) => Some(answer),
            Ok(Err(_ended)) => Some(HealthAnswer::None("the request was abandoned".to_owned())),
            Err(_elapsed) => {
                *self.under_way.borrow_mut() = Some(under_way);
                None
            }
        }
    }

    /// Forgets a request under way and all connections, which were to a child that is gone.
    pub fn forget(&self) {
        self.under_way.borrow_mut().take();
        self.client.borrow_mut().take();
    }

    async fn ask(&self) -> Result<UnderWay, HealthAnswer> {
        let client = self.client().await?;
        let request = client.get(&self.url);
        Ok(UnderWay(tokio::spawn(async move {
            match request.send().await {
                Ok(response) => {
                    let status = response.status().as_u16();
                    HealthAnswer::read(status, &response.text().await.unwrap_or_default())
                }
                Err(error) => HealthAnswer::None(why_no_answer(&error)),
            }
        })))
    }

    async fn client(&self) -> Result<reqwest::Client, HealthAnswer> {
        let kept = self.client.take();
        let make = async || http_client(&self.authority, None, REQUEST_LIMIT);
        let kept = KeptClient::or_new(kept, &[&self.authority], make).await;
        let kept = kept.map_err(|error| HealthAnswer::None(base_telemetry::error_chain(&error)))?;
        Ok(self.client.borrow_mut().insert(kept).client.clone())
    }
}

/// Why a request got no answer, in few words: reqwest's own text begins with the URL and hides the cause behind it.
#[must_use]
pub fn why_no_answer(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return "no answer in time".to_owned();
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    told_cause(&cause.to_string())
}

/// rustls explains an abrupt end with a link, which people who wait for a component do not need.
fn told_cause(cause: &str) -> String {
    if cause.contains("close_notify") {
        "the connection was cut".to_owned()
    } else {
        format!("no answer: {cause}")
    }
}
