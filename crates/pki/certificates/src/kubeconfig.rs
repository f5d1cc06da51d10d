//! Renders kubeconfigs. No I/O.
//!
//! Component kubeconfigs refer to files, because client-go reloads files but never embedded data.
//! Admin kubeconfigs embed their credentials, so that they can be copied to another machine.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The PEM files that a component's kubeconfig refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CredentialPaths<'a> {
    /// The trust bundle that verifies the API server.
    pub certificate_authority: &'a Path,
    /// The client certificate.
    pub client_certificate: &'a Path,
    /// The client's private key.
    pub client_key: &'a Path,
}

/// The API server that a component connects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Server<'a> {
    /// An HTTPS URL.
    pub url: &'a str,
    /// The name to verify in the server's certificate, if it differs from the URL's host.
    pub name: Option<&'a str>,
}

/// The PEM certificates embedded in a kubeconfig.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EmbeddedCertificates {
    /// The trust bundles that verify API servers.
    pub authorities: Vec<Vec<u8>>,
    /// The client certificates.
    pub clients: Vec<Vec<u8>>,
}

/// Renders a kubeconfig that refers to files.
///
/// The output is JSON, which is valid YAML and keeps the YAML serializer out of the supervisors.
/// Paths should be absolute: client-go resolves relative paths against the kubeconfig's directory.
#[must_use]
pub fn render_with_files(
    cluster_name: &str,
    server: Server<'_>,
    user: &str,
    paths: &CredentialPaths<'_>,
) -> String {
    let mut cluster = json!({
        "server": server.url,
        "certificate-authority": paths.certificate_authority.to_string_lossy(),
    });
    if let Some(name) = server.name {
        cluster["tls-server-name"] = json!(name);
    }
    let credentials = json!({
        "client-certificate": paths.client_certificate.to_string_lossy(),
        "client-key": paths.client_key.to_string_lossy(),
    });
    format!("{:#}\n", document(cluster_name, &cluster, user, &credentials))
}

/// Renders a YAML kubeconfig with embedded PEM data. It contains a private key, so store it with
/// mode 0600.
#[must_use]
pub fn render_embedded(
    cluster_name: &str,
    server: &str,
    user: &str,
    authority_pem: &[u8],
    certificate_pem: &[u8],
    key_pem: &[u8],
) -> String {
    let cluster = json!({ "server": server, "certificate-authority-data": STANDARD.encode(authority_pem) });
    let credentials = json!({
        "client-certificate-data": STANDARD.encode(certificate_pem),
        "client-key-data": STANDARD.encode(key_pem),
    });
    // Keep each value on one line, as kubectl does. `embedded_certificates` depends on that.
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    // Serializing strings, lists and maps cannot fail.
    serde_saphyr::to_string_with_options(&document(cluster_name, &cluster, user, &credentials), options)
        .unwrap_or_default()
}

/// Extracts the certificates from a kubeconfig written by [`render_embedded`], kubectl or kubeadm.
/// All three write each value on one line.
#[must_use]
pub fn embedded_certificates(kubeconfig: &str) -> EmbeddedCertificates {
    let mut found = EmbeddedCertificates::default();
    let decode = |data: &str| STANDARD.decode(data.trim().trim_matches('"')).ok();
    for line in kubeconfig.lines() {
        let entry = line.trim_start_matches(['-', ' ']);
        if let Some(data) = entry.strip_prefix("certificate-authority-data:") {
            found.authorities.extend(decode(data));
        } else if let Some(data) = entry.strip_prefix("client-certificate-data:") {
            found.clients.extend(decode(data));
        }
    }
    found
}

fn document(cluster_name: &str, cluster: &Value, user: &str, credentials: &Value) -> Value {
    let context = format!("{user}@{cluster_name}");
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{ "name": cluster_name, "cluster": cluster }],
        "users": [{ "name": user, "user": credentials }],
        "contexts": [{ "name": context, "context": { "cluster": cluster_name, "user": user } }],
        "current-context": context,
    })
}

/// The sequence number of an admin kubeconfig, or `None` for any other text.
#[must_use]
pub fn admin_number(kubeconfig: &str) -> Option<u64> {
    let certificates = embedded_certificates(kubeconfig).clients;
    let info = crate::CertificateInfo::parse(certificates.first()?, None, None).ok()?;
    crate::identities::administrators_number(&info.contents.organization?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn component_kubeconfig_refers_to_files() {
        let paths = CredentialPaths {
            certificate_authority: Path::new("/run/pilothouse/trust/cluster.crt"),
            client_certificate: Path::new("/run/pilothouse/certificates/scheduler-client/tls.crt"),
            client_key: Path::new("/run/pilothouse/certificates/scheduler-client/tls.key"),
        };
        let server = Server { url: "https://127.0.0.1:6443", name: None };
        let text = render_with_files("one", server, "system:kube-scheduler", &paths);
        insta::assert_snapshot!(text);
        let named = Server { name: Some("demo-kube-apiserver.n.svc"), ..server };
        let text = render_with_files("one", named, "system:kube-scheduler", &paths);
        assert!(text.contains(r#""tls-server-name": "demo-kube-apiserver.n.svc""#), "{text}");
    }

    #[test]
    fn admin_kubeconfig_embeds_credentials() {
        let text = render_embedded(
            "pilothouse",
            "https://127.0.0.1:6443",
            "pilothouse-administrator",
            b"the authority",
            b"the certificate",
            b"the key",
        );
        insta::assert_snapshot!(text);
    }

    #[test]
    fn ambiguous_yaml_scalars_are_quoted() {
        let text = render_embedded("true", "https://[::1]:6443", "12", b"", b"", b"");
        insta::assert_snapshot!(text);
        // client-go reads YAML 1.1, which has more booleans and number formats than YAML 1.2.
        let booleans = ["true", "NO", "no", "yes", "on", "off", "y", "n"];
        let others = ["null", "123", "010", "0x1f", "1e3", "", "a: b", "a:", "- a", "a #b", "say \"hi\"\n"];
        for name in booleans.into_iter().chain(others) {
            let text = render_embedded(name, "https://one", "me", b"", b"", b"");
            assert!(text.contains("    cluster: \"") || text.contains("    cluster: '"), "{name}: {text}");
        }
    }

    #[test]
    fn embedded_certificates_round_trip() {
        let (authority, certificate) = (b"the authority".repeat(500), b"the certificate".repeat(500));
        let text = render_embedded("one", "https://one", "me", &authority, &certificate, b"the key");
        let found = embedded_certificates(&text);
        assert_eq!(found.authorities, [authority]);
        assert_eq!(found.clients, [certificate]);
        assert_eq!(embedded_certificates("client-certificate-data: ???\n"), EmbeddedCertificates::default());
    }

    proptest! {
        #[test]
        fn any_name_round_trips(name: String) {
            let text = render_embedded(&name, "https://one", "me", b"", b"", b"");
            let parsed: Value = serde_saphyr::from_str(&text).unwrap();
            prop_assert_eq!(&parsed["clusters"][0]["name"], &name);
        }
    }
}
