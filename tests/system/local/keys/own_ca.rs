//! Runs control planes with CAs and keys that OpenSSL created, and checks them with OpenSSL.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use base_process::{ChildExit, Spawn, capture};
use k8s_openapi::api::core::v1::ConfigMap;
use pki_authority::{AuthorityKeys, ImportedKeys, Lifetimes, ServedNames, Signer};
use pki_certificates::kubeconfig::embedded_certificates;
use pki_certificates::{Authority, CertificateInfo, NamingSettings, Profile, Requester};
use tempfile::TempDir;
use test_harness::{LocalPlane, SMALLEST, client, create_token, eventually, worker_tool};
use time::OffsetDateTime;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Covers the restarts, a minute for certificate reloads, and twice the overlap.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(420);
const P256: &str = "ecparam -genkey -name prime256v1";

/// A directory of keys and certificates.
struct Pki(TempDir);

impl Pki {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        base_fs::write_private(Path::new(&self.path(name)), content.as_ref()).unwrap();
    }

    async fn shell(&self, line: &str) -> Result<String, String> {
        let spawn =
            Spawn::new("/bin/sh").arguments(["-ec", &format!("cd {}; exec 2>&1; {line}", self.path(""))]);
        let ran = capture(&spawn.allow_any_thread(), TIMEOUT).await.unwrap();
        let output = String::from_utf8_lossy_owned(ran.stdout);
        if ran.exit == ChildExit::Exited(0) { Ok(output) } else { Err(output) }
    }

    async fn create(&self, name: &str, key: &str, options: &str) {
        let request = format!("openssl req -x509 -days 900 -key {name}.key -out {name}.crt {options}");
        self.shell(&format!("openssl {key} > {name}.key; {request}")).await.unwrap();
    }

    /// Returns the entry of `acceptedChanges` for an intermediate CA.
    async fn consent(&self, name: &str) -> String {
        let hash = self.shell(&format!("openssl pkey -in {name}.key -pubout -outform DER | sha256sum")).await;
        format!("intermediate-ca/{:.32}", hash.unwrap())
    }

    /// Sends a request with OpenSSL, which needs a chain up to a root, as in Python and Node.js.
    async fn get(&self, plane: &LocalPlane, trusted: &[u8], options: &str) -> Result<String, String> {
        self.write("trusted.crt", trusted);
        self.shell(&format!(
            "printf 'GET /api HTTP/1.0\\r\\n\\r\\n' | openssl s_client -quiet -verify_return_error \
             -connect 127.0.0.1:{} -CAfile trusted.crt {options}",
            plane.port()
        ))
        .await
    }
}

async fn entry(plane: &LocalPlane, namespace: &str, name: &str, key: &str) -> String {
    let maps = kube::Api::<ConfigMap>::namespaced(client(&plane.kubeconfig()).await, namespace);
    eventually(name, TIMEOUT, async || maps.get(name).await).await.data.unwrap().remove(key).unwrap()
}

fn kubeconfig_ca(plane: &LocalPlane) -> Vec<u8> {
    embedded_certificates(&std::fs::read_to_string(plane.kubeconfig()).unwrap()).authorities.remove(0)
}

