//! Implements `pilothouse node-credentials`: issues the certificates and kubeconfigs of a node.
//!
//! The node is enrolled with the certificate authority only while its certificates are issued.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use base_fs::replace_directory;
use base_names::Component;
use pki_authority::authn::{Caller, RegistryError};
use pki_certificates::kubeconfig::{CredentialPaths, portable_key};
use pki_certificates::{Authority, AuthorityClient, Profile, SubjectAltName, identities};
use time::{OffsetDateTime, PrimitiveDateTime};

use crate::local::cluster_name::ClusterName;
use crate::local::paths::{SELF, StatePaths};
use crate::local::plan::Plan;
use crate::local::ports::PortUse;
use crate::local::state_directory::read_manifest;
use crate::terminal::report_expiry;

/// How long the token for the certificate requests is valid. Issuing three certificates takes about
/// a second, and the token is revoked afterward.
const TOKEN_LIFETIME: Duration = Duration::from_secs(120);
/// Largest trust bundle. A real bundle holds at most two CAs.
const MAX_BUNDLE_BYTES: u64 = 256 * 1024;

/// The arguments of `pilothouse node-credentials`.
#[derive(Debug, Clone)]
pub(crate) struct NodeRequest {
    /// The node's name, a lowercase DNS name.
    pub(crate) node: String,
    /// The IP addresses for the node's serving certificate.
    pub(crate) addresses: Vec<IpAddr>,
    /// The HTTPS URL at which the node reaches the API server. Defaults to the advertised address.
    pub(crate) server: Option<String>,
    /// The output directory. It is created, or replaced if it holds only node credentials.
    pub(crate) output: PathBuf,
}

/// The names of the files in the output directory. All have mode 0600.
pub mod node_files {
    /// The kubelet's kubeconfig. It refers to the other files by relative paths.
    pub const KUBELET_KUBECONFIG: &str = "kubelet.kubeconfig";
    /// kube-proxy's kubeconfig. It refers to the other files by relative paths.
    pub const KUBE_PROXY_KUBECONFIG: &str = "kube-proxy.kubeconfig";
    /// The kubelet's client certificate, for the user `system:node:NAME`.
    pub const KUBELET_CLIENT_CERTIFICATE: &str = "kubelet-client.crt";
    /// The key of the kubelet's client certificate.
    pub const KUBELET_CLIENT_KEY: &str = "kubelet-client.key";
    /// The kubelet's `tlsCertFile`.
    pub const KUBELET_SERVING_CERTIFICATE: &str = "kubelet-serving.crt";
    /// The kubelet's `tlsPrivateKeyFile`.
    pub const KUBELET_SERVING_KEY: &str = "kubelet-serving.key";
    /// kube-proxy's client certificate.
    pub const KUBE_PROXY_CLIENT_CERTIFICATE: &str = "kube-proxy-client.crt";
    /// The key of kube-proxy's client certificate.
    pub const KUBE_PROXY_CLIENT_KEY: &str = "kube-proxy-client.key";
    /// The cluster CA bundle, which is also the kubelet's `clientCAFile`.
    pub const CLUSTER_AUTHORITY: &str = "cluster.crt";

    pub(super) const ALL: [&str; 9] = [
        KUBELET_KUBECONFIG,
        KUBE_PROXY_KUBECONFIG,
        KUBELET_CLIENT_CERTIFICATE,
        KUBELET_CLIENT_KEY,
        KUBELET_SERVING_CERTIFICATE,
        KUBELET_SERVING_KEY,
        KUBE_PROXY_CLIENT_CERTIFICATE,
        KUBE_PROXY_CLIENT_KEY,
        CLUSTER_AUTHORITY,
    ];
}

/// The names of a certificate's file and of its key's file.
#[derive(Clone, Copy)]
struct LeafFiles {
    certificate: &'static str,
    key: &'static str,
}

const KUBELET_CLIENT: LeafFiles =
    LeafFiles { certificate: node_files::KUBELET_CLIENT_CERTIFICATE, key: node_files::KUBELET_CLIENT_KEY };
const KUBELET_SERVING: LeafFiles =
    LeafFiles { certificate: node_files::KUBELET_SERVING_CERTIFICATE, key: node_files::KUBELET_SERVING_KEY };
const KUBE_PROXY_CLIENT: LeafFiles = LeafFiles {
    certificate: node_files::KUBE_PROXY_CLIENT_CERTIFICATE,
    key: node_files::KUBE_PROXY_CLIENT_KEY,
};

