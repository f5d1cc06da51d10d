//! What a Service says about its load balancer. Pure.
//! Refuses what is left in the status of one that is of another type now.

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};

/// Where its load balancer is reached; empty while it has none.
#[must_use]
pub fn load_balancer(service: &Service) -> &[LoadBalancerIngress] {
    let is_one = service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("LoadBalancer");
    let status = service.status.as_ref().filter(|_| is_one);
    status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_deref()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_a_load_balancer_once_is_not_believed() {
        let reached = |type_: Option<&str>| {
            let service = serde_json::json!({
                "spec": { "type": type_ }, "status": { "loadBalancer": { "ingress": [{ "ip": "203.0.113.9" }] } }
            });
            load_balancer(&serde_json::from_value(service).unwrap()).len()
        };
        assert_eq!([Some("LoadBalancer"), Some("ClusterIP"), None].map(reached), [1, 0, 0]);
        assert!(load_balancer(&Service::default()).is_empty());
    }
}
