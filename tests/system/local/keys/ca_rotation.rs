//! Rotates all CAs under load, and kills the certificate-authority at every stage.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{Spawn, capture};
use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use k8s_openapi::api::core::v1::{ConfigMap, ServiceAccount};
use kube::Client;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use net::tls::TlsFiles;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use pki_certificates::{CertificateInfo, bundle_certificates};
use serde_json::{Value, json};
use test_harness::{
    Instance, LocalPlane, Rotation, Writer, binary, client, component, create_namespace, eventually,
};
use tokio::time::Instant;

/// Covers two rounds of restarts, a minute for certificate reloads, and twice the overlap.
const TIMEOUT: Duration = Duration::from_secs(420);
const NAMESPACE: &str = "rotation";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_all_cas_locks_out_no_client() {
    let plane =
        LocalPlane::ready(&["--set=certificateAuthority.rotation.certificateAuthorityOverlap=15s"]).await;
    let admin = client(&plane.kubeconfig()).await;
    create_namespace(&admin, NAMESPACE).await;
    let token = token(&admin).await;
    let saved = OldCertificates::of(&plane).await;
    assert_eq!(
        issuers(&plane).await,
        ["etcd CA", "etcd-peer CA", "cluster CA", "front-proxy CA", "internal CA"].map(named).into()
    );
    let before = plane.status().await.unwrap();
    let elections_before = spontaneous_elections(&plane);
    // Record the initial stage now, since the next poll may already see the rotation.
    let mut stages = vec![Rotation::reported_by(before.clone())["certificate-authorities"].stage.clone()];

    let writer = Writer::following(&plane.kubeconfig(), NAMESPACE, Duration::from_millis(50));
    let begun = Instant::now();
    let (code, output, error) = plane.command(&["rotate", "certificate-authorities"]).await;
    assert_eq!((code, output.contains("Started the rotation to CA 2.")), (0, true), "{output}{error}");

    // Kill the certificate-authority after every stage change.
    let kill_the_authority = async || {
        if let Some(pid) = plane.instance("certificate-authority-0").await.supervisor_pid {
            kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap();
        }
    };
    kill_the_authority().await;
    let mut members = Members::default();
    eventually("the rotation finishes", TIMEOUT, async || {
        let instances = plane.status().await.unwrap_or_default();
        members.observe(&instances);
        let Some(reported) = Rotation::reported_by(instances).remove("certificate-authorities") else {
            return Err(format!("the certificate-authority is restarting: {stages:?}"));
        };
        let stage = reported.stage.clone();
        if stages.last() != Some(&stage) {
            println!("{:?}: {stage}", begun.elapsed());
            if stage.contains("is published") {
                let (code, _, error) = plane.command(&["rotate", "certificate-authorities"]).await;
                assert!(code == 1 && error.contains("a rotation is already in progress: CA 2"), "{error}");
            }
            stages.push(stage);
            kill_the_authority().await;
        }
        if reported.key == 2 && !reported.in_progress { Ok(()) } else { Err(format!("{reported:?}")) }
    })
    .await;
    println!(
        "all CAs replaced after {:?}; leaders of etcd restarted: {:?}",
        begun.elapsed(),
        members.leaders
    );
    // The restart order is only predictable if no spontaneous election took place.
    if spontaneous_elections(&plane) == elections_before {
        assert_eq!(members.too_early, [""; 0]);
        assert!(!members.leaders.is_empty(), "every member restarts, including the leader");
    }
    assert_eq!(
        stages.iter().map(|stage| stage.split_once(", ").map_or("", |(_, rest)| rest)).collect::<Vec<_>>(),
        ["", "CA 1 is in use", "CA 1 is still trusted", "CA 1 is being retired", "CA 1 is dropped", ""]
    );

    let report = writer.stop_and_check().await;
    let after = plane.status().await.unwrap();
    let mut restarts: BTreeMap<String, u32> = BTreeMap::new();
    for (before, now) in before.iter().zip(&after) {
        *restarts.entry(now.component.clone()).or_default() += now.restarts - before.restarts;
    }
    println!(
        "{} writes, longest gap {:?}, failed: {:?}; restarts {restarts:?}",
        report.acknowledged.len(),
        report.longest_gap,
        report.failed
    );
    // Each API server restart may fail one request on a closing connection. Each etcd restart may
    // fail two while there is no leader.
    let allowed = restarts["kube-apiserver"] + 2 * restarts["etcd"];
    assert!(report.failed.values().sum::<u32>() <= allowed, "{:?}", report.failed);
    assert!(report.longest_gap < Duration::from_secs(10), "{:?}", report.longest_gap);

    assert_eq!(
        issuers(&plane).await,
        ["etcd CA 2", "etcd-peer CA 2", "cluster CA 2", "front-proxy CA 2", "internal CA 2"]
            .map(named)
            .into()
    );
    // A newly started API server denies all requests until it has loaded the RBAC rules.
    plane.until_ready(Duration::from_secs(60)).await;
    saved.assert_rejected(&plane).await;
    assert_only_the_new_ca_is_used(&plane).await;
    // Service account tokens do not depend on the CAs.
    let bundle = plane.state_directory().join("trust/cluster.crt");
    let http = net::tls::http_client(&bundle, None, Duration::from_secs(5)).unwrap();
    let url = format!("{}/api", saved.server);
    let answer = http.get(url).bearer_auth(token).send().await.unwrap().status();
    assert!(answer == 200 || answer == 403, "a token from before the rotation: {answer}");
}