/// Requests a node's certificates from the running control plane and writes them to a directory.
pub(crate) async fn node_credentials(
    paths: &StatePaths,
    name: &ClusterName,
    request: &NodeRequest,
) -> Result<()> {
    let manifest = read_manifest(paths, name)?;
    let plan = Plan::recorded(&manifest, paths);
    let caller = caller(&plan, request)?;
    check_output(&request.output)?;

    let token_file = paths.caller_token(&caller.instance);
    let enrollment = TemporaryEnrollment::new(paths, &caller.instance);
    let now = OffsetDateTime::now_utc();
    pki_authority::authn::enroll(&paths.callers(), &caller, &token_file, now, TOKEN_LIFETIME)?;

    let internal_bundle = paths.trust().join(Authority::Internal.bundle());
    let client = AuthorityClient::new(&authority_url(&plan), &token_file, internal_bundle);
    let issued = issue_certificates(&client, &caller.instance).await;
    // The token is revoked whether or not the certificates were issued.
    enrollment.revoke()?;
    let Issued { files: mut contents, expires } = issued?;

    let bundle = base_fs::read_limited(&paths.trust().join(Authority::Cluster.bundle()), MAX_BUNDLE_BYTES)?;
    contents.push((node_files::CLUSTER_AUTHORITY.to_owned(), bundle));

    let server = match (&request.server, manifest.settings.advertised()) {
        (Some(given), _) => given.clone(),
        (None, Some(address)) => format!("https://{address}"),
        (None, None) => plan.server.clone(),
    };
    contents.extend(kubeconfigs(name, &server, &caller.instance));

    replace_directory(&request.output, &contents)?;
    report_expiry("the first of the certificates", expires);
    Ok(())
}

/// Revokes a caller and removes its token on drop, so that an interrupt also cleans up.
struct TemporaryEnrollment {
    callers: PathBuf,
    instance: String,
    token_directory: PathBuf,
}

impl TemporaryEnrollment {
    fn new(paths: &StatePaths, instance: &str) -> Self {
        Self {
            callers: paths.callers(),
            instance: instance.to_owned(),
            token_directory: paths.instance(instance),
        }
    }

    /// Revokes the caller and reports a failure, which `drop` cannot do.
    fn revoke(self) -> Result<(), RegistryError> {
        pki_authority::authn::unenroll(&self.callers, &self.instance)
    }
}

impl Drop for TemporaryEnrollment {
    fn drop(&mut self) {
        // If this fails, the token still expires after `TOKEN_LIFETIME`.
        let _ = pki_authority::authn::unenroll(&self.callers, &self.instance);
        let _ = std::fs::remove_dir_all(&self.token_directory);
    }
}

/// Validates the node's name, and returns the identity under which the node is enrolled.
fn caller(plan: &Plan, request: &NodeRequest) -> Result<Caller> {
    let name = request.node.clone();
    match name.parse() {
        Ok(SubjectAltName::Dns(parsed)) if parsed == name => {}
        _ => bail!("invalid node name {name:?}: use lowercase letters, digits, - and ."),
    }

    // Enrolling this name would replace the instance's token.
    if name == SELF || plan.instances.iter().any(|instance| instance.name == name) {
        bail!("{name:?} is an instance of this control plane; choose another node name");
    }

    let names = request.addresses.iter().copied().map(SubjectAltName::Ip).collect();
    Ok(Caller { component: Component::Node, instance: name, names })
}

/// Fails if replacing `output` would delete anything but node credentials.
fn check_output(output: &Path) -> Result<()> {
    if output.exists() && !output.join(node_files::KUBELET_KUBECONFIG).is_file() {
        bail!("{} exists and holds no node credentials; name a new directory", output.display());
    }

    // A directory that does not exist yet has nothing to lose.
    let Ok(entries) = std::fs::read_dir(output) else { return Ok(()) };

    // A user might store the kubelet's configuration in the same directory.
    for entry in entries.flatten() {
        let file = entry.file_name().to_string_lossy().into_owned();
        if !node_files::ALL.contains(&file.as_str()) {
            bail!(
                "{} also holds {file}, which would be lost; move it, or name another directory",
                output.display()
            );
        }
    }
    Ok(())
}

/// Returns the URL of the certificate authority, which every plan includes.
pub(crate) fn authority_url(plan: &Plan) -> String {
    let authority = plan
        .instances
        .iter()
        .find(|instance| instance.component == Component::CertificateAuthority)
        .map(|instance| instance.listener(PortUse::Secure).to_string());
    format!("https://{}", authority.unwrap_or_default())
}

/// A node's certificates and keys.
struct Issued {
    /// The name and content of each file.
    files: Vec<(String, Vec<u8>)>,
    /// The earliest end of a certificate's validity.
    expires: OffsetDateTime,
}

