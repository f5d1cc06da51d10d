//! Direct access to the etcd members: their URLs, ports and credentials.

use std::collections::BTreeMap;
use std::path::Path;

use base_process::Spawn;
use net::tls::{TlsFiles, etcd_client};

use crate::{Instance, component};

/// The client URL of each member, by name.
///
/// # Panics
/// If a member is not running.
#[must_use]
pub fn client_urls(instances: &[Instance]) -> BTreeMap<String, String> {
    flags(instances, "advertise-client-urls")
}

/// The peer port of each member, by name.
///
/// # Panics
/// If a member is not running.
#[must_use]
pub fn peer_ports(instances: &[Instance]) -> BTreeMap<String, u16> {
    let port = |url: String| url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    flags(instances, "listen-peer-urls").into_iter().map(|(name, url)| (name, port(url))).collect()
}

/// The value of a flag on each running member, by name.
fn flags(instances: &[Instance], flag: &str) -> BTreeMap<String, String> {
    let members = instances.iter().filter(|instance| instance.component == "etcd");
    let value = |member: &Instance| member.child_flag(flag).expect("every member has this flag");
    members.map(|member| (member.name.clone(), value(member))).collect()
}

/// The client credentials of a member's supervisor. Use them promptly, since they are renewed
/// often.
pub(crate) fn credentials(state: &Path, member: &str) -> TlsFiles {
    let runtime = state.join("instances").join(member).join("runtime");
    let certificate_dir = runtime.join("certificates/etcd-member-client");
    TlsFiles {
        authority: runtime.join("trust/etcd.crt"),
        certificate: certificate_dir.join("tls.crt"),
        key: certificate_dir.join("tls.key"),
    }
}

/// Whether a member knows a leader, which may be itself.
///
/// # Errors
/// If the status request fails.
pub async fn knows_a_leader(state: &Path, member: &str, url: &str) -> Result<bool, String> {
    let client = etcd_client(&[url.to_owned()], &credentials(state, member)).await;
    let mut client = client.map_err(|error| error.to_string())?;
    client.status().await.map(|status| status.leader() != 0).map_err(|error| error.to_string())
}

/// etcdctl with the credentials of that member, for these endpoints.
pub(crate) fn etcdctl(state: &Path, member: &str, endpoints: &str) -> Spawn {
    let TlsFiles { authority, certificate, key } = credentials(state, member);
    Spawn::new(component("etcdctl"))
        .arguments([format!("--endpoints={endpoints}")])
        .arguments([format!("--cacert={}", authority.display())])
        .arguments([format!("--cert={}", certificate.display()), format!("--key={}", key.display())])
        .allow_any_thread()
}