/// Tracks the restarts of etcd members, and which members were the leader when they restarted.
#[derive(Default)]
struct Members {
    seen: BTreeMap<String, (u32, bool)>,
    leaders: Vec<String>,
    /// Leaders that restarted before all followers had.
    too_early: Vec<String>,
}

impl Members {
    /// The leader restarts last, so each round of restarts moves leadership once. A restart is
    /// counted when the new process starts, about a second after the leadership transfer.
    fn observe(&mut self, instances: &[Instance]) {
        // An unresponsive member reports neither its role nor its restarts.
        let reported = || instances.iter().filter(|it| it.component == "etcd" && it.leader.is_some());
        for etcd in reported() {
            let seen = self.seen.entry(etcd.name.clone()).or_default();
            let led = seen.1;
            if etcd.restarts > seen.0 {
                *seen = (etcd.restarts, false);
                if led {
                    let others = reported().map(|other| (&other.name, other.restarts)).collect::<Vec<_>>();
                    if others.iter().any(|it| it.1 < etcd.restarts) {
                        self.too_early.push(format!("{} led: {others:?}", etcd.name));
                    }
                    self.leaders.push(etcd.name.clone());
                }
            }
            if etcd.state == "Running" {
                seen.1 = etcd.leader == Some(true);
            }
        }
    }
}

/// The number of etcd elections that were not caused by a stopping leader's transfer.
fn spontaneous_elections(plane: &LocalPlane) -> usize {
    let log = |member| plane.state_directory().join("instances").join(member).join("log");
    let logs = ["etcd-0", "etcd-1", "etcd-2"].map(|it| std::fs::read_to_string(log(it)).unwrap()).concat();
    let count = |text| logs.matches(text).count();
    count(" became leader at term ") - count("leadership transfer starting")
}

fn named(authority: &str) -> String {
    format!("CN=pilothouse {authority}")
}

/// The issuers of all certificates in the state directory, including CAs and kubeconfigs.
async fn issuers(plane: &LocalPlane) -> std::collections::BTreeSet<String> {
    let spawn = Spawn::new(binary("certificate-authority"))
        .arguments([Path::new("inspect"), Path::new("-o"), Path::new("json"), Path::new("--state-dir")])
        .arguments([plane.state_directory()])
        .allow_any_thread();
    let captured = capture(&spawn, Duration::from_secs(20)).await.expect("inspect runs");
    let found: Vec<Value> = serde_json::from_slice(&captured.stdout).expect("inspect answers");
    assert!(found.len() > 40, "{found:#?}");
    found.iter().map(|found| found["issuer"].as_str().unwrap().to_owned()).collect()
}

async fn token(client: &Client) -> String {
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), NAMESPACE);
    let made = eventually("the service account", Duration::from_secs(30), async || {
        // A controller creates the account shortly after its namespace.
        let request = TokenRequest::default();
        accounts.create_token_request("default", &PostParams::default(), &request).await
    });
    made.await.status.expect("a token").token
}

/// Copies of certificates from before the rotation, and the URLs of the servers that accepted them.
struct OldCertificates {
    directory: tempfile::TempDir,
    server: String,
    etcd: String,
    peer: String,
}

/// Profile, the instance that holds the certificate, and the CA bundle of its server.
const CERTIFICATES: [(&str, &str, &str); 3] = [
    ("administrator", "", "cluster.crt"),
    ("apiserver-etcd-client", "kube-apiserver-0", "etcd.crt"),
    ("etcd-peer", "etcd-1", "etcd-peer.crt"),
];