/// Requests the node's three certificates.
async fn issue_certificates(client: &AuthorityClient, node: &str) -> Result<Issued> {
    let mut contents = Vec::new();
    let mut expires = PrimitiveDateTime::MAX.assume_utc();
    for (profile, files) in [
        (Profile::NodeClient, KUBELET_CLIENT),
        (Profile::NodeServing, KUBELET_SERVING),
        (Profile::KubeProxyClient, KUBE_PROXY_CLIENT),
    ] {
        let leaf = client.issue(profile).await.with_context(|| {
            format!(
                "cannot get the {profile} certificate for {node}; check that the control plane is running"
            )
        })?;
        expires = expires.min(leaf.not_after);
        contents.push((files.certificate.to_owned(), leaf.certificate_pem.into_bytes()));
        contents.push((files.key.to_owned(), portable_key(leaf.key_pem.as_bytes())));
    }
    Ok(Issued { files: contents, expires })
}

/// Returns the file name and content of the kubeconfigs for the kubelet and for kube-proxy.
fn kubeconfigs(name: &ClusterName, server: &str, node: &str) -> [(String, Vec<u8>); 2] {
    let node_user = format!("{}{node}", identities::NODE_USER_PREFIX);
    let kubelet = render_kubeconfig(name, server, &node_user, KUBELET_CLIENT);
    let kube_proxy = render_kubeconfig(name, server, identities::KUBE_PROXY_USER, KUBE_PROXY_CLIENT);
    [
        (node_files::KUBELET_KUBECONFIG.to_owned(), kubelet),
        (node_files::KUBE_PROXY_KUBECONFIG.to_owned(), kube_proxy),
    ]
}

fn render_kubeconfig(name: &ClusterName, url: &str, user: &str, files: LeafFiles) -> Vec<u8> {
    let paths = CredentialPaths {
        certificate_authority: Path::new(node_files::CLUSTER_AUTHORITY),
        client_certificate: Path::new(files.certificate),
        client_key: Path::new(files.key),
    };
    let server = pki_certificates::kubeconfig::Server { url, name: None };
    pki_certificates::kubeconfig::render_with_files(name.as_str(), server, user, &paths).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(node: &str) -> NodeRequest {
        NodeRequest {
            node: node.to_owned(),
            addresses: vec!["192.0.2.7".parse().unwrap()],
            server: None,
            output: PathBuf::new(),
        }
    }

    fn plan() -> Plan {
        Plan::recorded(&crate::local::Manifest::example(), &StatePaths::new("/state".into()))
    }

    #[test]
    fn invalid_names_and_instance_names_are_rejected() {
        for taken in ["etcd-0", "kube-apiserver-1", SELF] {
            let error = caller(&plan(), &request(taken)).unwrap_err().to_string();
            assert!(error.contains("is an instance of this control plane"), "{error}");
        }
        for wrong in ["Node-1", "a/b", "..", "192.0.2.7", ""] {
            let error = caller(&plan(), &request(wrong)).unwrap_err().to_string();
            assert!(error.starts_with("invalid node name"), "{error}");
        }
        let known = caller(&plan(), &request("node-1.example")).unwrap();
        assert_eq!(known.component, Component::Node);
        assert_eq!(known.names, ["192.0.2.7".parse().unwrap()]);
    }

    #[test]
    fn an_interrupted_request_revokes_the_caller() {
        let directory = tempfile::tempdir().unwrap();
        let paths = StatePaths::new(directory.path().join("state"));
        let caller = caller(&plan(), &request("node-1")).unwrap();
        let token = paths.caller_token("node-1");
        let left = TemporaryEnrollment::new(&paths, "node-1");
        let now = OffsetDateTime::now_utc();
        pki_authority::authn::enroll(&paths.callers(), &caller, &token, now, TOKEN_LIFETIME).unwrap();
        assert!(token.exists());

        drop(left);
        assert_eq!(std::fs::read_dir(paths.callers()).unwrap().count(), 0);
        assert!(!token.exists());
    }

    #[test]
    fn a_directory_with_other_files_is_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        assert!(
            check_output(directory.path()).unwrap_err().to_string().contains("holds no node credentials")
        );
        base_fs::write_private(&directory.path().join(node_files::KUBELET_KUBECONFIG), b"{}").unwrap();
        check_output(directory.path()).unwrap();
        check_output(&directory.path().join("absent")).unwrap();
        base_fs::write_private(&directory.path().join("kubelet.yaml"), b"{}").unwrap();
        let error = check_output(directory.path()).unwrap_err().to_string();
        assert!(error.contains("also holds kubelet.yaml"), "{error}");
    }
}
