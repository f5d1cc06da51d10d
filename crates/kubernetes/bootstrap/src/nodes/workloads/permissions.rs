//! Asks the API server whether the controllers may take the steps from a Deployment to a scheduled Pod.

use http::Method;
use kube::Client;
use pki_certificates::identities::{CONTROLLER_MANAGER_USER, SCHEDULER_USER};
use serde_json::{Value, json};

use crate::bounded::{self, Projection};

const REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

/// A permission that a default role of Kubernetes grants. The source is
/// `plugin/pkg/auth/authorizer/rbac/bootstrappolicy` in Kubernetes.
struct Permission {
    user: &'static str,
    /// The name of the `ClusterRole`, and of its binding.
    role: &'static str,
    verb: &'static str,
    group: &'static str,
    resource: &'static str,
}

/// One permission of each role that a Deployment needs. That is enough, because a role is usually
/// emptied or unbound as a whole.
const REQUIRED: [Permission; 4] = [
    Permission {
        user: CONTROLLER_MANAGER_USER,
        role: "system:kube-controller-manager",
        verb: "watch",
        group: "apps",
        resource: "deployments",
    },
    Permission {
        user: "system:serviceaccount:kube-system:deployment-controller",
        role: "system:controller:deployment-controller",
        verb: "create",
        group: "apps",
        resource: "replicasets",
    },
    Permission {
        user: "system:serviceaccount:kube-system:replicaset-controller",
        role: "system:controller:replicaset-controller",
        verb: "create",
        group: "",
        resource: "pods",
    },
    Permission {
        user: SCHEDULER_USER,
        role: "system:kube-scheduler",
        verb: "create",
        group: "",
        resource: "pods/binding",
    },
];

/// Describes the first permission that is missing.
pub(super) async fn first_denial(client: &Client) -> kube::Result<Option<String>> {
    let fields = Projection::new(&["status.allowed"], 8192);
    for permission in &REQUIRED {
        let review = permission.review().to_string();
        let request = bounded::request(Method::POST, REVIEWS, "application/json", review)?;
        let response = bounded::send(client, request, &fields).await?;

        if response.value["status"]["allowed"] == false {
            let Permission { user, role, verb, resource, .. } = permission;
            let name = user.rsplit(':').next().unwrap_or(user);
            return Ok(Some(format!(
                "Deployments get no running Pods, because {name} is forbidden to {verb} {resource}; \
                 ClusterRole {role} or its binding was changed or deleted"
            )));
        }
    }
    Ok(None)
}

impl Permission {
    fn review(&self) -> Value {
        // The API server does not add a user's groups to a review.
        let mut groups = vec!["system:authenticated"];
        if self.user.starts_with("system:serviceaccount:") {
            groups.extend(["system:serviceaccounts", "system:serviceaccounts:kube-system"]);
        }

        let (resource, subresource) = self.resource.split_once('/').unwrap_or((self.resource, ""));
        let attributes = json!({
            "verb": self.verb, "group": self.group, "resource": resource, "subresource": subresource,
        });
        json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SubjectAccessReview",
            "spec": { "user": self.user, "groups": groups, "resourceAttributes": attributes },
        })
    }
}