impl OldCertificates {
    async fn of(plane: &LocalPlane) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (profile, instance, _) in CERTIFICATES {
            let from = certificate_directory(plane, profile, instance);
            for file in ["tls.crt", "tls.key"] {
                std::fs::copy(from.join(file), directory.path().join(format!("{profile}-{file}"))).unwrap();
            }
        }
        let (server, etcd) = (plane.instance("kube-apiserver-0").await, plane.instance("etcd-0").await);
        let flag = |of: &Instance, name| of.child_flag(name).unwrap();
        Self {
            directory,
            server: format!("https://127.0.0.1:{}", flag(&server, "secure-port")),
            etcd: flag(&etcd, "listen-client-urls"),
            peer: flag(&etcd, "listen-peer-urls"),
        }
    }

    async fn assert_rejected(&self, plane: &LocalPlane) {
        for (profile, instance, bundle) in CERTIFICATES {
            let authority = plane.state_directory().join("trust").join(bundle);
            let saved = |file: &str| self.directory.path().join(format!("{profile}-{file}"));
            let old = TlsFiles {
                authority: authority.clone(),
                certificate: saved("tls.crt"),
                key: saved("tls.key"),
            };
            let present = certificate_directory(plane, profile, instance);
            let new =
                TlsFiles { authority, certificate: present.join("tls.crt"), key: present.join("tls.key") };
            let (old, new) = (self.accepts(profile, &old).await, self.accepts(profile, &new).await);
            assert!(
                old.is_err() && new.is_ok(),
                "{profile}: with the old certificate {old:?}, with the new one {new:?}"
            );
        }
    }

    async fn accepts(&self, profile: &str, files: &TlsFiles) -> Result<String, String> {
        if profile == "apiserver-etcd-client" {
            return self.etcd_accepts(files).await;
        }
        let url = if profile == "etcd-peer" {
            format!("{}/members", self.peer)
        } else {
            format!("{}/api/v1/namespaces", self.server)
        };
        let http = net::tls::http_client(&files.authority, Some(files), Duration::from_secs(5)).unwrap();
        let answer = http.get(url).send().await.map_err(|error| format!("{error:?}"))?;
        if answer.status() == 200 { Ok(String::new()) } else { Err(answer.status().to_string()) }
    }

    async fn etcd_accepts(&self, files: &TlsFiles) -> Result<String, String> {
        let file = |flag: &str, path: &Path| format!("{flag}={}", path.display());
        let spawn = Spawn::new(component("etcdctl"))
            .arguments([format!("--endpoints={}", self.etcd)])
            .arguments([file("--cacert", &files.authority), file("--cert", &files.certificate)])
            .arguments([file("--key", &files.key)])
            .arguments(["get", "nothing", "--command-timeout=4s"])
            .allow_any_thread();
        let captured = capture(&spawn, Duration::from_secs(20)).await.expect("etcdctl runs");
        let text = String::from_utf8_lossy(&captured.stderr).into_owned();
        if captured.exit == base_process::ChildExit::Exited(0) { Ok(text) } else { Err(text) }
    }
}

fn certificate_directory(plane: &LocalPlane, profile: &str, instance: &str) -> PathBuf {
    let state = plane.state_directory();
    let runtime = if instance.is_empty() {
        state.join("instances/pilothouse/runtime")
    } else {
        state.join("instances").join(instance).join("runtime")
    };
    runtime.join("certificates").join(profile)
}

/// Asserts that the trust bundles, `kube-root-ca.crt` and the CSR signer use only CA 2.
async fn assert_only_the_new_ca_is_used(plane: &LocalPlane) {
    let name_of = |pem: &[u8]| {
        assert_eq!(bundle_certificates(pem).unwrap().len(), 1);
        CertificateInfo::parse(pem, None, None).unwrap().contents.common_name
    };
    for authority in ["cluster", "etcd", "etcd-peer", "front-proxy", "internal"] {
        let bundle = std::fs::read(plane.state_directory().join(format!("trust/{authority}.crt"))).unwrap();
        assert_eq!(name_of(&bundle), format!("pilothouse {authority} CA 2"));
    }
    let client = client(&plane.kubeconfig()).await;
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    eventually("Pods trust the new CA alone", Duration::from_secs(60), async || {
        let map = maps.get("kube-root-ca.crt").await.map_err(|error| error.to_string())?;
        let pem = map.data.unwrap()["ca.crt"].clone();
        if bundle_certificates(pem.as_bytes()).unwrap().len() == 1 {
            Ok(name_of(pem.as_bytes()))
        } else {
            Err(pem)
        }
    })
    .await;
    assert_eq!(signed_request(&client).await, "pilothouse cluster CA 2");
}

/// Submits and approves a certificate signing request. Returns the issuer of the certificate.
async fn signed_request(client: &Client) -> String {
    let requests: Api<CertificateSigningRequest> = Api::all(client.clone());
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::default();
    parameters.distinguished_name.push(rcgen::DnType::CommonName, "test-client");
    let pem = parameters.serialize_request(&key).unwrap().pem().unwrap();
    let request = CertificateSigningRequest {
        metadata: ObjectMeta { name: Some("test-client".to_owned()), ..ObjectMeta::default() },
        spec: CertificateSigningRequestSpec {
            request: ByteString(pem.into_bytes()),
            signer_name: "kubernetes.io/kube-apiserver-client".to_owned(),
            usages: Some(vec!["client auth".to_owned()]),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    };
    requests.create(&PostParams::default(), &request).await.unwrap();
    let approved =
        json!({ "status": { "conditions": [{ "type": "Approved", "status": "True", "reason": "Test" }] } });
    let (approving, approved) = (PatchParams::default(), Patch::Merge(approved));
    requests.patch_approval("test-client", &approving, &approved).await.expect("it is approved");
    eventually("the request is signed", Duration::from_secs(30), async || {
        let request = requests.get("test-client").await.map_err(|error| error.to_string())?;
        let signed = request.status.and_then(|status| status.certificate).ok_or("not yet")?;
        Ok::<_, String>(CertificateInfo::parse(&signed.0, None, None).unwrap().issuer)
    })
    .await
}
