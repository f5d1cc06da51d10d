//! The setup and verification requests before and after the load.
//!
//! These requests are retried until a deadline, and do not appear in the statistics.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::failure::Failure;
use super::numbered_object::{Collection, Read, ReadList};
use super::server::Server;

const PAUSE: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Checker {
    server: Server,
    collection: Collection,
    deadline: Instant,
    attempt_number: usize,
}

impl Checker {
    /// Creates a checker that retries until `check_timeout` has elapsed.
    pub(crate) fn new(server: Server, collection: Collection, check_timeout: Duration) -> Self {
        Self { server, collection, deadline: Instant::now() + check_timeout, attempt_number: 0 }
    }

    /// Creates the namespace.
    pub(crate) async fn create_namespace(&mut self, name: &str) -> Result<(), Failure> {
        let body = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
        let body = Bytes::from(body.to_string());
        // An earlier attempt may have succeeded without a response.
        let done = |failure: &Failure| failure.status == Some(409);
        self.send(Method::POST, "/api/v1/namespaces", Some(body), done).await.map(drop)
    }

    /// Returns the current revision of the collection, from which the watches start.
    pub(crate) async fn revision(&mut self) -> Result<u64, Failure> {
        Ok(self.list().await?.metadata.revision())
    }

    /// Writes a final marker object and returns its revision, which every watch must reach.
    pub(crate) async fn last_revision(&mut self) -> Result<u64, Failure> {
        let body = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "the-end" } });
        let path = self.collection.path();
        self.send(Method::POST, &path, Some(Bytes::from(body.to_string())), |it| it.status == Some(409))
            .await?;
        let body = self.send(Method::GET, &format!("{path}/the-end"), None, |_| false).await?;
        let read: Read = serde_json::from_slice(&body).unwrap_or_default();
        Ok(read.metadata.revision())
    }

    /// Lists all numbered objects with a consistent read.
    pub(crate) async fn found(&mut self) -> Result<BTreeMap<u64, u32>, Failure> {
        Ok(self.list().await?.numbered())
    }

    /// Starts deleting the namespace, without waiting for its contents.
    pub(crate) async fn delete_namespace(&mut self) -> Result<(), Failure> {
        let path = self.collection.namespace_path();
        self.send(Method::DELETE, &path, None, |it| matches!(it.status, Some(404 | 409))).await.map(drop)
    }

    async fn list(&mut self) -> Result<ReadList, Failure> {
        let path = self.collection.path();
        let body = self.send(Method::GET, &path, None, |_| false).await?;
        serde_json::from_slice(&body)
            .map_err(|error| Failure::new("invalid list", error.to_string(), super::failure::Effect::Unknown))
    }

    async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
        is_done: impl Fn(&Failure) -> bool,
    ) -> Result<Bytes, Failure> {
        loop {
            self.attempt_number += 1;
            let attempt = async {
                let mut connection = self.server.connect(self.attempt_number).await?;
                connection.send(method.clone(), path, body.clone(), TIMEOUT).await
            };

            match attempt.await {
                Err(failure) if is_done(&failure) => return Ok(Bytes::new()),
                Err(failure) => {
                    let again = timeout_at(self.deadline, tokio::time::sleep(PAUSE)).await;
                    if again.is_err() {
                        return Err(failure);
                    }
                }
                done => return done,
            }
        }
    }
}
