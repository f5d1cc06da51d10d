//! The proxy on each node through which Pods reach an API behind a shared router
//! (`docs/design/nodes.md#load-balancers`).
//!
//! Every node has the same address on its loopback interface, which is the only endpoint of the
//! `kubernetes` Service. The proxy wraps each connection to it in TLS with a host name.

use std::net::Ipv4Addr;

use base_names::images::HAPROXY;
use base_names::ports::KUBE_APISERVER;
use base_names::timings::Keepalive;
use serde_json::{Value, json};
use supervisor_runtime::config::HostPort;
use supervisor_runtime::config::nodes::Scheduling;
use supervisor_runtime::config::process::ProxyAddresses;

use super::workload::{Workload, existing_if, service_account};
use crate::node_inputs::NodeObjects;
use crate::reconcile::desired::{Desired, KUBE_SYSTEM, Resource, object};

const NAME: &str = "apiserver-proxy";
const DIRECTORY: &str = "/etc/apiserver-proxy";
const ROOT: u32 = 0;
const NON_ROOT: u32 = 65532;
/// A shell script that adds the address `$0` to the loopback interface, unless it is there. The address
/// is never removed, because the next Pod starts before this one stops.
const ADD_ADDRESS: &str = r#"[ -n "`ip address show dev lo to $0`" ] || ip address add $0 dev lo scope host"#;

pub(super) fn desired(objects: &NodeObjects<'_>, api_server: &HostPort) -> Vec<Desired> {
    let given = objects.settings.advertise.api_server_proxy.as_ref();
    // Without addresses the proxy is off, and its objects are deleted. A deletion needs only their
    // names, so placeholders are enough to build them.
    let unused = ProxyAddresses { address: api_server.clone(), node_address: Ipv4Addr::UNSPECIFIED.into() };
    let addresses = given.unwrap_or(&unused);

    let file = configuration(addresses);
    let map = object(Resource::ConfigMap, KUBE_SYSTEM, NAME, json!({ "data": { "haproxy.cfg": file } }));
    existing_if(given.is_some(), [service_account(NAME), map, daemon_set(objects, addresses, &file)])
}

/// Returns the content of `haproxy.cfg`.
fn configuration(addresses: &ProxyAddresses) -> String {
    let node_address = addresses.node_address;
    let Keepalive { idle_seconds, timeout_seconds } = Keepalive::API_CLIENT;

    // HAProxy 2.6 accepts tcp-ut in `default-server`, but does not apply it.
    let http2_servers = servers(addresses, &format!(" tcp-ut {}s", Keepalive::API_CLIENT.total_seconds()));
    let http1_servers = servers(addresses, "");

    format!(
        "global
  maxconn 4000
  nbthread 1
  log stdout format short daemon
resolvers node
  parse-resolv-conf
  timeout resolve 10s
  timeout retry 5s
defaults
  mode tcp
  log global
  option tcplog
  option dontlog-normal
  retries 3
  option redispatch 1
  timeout connect 3s
  # Watches and exec sessions can be idle for hours. Keepalives find the dead ones.
  timeout client 24h
  timeout server 24h
  timeout client-fin 30s
  option tcpka
  clitcpka-idle 30s
  srvtcpka-idle {idle_seconds}s
  srvtcpka-intvl 1s
  srvtcpka-cnt {timeout_seconds}
frontend kubernetes
  bind {node_address}:{KUBE_APISERVER}
  tcp-request inspect-delay 5s
  tcp-request content accept if {{ req.ssl_hello_type 1 }}
  use_backend http2 if {{ req.ssl_alpn h2 }}
  default_backend http1
backend http2
  # TCP sends no keepalives while data is unacknowledged. tcp-ut covers that time.
  {http2_servers}
backend http1
  # tcp-ut would close an exec session whose command is slow to read its input.
  {http1_servers}
"
    )
}

/// Returns the servers of a backend. `options` is appended to the line of each server.
fn servers(ProxyAddresses { address, node_address }: &ProxyAddresses, options: &str) -> String {
    let host = &address.host;
    let family = if node_address.is_ipv4() { "ipv4" } else { "ipv6" };
    format!(
        "# This TLS layer only carries the host name. The Pod verifies the API server in its own.
  default-server ssl verify none sni str({host})
  server-template dns 4 {address} resolvers node resolve-prefer {family} init-addr none{options}
  # The address at startup, for a DNS outage or a name in /etc/hosts.
  server startup {address} init-addr libc,none backup{options}"
    )
}

fn security_context(user: u32, capabilities: &Value) -> Value {
    json!({
        "runAsUser": user,
        "runAsGroup": user,
        "allowPrivilegeEscalation": false,
        "capabilities": capabilities,
        "readOnlyRootFilesystem": true,
    })
}

/// Returns the proxy's `DaemonSet`. The host network lets the proxy start before the network
/// plugin, which needs the API.
fn daemon_set(objects: &NodeObjects<'_>, addresses: &ProxyAddresses, configuration: &str) -> Desired {
    let settings = &objects.settings.addons.api_server_proxy;
    let image = settings.image.reference(HAPROXY.repository, HAPROXY.tag);
    let resources: Value = settings.resources.clone().unwrap_or_default().into();

    let workload = Workload {
        resource: Resource::DaemonSet,
        name: NAME,
        app: NAME,
        resources: resources.clone(),
        configuration,
        // `minReadySeconds` stands in for a readiness probe. The old and the new Pod share the port
        // during a rollout, so a probe could not tell them apart.
        spec: json!({
            "minReadySeconds": 10,
            "updateStrategy": {
                "type": "RollingUpdate",
                "rollingUpdate": { "maxUnavailable": 0, "maxSurge": "10%" },
            },
        }),
        pod: json!({
            "hostNetwork": true,
            "dnsPolicy": "Default",
            "automountServiceAccountToken": false,
            "priorityClassName": "system-node-critical",
            "tolerations": [{ "operator": "Exists" }],
            "securityContext": { "seccompProfile": { "type": "RuntimeDefault" } },
            "initContainers": [{
                "name": "add-address",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "command": ["sh", "-c", ADD_ADDRESS, addresses.node_address],
                "resources": resources,
                "securityContext": security_context(ROOT, &json!({ "drop": ["ALL"], "add": ["NET_ADMIN"] })),
            }],
            "volumes": [{ "name": "configuration", "configMap": { "name": NAME } }],
        }),
        container: json!({
            "image": image,
            "command": ["haproxy", "-W", "-db", "-f", format!("{DIRECTORY}/haproxy.cfg")],
            "securityContext": security_context(NON_ROOT, &json!({ "drop": ["ALL"] })),
            "volumeMounts": [{ "name": "configuration", "mountPath": DIRECTORY, "readOnly": true }],
        }),
    };

    // A new hash of the CA bundle restarts the Pods. The proxy reads no bundle, so it gets a constant,
    // and keeps its connections during a rotation.
    workload.desired(
        &NodeObjects { pod_bundle_hash: "unused".to_owned(), ..objects.clone() },
        &Scheduling::default(),
    )
}
