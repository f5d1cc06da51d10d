//! Warning Events for a Pod, shown by `kubectl describe pod` and `kubectl get events`.

use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ObjectMeta, PostParams};

use crate::management_api::object::send_guarded;
use crate::management_api::{Creation, ManagementApi, ManagementError};

/// The length at which a message is truncated. The API accepts 1024 bytes (`NoteLengthLimit`), and
/// a character has at most four.
const MAX_MESSAGE_CHARS: usize = 1024 / 4;

/// The Pod that an Event refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodReference {
    /// The Pod's name.
    pub name: String,
    /// The Pod's UID.
    pub uid: String,
}

/// Creates a warning Event for `pod`. `by` is the reporting component, and `reason` is one
/// CamelCase word. An identical Event is not created again until the previous one expires.
pub async fn create_warning_event(
    api: &ManagementApi,
    pod: &PodReference,
    by: &str,
    reason: &str,
    message: &str,
) -> Result<Creation, ManagementError> {
    let event = warning(api.namespace(), pod, by, reason, message, Timestamp::now());
    let name = event.metadata.name.clone().unwrap_or_default();

    let objects = api.objects::<Event>();
    let parameters = PostParams::default();
    match send_guarded::<Event, _>("create", api, &name, objects.create(&parameters, &event)).await {
        Ok(_) => Ok(Creation::Created),
        Err(error) if error.is_conflict() => Ok(Creation::AlreadyExists),
        Err(error) => Err(error),
    }
}

fn warning(
    namespace: &str,
    pod: &PodReference,
    by: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> Event {
    let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
    let mut hash = DefaultHasher::new();
    (&pod.uid, reason, &message).hash(&mut hash);

    Event {
        metadata: ObjectMeta {
            // Kubernetes names Events `<object>.<16 hex digits>`. A content hash deduplicates them.
            name: Some(format!("{}.{:016x}", pod.name, hash.finish())),
            namespace: Some(namespace.to_owned()),
            ..ObjectMeta::default()
        },
        involved_object: ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(namespace.to_owned()),
            name: Some(pod.name.clone()),
            uid: Some(pod.uid.clone()),
            ..ObjectReference::default()
        },
        type_: Some("Warning".to_owned()),
        reason: Some(reason.to_owned()),
        message: Some(message),
        source: Some(EventSource { component: Some(by.to_owned()), host: None }),
        count: Some(1),
        first_timestamp: Some(Time(now)),
        last_timestamp: Some(Time(now)),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event_for(uid: &str, message: &str) -> Event {
        let pod = PodReference { name: "demo-kube-apiserver-7d9f-x".into(), uid: uid.into() };
        warning("tenants", &pod, "apiserver-supervisor", "Refused", message, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn identical_warnings_share_one_event_name() {
        let name = |event: Event| event.metadata.name.unwrap();
        assert_eq!(name(event_for("1", "no")), name(event_for("1", "no")));
        assert_ne!(name(event_for("1", "no")), name(event_for("1", "still no")));
        assert_ne!(name(event_for("1", "no")), name(event_for("2", "no")));
        assert!(name(event_for("1", "no")).starts_with("demo-kube-apiserver-7d9f-x."));
    }

    #[test]
    fn the_event_refers_to_the_pod_and_truncates_the_message() {
        let event = event_for("1", &"ä".repeat(5000));
        assert!(event.message.unwrap().len() <= 1024);
        assert_eq!(event.involved_object.uid.as_deref(), Some("1"));
        assert_eq!(event.type_.as_deref(), Some("Warning"));
    }
}
