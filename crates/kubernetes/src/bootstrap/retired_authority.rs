//! Removes a retired CA from the ConfigMap from which aggregated API servers take their client CAs (ADR 89).
//!
//! kube-apiserver only adds CAs to the ConfigMap, but creates it again within a second of its deletion.
//! An annotation marks the new ConfigMap, so that an older one from a snapshot of etcd is replaced too.

use std::time::Duration;

use http::Method;
use kube::Client;
use net::tls::{TlsFiles, kubernetes_client};
use pki_certificates::{PublishedGenerations, RuntimeDirectory};
use serde_json::json;
use supervisor_runtime::Context;

use crate::bootstrap::bounded::{self, Projection, failed, request, service_error};
use crate::bootstrap::checks;

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const NAME: &str = "extension-apiserver-authentication";
/// Holds the number of the CA after whose retirement the ConfigMap was created.
const ANNOTATION: &str = "pilothouse.io/retired-ca";
const JSON: &str = "application/json";
const INTERVAL: Duration = Duration::from_secs(4);
/// Longer than the longest timeout of an admission webhook, so that the error names the webhook.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);

/// Follows the requests of the certificate authority forever. The future can be dropped at any time.
pub(crate) async fn run(server: &str, identity: &TlsFiles, Context { published, registry, .. }: &Context) {
    let mut removal = Removal::default();
    loop {
        let number = RuntimeDirectory::published_generations(published).retired_authority.unwrap_or(0);
        if number > removal.number {
            removal = Removal { number, is_pending: true, deleted: None };
        }
        if removal.is_pending {
            let step = async {
                removal.step(&kubernetes_client(server, None, identity).map_err(service_error)?).await
            };
            let result = tokio::time::timeout(STEP_TIMEOUT, step).await;
            let problem = match result.unwrap_or_else(|elapsed| Err(service_error(elapsed))) {
                Err(error) => failed(&format!("replace ConfigMap kube-system/{NAME}"), error),
                Ok(()) if removal.is_pending => format!("ConfigMap kube-system/{NAME} is not replaced yet"),
                Ok(()) => {
                    registry.key_generation(PublishedGenerations::RETIRED_AUTHORITY, removal.number);
                    String::new()
                }
            };
            checks::RETIRED_AUTHORITY.report(registry, &problem);
        }
        registry.next_check(INTERVAL).await;
    }
}

/// The progress of the removal of one CA.
#[derive(Debug, Default)]
struct Removal {
    number: u64,
    is_pending: bool,
    /// The UID of the deleted ConfigMap. Any other one was created after the CA had retired.
    deleted: Option<String>,
}

impl Removal {
    /// Deletes the old ConfigMap, or marks the new one.
    async fn step(&mut self, client: &Client) -> kube::Result<()> {
        let (path, number) = (format!("{CONFIG_MAPS}/{NAME}"), self.number.to_string());
        let mark = json!({"metadata": {"annotations": {ANNOTATION: number}}});
        let fields = Projection::new(&["metadata.uid"], 8192).with_fields_of(&mark);
        let Some(live) = bounded::get(client, &path, &fields).await? else { return Ok(()) };
        let uid = live.text("/metadata/uid");
        if live.value["metadata"]["annotations"][ANNOTATION] == number {
            self.is_pending = false;
        } else if self.deleted.as_ref().is_some_and(|deleted| deleted != uid) {
            self.is_pending = !bounded::patch(client, &path, &mark).await?;
        } else {
            check_creation(client).await?;
            let options = json!({"preconditions": {"uid": uid}}).to_string();
            self.deleted = Some(uid.to_owned());
            bounded::write(client, request(Method::DELETE, &path, JSON, options)?).await?;
        }
        Ok(())
    }
}

/// Fails if admission would reject the new ConfigMap. Without one, aggregated API servers cannot start.
async fn check_creation(client: &Client) -> kube::Result<()> {
    let (path, body) = (format!("{CONFIG_MAPS}?dryRun=All"), json!({"metadata": {"name": NAME}}));
    match bounded::write(client, request(Method::POST, &path, JSON, body.to_string())?).await {
        // The API server looks for an existing object only after admission.
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => Ok(()),
        other => other,
    }
}