async fn assert_only_clients_trust_the_root(plane: &LocalPlane, pki: &Pki, namespace: &str) {
    create_token(&client(&plane.kubeconfig()).await, namespace, "worker").await;
    let for_pods = entry(plane, namespace, "kube-root-ca.crt", "ca.crt").await.into_bytes();
    for trusted in [for_pods, kubeconfig_ca(plane)] {
        for (signer, status) in
            [("own", "200 OK"), ("root", "401 Unauthorized"), ("sibling", "401 Unauthorized")]
        {
            let options = format!("-cert by-{signer}.crt -key by-{signer}.key -cert_chain {signer}.crt");
            let response = pki.get(plane, &trusted, &options).await.unwrap();
            assert!(response.contains(status), "{signer}: {response}");
        }
    }
    // Kubelets and extension API servers authenticate their clients with these.
    let for_nodes = entry(plane, "kube-public", "cluster-info", "kubeconfig").await;
    assert_eq!(embedded_certificates(&for_nodes).authorities, [pki.read("own.crt").into_bytes()]);
    let delegated = entry(plane, "kube-system", "extension-apiserver-authentication", "client-ca-file").await;
    assert_eq!(delegated, pki.read("own.crt"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_intermediate_ca_keeps_its_chain_through_a_restore_until_it_is_rotated() {
    let pki = Pki::new();
    let by = |signer: &str, subject: &str| format!("-CA {signer}.crt -CAkey {signer}.key -subj {subject}");
    pki.create("root", P256, "-subj /CN=root").await;
    pki.create("own", "genrsa 2048", &by("root", "/CN=own")).await;
    pki.create("sibling", P256, &by("root", "/CN=sibling")).await;
    for signer in ["root", "own", "sibling"] {
        pki.create(&format!("by-{signer}"), P256, &by(signer, "/CN=user")).await;
    }
    pki.shell("cat own.crt root.crt > ca.crt; cp own.key ca.key").await.unwrap();
    pki.write("identity", pki_age::Identity::text_from_seed(&[7; 32]));
    let recipient = pki.read("identity").parse::<pki_age::Identity>().unwrap().recipient().to_string();
    let (store, identity) = (pki.path("backup"), pki.path("identity"));
    let common = [
        "--set=nodes.joinAddress=localhost:6443",
        "--set=certificateAuthority.rotation.certificateAuthorityOverlap=1s",
    ];
    let ready = async |more: &[&str]| LocalPlane::ready(&[&SMALLEST[..], &common, more].concat()).await;

    let backup = format!("--set=backup.url={store},backup.recipients={{{recipient}}}");
    let (import, entry) = (format!("--set=import.directory={}", pki.path("")), pki.consent("own").await);
    let for_sibling = format!("--set=acceptedChanges={{{}}}", pki.consent("sibling").await);
    let rejected = [&SMALLEST[..], &[import.as_str(), &for_sibling]].concat();
    LocalPlane::planned(&rejected).assert_start_fails(&["is not self-signed", &entry]).await;
    let plane = ready(&[&import, &backup, &format!("--set=acceptedChanges={{{entry}}}")]).await;
    assert_only_clients_trust_the_root(&plane, &pki, "imported").await;
    let (code, _, error) = plane.command(&["backup", "create"]).await;
    assert_eq!(code, 0, "{error}");
    drop(plane);

    println!("the restore");
    let plane = ready(&[&format!("--set=restore.url={store},restore.identityFile={identity}")]).await;
    assert_only_clients_trust_the_root(&plane, &pki, "restored").await;

    println!("the rotation");
    assert_eq!(plane.command(&["rotate", "certificate-authorities"]).await.0, 0);
    eventually("the rotation is complete", ROTATION_TIMEOUT, async || {
        let rotations = plane.rotations().await;
        let has_root = String::from_utf8(kubeconfig_ca(&plane)).unwrap().contains(&pki.read("root.crt"));
        // The status lists no rotations if the certificate authority responds late.
        let is_complete = rotations.get("certificate-authorities").is_some_and(|it| !it.in_progress);
        if is_complete && !has_root { Ok(()) } else { Err(rotations) }
    })
    .await;
    eventually("OpenSSL trusts the new CA", TIMEOUT, async || {
        pki.get(&plane, &kubeconfig_ca(&plane), "").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_control_plane_runs_with_an_unusual_ca_unless_its_names_are_forbidden() {
    let pki = Pki::new();
    let directory = format!("import.directory={}", pki.path(""));
    let arguments = [&SMALLEST[..], &["--set", &directory]].concat();
    pki.create("ca", "genrsa 2048", "-subj /CN=ca -addext 'nameConstraints=permitted;DNS:example.com'").await;
    LocalPlane::planned(&arguments).assert_start_fails(&["name constraints", "kubernetes.default.svc"]).await;

    let options = "-subj /DC=com/DC=example/OU=a+OU=b/CN=k8s-CA -addext subjectAltName=email:pki@example.com \
                   -addext 'nameConstraints=excluded;DNS:example.com'";
    pki.create("ca", "ecparam -genkey -name secp521r1", options).await;
    pki.create("sa", "ecparam -genkey -name secp384r1", "-subj /CN=unused").await;
    let plane = LocalPlane::ready(&arguments).await;
    create_token(&client(&plane.kubeconfig()).await, "shop", "worker").await;
    pki.get(&plane, &kubeconfig_ca(&plane), "").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_kubeadm_accepts_sign_valid_certificates_or_get_a_remedy() {
    const PLAIN: &str = "-subj /CN=ca";
    for (key, options, rejection) in [
        ("genrsa -traditional 2048", "-subj /DC=com/DC=example/CN=k8s-CA", None),
        ("genrsa 3072", "-subj /O=a+OU=b/CN=ca/emailAddress=pki@example.com -sha512", None),
        ("genrsa -3 2048", "-subj /CN=ca -sigopt rsa_padding_mode:pss", None),
        ("genrsa 2500", "-subj /O=no-common-name -sha1 -days 40000", None),
        (P256, "-subj /CN=ca -addext subjectKeyIdentifier=none -addext authorityKeyIdentifier=none", None),
        (P256, "-subj /CN=ca -addext subjectAltName=URI:spiffe://example.com -set_serial 0", None),
        (P256, "-utf8 -subj /O=Zürich/CN=認証 -config legacy.cnf -addext basicConstraints=CA:TRUE", None),
        ("ecparam -genkey -name prime256v1 | openssl ec -no_public -text", PLAIN, None),
        ("ecparam -genkey -name secp384r1", PLAIN, None),
        ("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-521", PLAIN, None),
        ("genrsa 1024", PLAIN, Some("2048 to 8192 bits")),
        ("genrsa -primes 3 2048", PLAIN, Some("two primes")),
        ("ecparam -genkey -name secp224r1", PLAIN, Some("P-256")),
        (P256, "-subj /CN=ca -addext extendedKeyUsage=clientAuth", Some("serverAuth")),
        (P256, "-subj /CN=ca -CA namesake.crt -CAkey namesake.key", Some("not self-signed")),
    ] {
        println!("{key}: {options}");
        let pki = Pki::new();
        // Selects T61String and BMPString.
        pki.write("legacy.cnf", "[req]\nstring_mask = default\ndistinguished_name = req\n");
        pki.create("namesake", P256, PLAIN).await;
        pki.create("ca", key, options).await;

        // Without an address, kubeadm needs a default route.
        let phase = "init phase certs apiserver --apiserver-advertise-address 192.0.2.1 --cert-dir $PWD --kubernetes-version";
        pki.shell(&format!("{0} {phase} $({0} version -o short)", worker_tool("kubeadm").display()))
            .await
            .unwrap();

        let files = [("ca.crt", "ca.crt"), ("ca.key", "ca.key"), ("sa.key", "ca.key")];
        let files = BTreeMap::from(files.map(|(name, file)| (name.to_owned(), pki.read(file))));
        let now = OffsetDateTime::now_utc();
        let imported = ImportedKeys::from_files(&files, true, &ServedNames::default(), &[], None, now);
        if let Some(remedy) = rejection {
            assert!(imported.unwrap_err().to_string().contains(remedy));
            continue;
        }

        let directory = pki.0.path().join("keys");
        imported.unwrap().write_directory(&directory).unwrap();
        let keys = AuthorityKeys::open_or_create(&directory, now, None).unwrap().0;
        let bundle = keys.bundle(Authority::Cluster);
        let signer = Signer::new(keys.into(), NamingSettings::default(), Lifetimes::default());
        let preview =
            signer.preview(Profile::Administrator, Requester { instance: "test", names: &[] }).unwrap();
        let key = pki_certificates::generate_key().unwrap();
        let leaf = signer.issue(Profile::Administrator, &preview.contents, &key, now).unwrap().certificate;

        assert!(
            CertificateInfo::parse(leaf.as_bytes(), None, Some(bundle.as_bytes()))
                .unwrap()
                .issued_by
                .is_some()
        );
        pki.write("leaf.crt", leaf);
        pki.shell("openssl verify -CAfile ca.crt leaf.crt").await.unwrap();
    }
}
