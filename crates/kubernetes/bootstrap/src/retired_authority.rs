//! Removes a retired CA from the ConfigMap from which aggregated API servers take their client CAs
//! (`docs/design/keys.md#ca-rotation`).
//!
//! kube-apiserver only adds CAs to the ConfigMap, but creates it again within a second of its deletion.
//! An annotation marks the new ConfigMap, so that an older one from a snapshot of etcd is replaced too.

use std::time::Duration;

use base_fs::FileChanges;
use base_status::StatusRegistry;
use base_wait::job::{self, Job, Next, ROUTINE, SOON};
use http::Method;
use kube::Client;
use net::failure::Failure;
use net::tls::{TlsFiles, kubernetes_client};
use pki_certificates::{PublishedGenerations, RuntimeDirectory};
use serde_json::json;
use supervisor_runtime::Context;
use tokio::time::timeout;

use crate::bounded::{self, Projected, Projection, failed, request, service_error};
use crate::checks;

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const NAME: &str = "extension-apiserver-authentication";
/// Holds the number of the CA after whose retirement the ConfigMap was created.
const ANNOTATION: &str = "pilothouse.io/retired-ca";
const JSON: &str = "application/json";
/// Timeout of one step. It exceeds the longest timeout of an admission webhook, so that the error
/// names the webhook.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);

/// Follows the requests of the certificate authority forever. The future can be dropped at any time.
pub(crate) async fn run(server: &str, identity: &TlsFiles, context: &Context) {
    job::run(Retirements { server, identity, context, files: FileChanges::default(), removal: None }).await;
}

/// The job that removes each CA that retires.
struct Retirements<'a> {
    server: &'a str,
    identity: &'a TlsFiles,
    context: &'a Context,
    files: FileChanges,
    /// `None` until a CA retires.
    removal: Option<Removal>,
}

impl Retirements<'_> {
    /// Returns the number of a CA that has retired since the last pass.
    fn newly_retired(&self) -> Option<u64> {
        let newest = RuntimeDirectory::published_generations(&self.context.published).retired_authority?;
        // The file has zero while no CA has retired.
        (newest > self.removal.as_ref().map_or(0, |it| it.number)).then_some(newest)
    }
}

impl Job for Retirements<'_> {
    async fn pass(&mut self) -> Next {
        if let Some(number) = self.newly_retired() {
            self.removal = Some(Removal { number, deleted: None });
        }

        let Some(removal) = &mut self.removal else { return Next::Idle };
        match removal.advance(self.server, self.identity, &self.context.registry).await {
            Replacement::Pending => Next::Tick(SOON),
            // A snapshot of etcd can bring the old ConfigMap back while this process runs.
            Replacement::Complete => Next::After(ROUTINE),
        }
    }

    async fn woken(&mut self) {
        while self.newly_retired().is_none() {
            self.files.changed().await;
        }
    }
}

/// Whether the ConfigMap is known to have been created after the CA retired.
enum Replacement {
    Pending,
    Complete,
}

/// The progress of the removal of one CA.
#[derive(Debug)]
struct Removal {
    /// The sequence number of the retired CA.
    number: u64,
    /// The UID of the deleted ConfigMap. Any other one was created after the CA had retired.
    deleted: Option<String>,
}

impl Removal {
    /// Reads the ConfigMap, takes one step toward its replacement, and reports the result.
    async fn advance(&mut self, server: &str, identity: &TlsFiles, registry: &StatusRegistry) -> Replacement {
        // A failed read says nothing about the CA, and other checks report an unavailable API.
        let Ok(client) = kubernetes_client(server, None, identity) else { return Replacement::Pending };
        let Ok(Ok(live)) = timeout(STEP_TIMEOUT, self.read(&client)).await else {
            return Replacement::Pending;
        };

        let result = timeout(STEP_TIMEOUT, self.step(&client, live.as_ref())).await;
        let failure = match result.unwrap_or_else(|elapsed| Err(service_error(elapsed))) {
            Err(error) => Failure::of(&failed(&format!("replace ConfigMap kube-system/{NAME}"), error)),
            Ok(Replacement::Pending) => {
                Failure::new(format!("ConfigMap kube-system/{NAME} is not replaced yet"))
            }
            Ok(Replacement::Complete) => {
                registry.key_generation(PublishedGenerations::RETIRED_AUTHORITY, self.number);
                // A ConfigMap that a snapshot brings back must be deleted, not taken for a new one.
                self.deleted = None;
                checks::RETIRED_AUTHORITY.clear(registry);
                return Replacement::Complete;
            }
        };
        checks::RETIRED_AUTHORITY.report_failure(registry, Some(failure));
        Replacement::Pending
    }

    /// Returns the merge patch that adds [`ANNOTATION`].
    fn annotation_patch(&self) -> serde_json::Value {
        json!({"metadata": {"annotations": {ANNOTATION: self.number.to_string()}}})
    }

    /// Reads the ConfigMap's UID and [`ANNOTATION`]. Returns `None` if the ConfigMap does not
    /// exist.
    async fn read(&self, client: &Client) -> kube::Result<Option<Projected>> {
        let fields = Projection::new(&["metadata.uid"], 8192).with_fields_of(&self.annotation_patch());
        bounded::get(client, &format!("{CONFIG_MAPS}/{NAME}"), &fields).await
    }

    /// Deletes the old ConfigMap, or marks the new one. `live` is `None` until kube-apiserver
    /// has created the ConfigMap again.
    async fn step(&mut self, client: &Client, live: Option<&Projected>) -> kube::Result<Replacement> {
        let Some(live) = live else { return Ok(Replacement::Pending) };
        let number = self.number.to_string();
        if live.value["metadata"]["annotations"][ANNOTATION] == number {
            return Ok(Replacement::Complete);
        }

        let path = format!("{CONFIG_MAPS}/{NAME}");
        let uid = live.text("/metadata/uid");
        let is_recreated = self.deleted.as_ref().is_some_and(|deleted| deleted != uid);
        if is_recreated {
            let is_marked = bounded::patch(client, &path, &self.annotation_patch()).await?;
            return Ok(if is_marked { Replacement::Complete } else { Replacement::Pending });
        }

        check_creation(client).await?;
        let options = json!({"preconditions": {"uid": uid}}).to_string();
        // A deletion can take effect although its request fails or times out.
        self.deleted = Some(uid.to_owned());
        bounded::write(client, request(Method::DELETE, &path, JSON, options)?).await?;
        Ok(Replacement::Pending)
    }
}

/// Fails if admission would reject the new ConfigMap. Without one, aggregated API servers cannot start.
async fn check_creation(client: &Client) -> kube::Result<()> {
    let path = format!("{CONFIG_MAPS}?dryRun=All");
    let body = json!({"metadata": {"name": NAME}});
    match bounded::write(client, request(Method::POST, &path, JSON, body.to_string())?).await {
        // The API server looks for an existing object only after admission.
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => Ok(()),
        other => other,
    }
}
