//! The konnectivity agents, and the permissions of agents and servers.

use base_names::images::KONNECTIVITY_AGENT;
use ipnet::IpNet;
use pki_certificates::identities::KONNECTIVITY_USER;
use serde_json::json;
use supervisor_runtime::config::HostPort;

use super::workload::{SERVICE_ACCOUNT, Workload, existing_if, from_field, service_account};
use crate::node_inputs::NodeObjects;
use crate::rbac::{grant, rule, subject};
use crate::reconcile::desired::{Desired, KUBE_SYSTEM, Resource};

pub(crate) const AGENT: &str = "konnectivity-agent";
const TOKEN_DIRECTORY: &str = "/var/run/secrets/konnectivity";
/// The agent's default health port.
const HEALTH_PORT: u16 = 8093;

/// Returns the servers' roles and bindings, which are deleted if `tunnel` is false. Servers review the
/// agents' tokens, and each holds a Lease by which agents count them.
pub(crate) fn server_permissions(tunnel: bool) -> Vec<Desired> {
    let name = "pilothouse:konnectivity-server";
    let server = [subject("User", KONNECTIVITY_USER)];
    let reviews = rule("authentication.k8s.io", &["tokenreviews"], &["create"]);
    let leases =
        rule("coordination.k8s.io", &["leases"], &["get", "list", "watch", "create", "update", "delete"]);

    let grants = [grant(None, name, &[reviews], &server), grant(KUBE_SYSTEM, name, &[leases], &server)];
    existing_if(tunnel, grants.into_iter().flatten())
}

pub(super) fn agents(objects: &NodeObjects<'_>, api_server: &HostPort) -> Vec<Desired> {
    let enabled = objects.tunnel && objects.settings.addons.konnectivity_agent.enabled;
    let leases = rule("coordination.k8s.io", &["leases"], &["list", "watch"]);
    let mut list = vec![service_account(AGENT)];
    list.extend(grant(
        KUBE_SYSTEM,
        "pilothouse:konnectivity-agent",
        &[leases],
        &[subject("ServiceAccount", AGENT)],
    ));

    match &objects.tunnel_address {
        Some(server) => list.push(daemon_set(objects, api_server, server)),
        // While the servers' address is unknown, the agents are left alone.
        None if enabled => {}
        // The agents are deleted. That needs only the name, so any address can stand in for the server.
        None => list.push(daemon_set(objects, api_server, api_server)),
    }
    existing_if(enabled, list)
}

/// Returns the agents' `DaemonSet`. Agents use the host network and the external addresses, so that
/// `kubectl logs` works while the network plugin or kube-proxy does not.
fn daemon_set(objects: &NodeObjects<'_>, api_server: &HostPort, server: &HostPort) -> Desired {
    let settings = &objects.settings.addons.konnectivity_agent;
    let family =
        if matches!(objects.network.service_subnets.first(), Some(IpNet::V6(_))) { "ipv6" } else { "ipv4" };
    let probe = |path| json!({ "host": "127.0.0.1", "port": HEALTH_PORT, "path": path });
    let token = json!({ "path": "token", "audience": KONNECTIVITY_USER, "expirationSeconds": 3600 });

    let workload = Workload {
        resource: Resource::DaemonSet,
        name: AGENT,
        app: AGENT,
        resources: settings.resources.clone().unwrap_or_default().into(),
        configuration: "",
        spec: json!({
            // An agent is ready with one server. It connects to about one more per second.
            "minReadySeconds": 5,
            "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": "10%" } },
        }),
        pod: json!({
            "hostNetwork": true,
            "dnsPolicy": "Default",
            "priorityClassName": "system-node-critical",
            "tolerations": [{ "operator": "Exists" }],
            // The first SIGTERM only makes an agent drain, so it always uses the whole period.
            "terminationGracePeriodSeconds": 5,
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": 65532,
                "runAsGroup": 65532,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "volumes": [{ "name": "token", "projected": { "sources": [{ "serviceAccountToken": token }] } }],
        }),
        container: json!({
            "image": settings.image.reference(KONNECTIVITY_AGENT.repository, KONNECTIVITY_AGENT.tag),
            "command": ["/proxy-agent"],
            "args": [
                format!("--proxy-server-host={}", server.host),
                format!("--proxy-server-port={}", server.port),
                format!("--ca-cert={SERVICE_ACCOUNT}/ca.crt"),
                format!("--service-account-token-path={TOKEN_DIRECTORY}/token"),
                format!("--agent-identifiers={family}=$(HOST_IP)"),
                "--health-server-host=127.0.0.1",
                // A fixed count is wrong during a rollout. `max` covers an API outage, in which the
                // Leases expire.
                "--count-server-leases",
                "--server-count-source=max",
                // With the default of one hour, a dead server counts as connected. Servers close
                // connections that ping more often than this.
                "--keepalive-time=30s",
                "--sync-interval-cap=5s",
                // The default of 4 logs every packet.
                "--v=1",
            ],
            "env": [
                from_field("HOST_IP", "status.hostIP"),
                { "name": "KUBERNETES_SERVICE_HOST", "value": api_server.host.to_string() },
                { "name": "KUBERNETES_SERVICE_PORT", "value": api_server.port.to_string() },
            ],
            "readinessProbe": { "httpGet": probe("/readyz"), "periodSeconds": 5 },
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "capabilities": { "drop": ["ALL"] },
                "readOnlyRootFilesystem": true,
            },
            "volumeMounts": [{ "name": "token", "mountPath": TOKEN_DIRECTORY, "readOnly": true }],
        }),
    };
    workload.desired(objects, &settings.pod)
}
