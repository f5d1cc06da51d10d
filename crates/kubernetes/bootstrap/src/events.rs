//! Warning Events in the hosted cluster.

use http::Method;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use pki_certificates::sha256_hex;
use serde_json::{Value, json};

use crate::bounded::{self, APPLY, failed, object_path, request};

/// An Event of the type `Warning` about one object.
pub(crate) struct Warning {
    /// An object reference.
    pub(crate) object: Value,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Warning {
    /// Derives the Event's name from its object and message. Replicas and repetitions choose the
    /// same name, so they share one Event.
    pub(crate) fn name(&self) -> String {
        format!("pilothouse.{:.16}", sha256_hex(format!("{}{}", self.object, self.message).as_bytes()))
    }

    /// Creates the Event or updates its time. Returns whether that succeeded.
    pub(crate) async fn publish(&self, client: &kube::Client) -> bool {
        let name = self.name();
        let now = Time(Timestamp::now());
        let event = json!({
            "apiVersion": "v1", "kind": "Event", "metadata": { "name": name }, "type": "Warning",
            "involvedObject": self.object, "reason": self.reason, "message": self.message,
            "source": { "component": "cluster-bootstrap" },
            "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        });

        // Events of cluster-scoped objects belong in `default`.
        let path = object_path("v1", "events", self.object["namespace"].as_str().unwrap_or("default"), &name);
        let path = format!("{path}?fieldManager=pilothouse&force=true");
        let write =
            async { bounded::write(client, request(Method::PATCH, &path, APPLY, event.to_string())?).await };
        if let Err(error) = write.await {
            tracing::debug!("{}", failed("create an Event", error));
            return false;
        }
        true
    }
}
