//! Settings reach the real binaries as given and have their effect there.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use base_process::{Child, Signal, Spawn};
use base_status::Reason;
use base64::Engine as _;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use pki_certificates::RotationTarget::{Encryption, ServiceAccount};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_harness::{
    Backups, EtcdMember, LocalPlane, Phase, Plane, SMALLEST, Verdict, component, eventually, stored_objects,
};

use crate::local::at_phase;
use crate::local::input::changes::until_rejected;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Covers three kube-apiserver reloads of up to a minute each, and a minute for requests.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(400);
const DISCOVERY: &str = "/.well-known/openid-configuration";
const SECRETBOX: &str = "k8s:enc:secretbox:v1:";
const KMS: &str = "k8s:enc:kms:v2:kms:";

/// Runs kubectl until it succeeds, and returns its stdout.
pub(crate) async fn kubectl(plane: &LocalPlane, line: &str) -> String {
    eventually(line, TIMEOUT, async || try_kubectl(plane, line)).await
}

pub(crate) fn try_kubectl(plane: &LocalPlane, line: &str) -> Result<String, String> {
    let mut command = Command::new(component("kubectl"));
    let output = command.args(line.split(' ')).env("KUBECONFIG", plane.kubeconfig()).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Sends a GET request without a client certificate.
async fn get(plane: &LocalPlane, path: &str, token: Option<&str>) -> Result<Value, String> {
    let bundle = plane.state_directory().join("instances/kube-apiserver-0/runtime/trust/cluster.crt");
    let client = net::tls::http_client(&bundle, None, TIMEOUT).unwrap();
    let request = client.get(format!("https://127.0.0.1:{}{path}", plane.port()));
    let request = token.iter().fold(request, reqwest::RequestBuilder::bearer_auth);
    let response = request.send().await.map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(response.status().as_u16().to_string());
    }
    Ok(serde_json::from_str(&response.text().await.unwrap()).unwrap())
}

/// Returns a new token and the algorithm in its header.
async fn token(plane: &LocalPlane) -> (String, String) {
    let token = kubectl(plane, "create token default").await;
    let header = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(token.split('.').next().unwrap());
    let header: Value = serde_json::from_slice(&header.unwrap()).unwrap();
    (token, header["alg"].as_str().unwrap().to_owned())
}

pub(crate) async fn restart(plane: &mut LocalPlane, arguments: &[&str]) {
    plane.stop().await;
    plane.set_arguments(arguments);
    plane.start();
    plane.until_ready(TIMEOUT).await;
}

/// Starts an authorization webhook that denies the user `banned` and has no opinion on others.
/// Returns its kubeconfig.
fn webhook() -> Value {
    fn answer(mut stream: &TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let headers: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = headers.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
        let mut review: Value = serde_json::from_reader(reader.take(length.unwrap_or(0)))?;
        review["status"] = json!({"allowed": false, "denied": review["spec"]["user"] == "banned"});
        write!(stream, "HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{review}")
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(answer(&stream))));
    json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "webhook",
        "clusters": [{"name": "webhook", "cluster": {"server": server}}],
        "contexts": [{"name": "webhook", "context": {"cluster": "webhook"}}],
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authorizers_variables_ranges_and_issuers_are_applied_as_given() {
    net::tls::install_provider();
    let mut kubeconfig = tempfile::NamedTempFile::new().unwrap();
    write!(kubeconfig, "{}", webhook()).unwrap();
    let file = format!("--authorization-webhook-config-file={}", kubeconfig.path().display());
    let webhook = format!(r"--set=apiServer.extraArgs={{--authorization-mode=Node\,Webhook\,RBAC,{file}}}");
    let arguments = [
        &webhook,
        "--set=network.serviceSubnets={10.0.0.0/9,fd00:2::/64}",
        "--set=network.podSubnets={10.0.0.0/8}",
        "--set=apiServer.serviceAccountIssuers={https://issuer.example.com,legacy}",
        "--set=certificateAuthority.serviceAccountAlgorithm=RS256",
        "--set=apiServer.anonymousIssuerDiscovery=true",
    ];
    let mut plane = LocalPlane::planned(&[&SMALLEST[..], &arguments].concat());
    plane
        .set_environment(&[("ETCD_ELECTION_TIMEOUT", "5000"), ("ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "4s")]);
    plane.start();
    plane.until_ready(TIMEOUT).await;

    let (_, log, _) = plane.command(&["logs", "etcd"]).await;
    assert!(log.contains(r#""election-timeout":"5s""#), "{log}");
    assert!(log.contains(r#""ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL","variable-value":"4s""#), "{log}");

    kubectl(
        &plane,
        "create clusterrolebinding both --clusterrole=cluster-admin --user=banned --user=welcome",
    )
    .await;
    kubectl(&plane, "get namespaces --as=welcome").await;
    let denied = try_kubectl(&plane, "get namespaces --as=banned").unwrap_err();
    assert!(denied.contains("Forbidden"), "{denied}");

    for address in ["10.127.255.10", "fd00:2::ffff:ffff:10"] {
        let name = if address.contains(':') { "six" } else { "four" };
        kubectl(&plane, &format!("create service clusterip {name} --tcp=80 --clusterip={address}")).await;
    }
    let nodes = Api::<k8s_openapi::api::core::v1::Node>::all(test_harness::client(&plane.kubeconfig()).await);
    let node = serde_json::from_value(json!({"metadata": {"name": "node"}})).unwrap();
    nodes.create(&PostParams::default(), &node).await.unwrap();
    kubectl(&plane, "wait node/node --for=jsonpath={.spec.podCIDR}=10.128.0.0/24").await;

    let discovery =
        eventually("anonymous discovery", TIMEOUT, async || get(&plane, DISCOVERY, None).await).await;
    assert_eq!(discovery["jwks_uri"], "https://issuer.example.com/openid/v1/jwks");
    assert_eq!(get(&plane, "/openid/v1/jwks", None).await.unwrap()["keys"][0]["alg"], "RS256");
    assert_eq!(get(&plane, "/api", None).await, Err("401".to_owned()));
    assert_eq!(token(&plane).await.1, "RS256");

    restart(&mut plane, &["--set=apiServer.anonymousIssuerDiscovery=false"]).await;
    assert_eq!(get(&plane, DISCOVERY, None).await, Err("401".to_owned()));
    kubectl(&plane, "wait clusterrolebinding/pilothouse:anonymous-issuer-discovery --for=delete").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_presets_of_the_chart_apply_and_are_remembered() {
    let mut plane = LocalPlane::planned(&[]);
    let chart = test_harness::repository_root().join("charts/hosted-control-plane");
    // The background process cannot read the pipe again.
    let line = format!(
        "cd {} && cat values-small.yaml | {} up --detach --name test --state-dir {} --components {} \
         --port {} -f /dev/stdin -f values-hardened.yaml --set network.dnsDomain=shop.local \
         --set 'apiServer.externalAddresses={{api.example.com:443}}'",
        chart.display(),
        test_harness::binary("pilothouse").display(),
        plane.state_directory().display(),
        test_harness::components().display(),
        plane.port(),
    );
    let shell = Spawn::new("/bin/sh").arguments(["-c", &line]).allow_any_thread();
    let first = base_process::capture(&shell, TIMEOUT).await.unwrap();
    let errors = String::from_utf8_lossy(&first.stderr);
    assert!(first.exit == base_process::ChildExit::Exited(0) && errors.contains("etcd.storage"), "{errors}");
    assert_eq!(plane.command(&["down"]).await.0, 0);
    plane.set_arguments(&["--set=certificateAuthority.rotation.encryptionKey=2"]);
    plane.start();
    plane.until_ready(TIMEOUT).await;

    assert_eq!(plane.instances().await.unwrap().len(), 6);
    let etcd = plane.instance("etcd-0").await;
    assert_eq!(etcd.child_flag("quota-backend-bytes").unwrap(), (256 << 20).to_string());
    let variables = std::fs::read(format!("/proc/{}/environ", etcd.pid.unwrap())).unwrap();
    assert!(variables.split(|byte| *byte == 0).any(|it| it == b"GOGC=25"));
    let kubeadm = kubectl(&plane, "get configmap kubeadm-config --namespace=kube-system --output=yaml").await;
    assert!(kubeadm.contains("shop.local") && kubeadm.contains("api.example.com:443"), "{kubeadm}");
    for name in ["api.example.com", "kubernetes.default.svc.shop.local"] {
        kubectl(&plane, &format!("get namespaces --tls-server-name={name}")).await;
    }
    assert!(plane.command(&["logs", "kube-apiserver", "--tail=50"]).await.1.contains("audit.k8s.io/v1"));
    eventually("the rotation starts", TIMEOUT, async || {
        plane
            .rotations()
            .await
            .remove("encryption")
            .filter(|it| it.in_progress || it.key == 2)
            .ok_or("not yet")
    })
    .await;
}

#[test]
fn kube_apiserver_also_rejects_the_ipv4_ranges_that_we_reject() {
    for range in ["10.96.0.0/30", "128.0.0.0/1"] {
        let mut command = Command::new(component("kube-apiserver"));
        let output = command.arg(format!("--service-cluster-ip-range={range}")).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("at least 8 IP addresses"), "{range}: {error}");
    }
}

/// Starts the fake KMS plugin, and returns it with the argument of `pilothouse up` that uses it.
fn kms_plugin(directory: &TempDir) -> (Child, String) {
    let socket = format!("socket={}", directory.path().join("kms.sock").display());
    let spawn = Spawn::new(component("kms-plugin-fake")).arguments([format!("--{socket}")]);
    let plugin = spawn.death_signal(Some(Signal::SIGTERM)).allow_any_thread().start().unwrap();
    (plugin, format!("--set=apiServer.encryption.kms.mode=Encrypt,apiServer.encryption.kms.{socket}"))
}

async fn apply(plane: &LocalPlane, object: &Value) {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("object.json");
    base_fs::write_private(&path, object.to_string().as_bytes()).unwrap();
    kubectl(plane, &format!("apply --validate=false -f {}", path.display())).await;
}

fn widget_definition(served: bool) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": served, "storage": true, "schema": schema}],
        },
    })
}

async fn create_unserved_widget(plane: &LocalPlane) {
    apply(plane, &widget_definition(true)).await;
    apply(plane, &json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "old"}}))
        .await;
    apply(plane, &widget_definition(false)).await;
}

async fn assert_stored(plane: &LocalPlane, resource: &str, prefix: &str) {
    let stored = stored_objects(plane, resource).await.unwrap();
    assert!(stored.values().all(|value| value.starts_with(prefix)), "{resource}: {stored:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotations_move_objects_to_a_kms_plugin_and_tokens_to_rsa() {
    net::tls::install_provider();
    let classes = "--set=apiServer.encryption.resources={priorityclasses.scheduling.k8s.io}";
    let arguments = [
        "--set=apiServer.encryption.resources={priorityclasses.scheduling.k8s.io,configmaps,absent.example.com}",
    ];
    let mut plane = LocalPlane::ready(&[&SMALLEST[..], &arguments].concat()).await;
    kubectl(&plane, "create secret generic old --from-literal=key=value").await;
    kubectl(&plane, "create configmap old --from-literal=key=value").await;
    kubectl(&plane, "get configmap pilothouse-encrypted-resources --namespace=kube-system").await;
    for resource in ["secrets", "configmaps", "priorityclasses"] {
        assert_stored(&plane, resource, SECRETBOX).await;
    }
    let (old_token, algorithm) = token(&plane).await;
    assert_eq!(algorithm, "ES256");

    // ConfigMaps leave the list, and the other resources get the plugin.
    let directory = TempDir::new().unwrap();
    let (_plugin, socket) = kms_plugin(&directory);
    restart(&mut plane, &[classes, &socket, "--set=certificateAuthority.serviceAccountAlgorithm=RS256"])
        .await;
    kubectl(&plane, "get secret/old configmap/old").await;
    let has_notice = |it: &Verdict| it.find(Reason::RotationNeeded, "RS256 only after the next").is_some();
    plane.until_verdict("the algorithm needs a rotation", ROTATION_TIMEOUT, has_notice).await;

    for key in ["service-account-key", "encryption-key"] {
        assert_eq!(plane.command(&["rotate", key]).await.0, 0);
    }
    tokio::join!(
        plane.until_rotation(ServiceAccount, ROTATION_TIMEOUT, at_phase(Phase::Retiring, 2)),
        plane.until_rotation(Encryption, ROTATION_TIMEOUT, at_phase(Phase::Settled, 2)),
    );
    assert_stored(&plane, "secrets", KMS).await;
    assert_stored(&plane, "priorityclasses", KMS).await;
    assert_stored(&plane, "configmaps", "k8s\0").await;
    let (new_token, algorithm) = token(&plane).await;
    assert_eq!(algorithm, "RS256");
    for token in [&old_token, &new_token] {
        get(&plane, "/api", Some(token)).await.unwrap();
    }

    // The socket is saved, and the first step back still reads what the plugin encrypted.
    restart(&mut plane, &["--set=apiServer.encryption.kms.mode=DecryptOnly"]).await;
    kubectl(&plane, "get secret/old configmap/old").await;
    kubectl(&plane, "create secret generic new --from-literal=key=value").await;
    assert!(
        stored_objects(&plane, "secrets").await.unwrap()["/registry/secrets/default/new"]
            .starts_with(SECRETBOX)
    );

    // The plugin cannot go while an object needs it.
    let disabled = ["--set=apiServer.encryption.kms.mode=Disabled"];
    plane.stop().await;
    plane.set_arguments(&disabled);
    plane.start();
    until_rejected(&plane, "could not decrypt /registry/priorityclasses/").await;
    restart(&mut plane, &["--set=apiServer.encryption.kms.mode=DecryptOnly"]).await;
    assert_eq!(plane.command(&["rotate", "encryption-key"]).await.0, 0);
    plane.until_rotation(Encryption, ROTATION_TIMEOUT, at_phase(Phase::Settled, 3)).await;
    restart(&mut plane, &disabled).await;
    kubectl(&plane, "get secret/old priorityclass/system-node-critical").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_kms_plugin_is_named_and_restarts_nothing() {
    let directory = TempDir::new().unwrap();
    let (plugin, socket) = kms_plugin(&directory);
    let plane = LocalPlane::ready(&[&SMALLEST[..], &[&socket]].concat()).await;
    let before = plane.instances().await.unwrap();
    assert!(plugin.signal(Signal::SIGTERM).unwrap());
    plane
        .until("the status names the failed plugin", TIMEOUT, |instances| {
            instances.iter().any(|it| it.reason.contains("kms-providers"))
        })
        .await;
    let _replacement = kms_plugin(&directory);
    plane.until_ready_without_restarts(&before, TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reencryption_pauses_before_it_fills_etcd() {
    // Without compaction, the Secrets fit into the quota once, but not twice.
    let values = ["--set=etcd.quota=100Mi", "--set=apiServer.extraArgs={--etcd-compaction-interval=24h}"];
    let mut plane = LocalPlane::ready(&[&SMALLEST[..], &values].concat()).await;
    let secrets = Api::<Secret>::namespaced(test_harness::client(&plane.kubeconfig()).await, "kube-system");
    for number in 0..120 {
        let secret =
            json!({"metadata": {"name": format!("s{number}")}, "stringData": {"a": "x".repeat(500_000)}});
        secrets.create(&PostParams::default(), &serde_json::from_value(secret).unwrap()).await.unwrap();
    }
    assert_eq!(plane.command(&["rotate", "encryption-key"]).await.0, 0);
    let is_paused = |it: &Verdict| {
        assert!(it.find(Reason::EtcdRejectsWrites, "").is_none(), "{it:?}");
        it.find(Reason::ReencryptionFailed, "near its quota").is_some()
    };
    plane.until_verdict("the re-encryption pauses", ROTATION_TIMEOUT, is_paused).await;
    try_kubectl(&plane, "create configmap writable").unwrap();

    restart(&mut plane, &["--set=etcd.quota=256Mi"]).await;
    plane.until_rotation(Encryption, ROTATION_TIMEOUT, at_phase(Phase::Settled, 2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_old_key_stays_while_an_unserved_resource_needs_it() {
    let arguments = [&SMALLEST[..], &["--set=apiServer.encryption.resources={widgets.example.com}"]].concat();
    let plane = LocalPlane::ready(&arguments).await;
    create_unserved_widget(&plane).await;

    assert_eq!(plane.command(&["rotate", "encryption-key"]).await.0, 0);
    eventually("the rotation names the object", ROTATION_TIMEOUT, async || {
        let is_complete = plane.rotations().await.get("encryption").is_some_and(at_phase(Phase::Settled, 2));
        assert!(!is_complete, "the old key was removed");
        let reason = plane.instance("certificate-authority-0").await.reason;
        if reason.contains("/registry/example.com/widgets/old") { Ok(()) } else { Err(reason) }
    })
    .await;
    apply(&plane, &widget_definition(true)).await;
    plane.until_rotation(Encryption, TIMEOUT, at_phase(Phase::Settled, 2)).await;
    assert_stored(&plane, "example.com/widgets", &format!("{SECRETBOX}key2:")).await;
}

/// Waits until the rotation to key 2 waits for this etcd key. Panics if the rotation ends.
async fn until_rotation_needs(plane: &LocalPlane, etcd_key: &str) {
    plane
        .until_rotation(Encryption, ROTATION_TIMEOUT, |it| {
            assert!(it.key == 1 || it.in_progress, "the rotation did not wait for {etcd_key}");
            it.waiting_for.as_ref().is_some_and(|awaited| awaited.contains(etcd_key))
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kms_key_and_its_plugin_stay_while_an_unserved_resource_needs_them() {
    const WIDGET: &str = "/registry/example.com/widgets/old";
    net::tls::install_provider();
    let directory = TempDir::new().unwrap();
    let (_plugin, socket) = kms_plugin(&directory);
    // The scan has to pass the ConfigMaps, which have the current KMS key, to reach the Widget.
    let resources = "--set=apiServer.encryption.resources={configmaps,widgets.example.com}";
    let mut plane = LocalPlane::ready(&[&SMALLEST[..], &[socket.as_str(), resources]].concat()).await;
    create_unserved_widget(&plane).await;

    // The Widget gets the ID of an earlier KMS key. The fake plugin decrypts with any ID.
    let mut member = EtcdMember::all(&plane).await.unwrap().remove(0);
    let mut value = member.get(WIDGET, 0).await.unwrap()[0].value().to_vec();
    let id = value.windows(8).position(|bytes| bytes == b"fake-key").unwrap();
    value[id..id + 8].copy_from_slice(b"past-key");
    member.client.put(WIDGET, value, None).await.unwrap();
    drop(member);
    assert_eq!(plane.command(&["rotate", "encryption-key"]).await.0, 0);
    until_rotation_needs(&plane, WIDGET).await;

    let kms = |mode: &str, name: &str| {
        format!("--set=apiServer.encryption.kms.mode={mode},apiServer.encryption.kms.name={name}")
    };
    restart(&mut plane, &[&kms("DecryptOnly", "kms")]).await;
    until_rotation_needs(&plane, WIDGET).await;
    for rejected in [kms("Disabled", "kms"), kms("DecryptOnly", "renamed")] {
        plane.stop().await;
        plane.set_arguments(&[&rejected]);
        plane.start();
        until_rejected(&plane, &format!("could not decrypt {WIDGET}")).await;
    }

    restart(&mut plane, &[&kms("DecryptOnly", "kms")]).await;
    apply(&plane, &widget_definition(true)).await;
    plane.until_rotation(Encryption, TIMEOUT, at_phase(Phase::Settled, 2)).await;
    assert_stored(&plane, "example.com/widgets", &format!("{SECRETBOX}key2:")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_in_place_names_earlier_kms_keys_and_weaker_encryption() {
    const SECRET: &str = "/registry/secrets/default/new";
    let (backups, directory) = (Backups::in_directory(), TempDir::new().unwrap());
    let mut plane = backups.source(&SMALLEST);
    plane.start();
    plane.until_ready(TIMEOUT).await;
    plane.until_backup("the first base", |backup| backup.latest_revision.is_some()).await;
    let admin = test_harness::client(&plane.kubeconfig()).await;
    let local_key = test_harness::create_secret(&admin, "default", "old").await;
    kubectl(&plane, "delete secret old").await;
    let (_plugin, socket) = kms_plugin(&directory);
    restart(&mut plane, &[&socket, "--set=apiServer.encryption.resources={configmaps}"]).await;

    // A Secret has the ID of an earlier KMS key, both in the backup and in the running cluster.
    kubectl(&plane, "create secret generic new --from-literal=key=value").await;
    let mut etcd = plane.etcd().await;
    let current = etcd.get(SECRET, None).await.unwrap().kvs()[0].value().to_vec();
    let (mut past, id) = (current.clone(), current.windows(8).position(|it| it == b"fake-key").unwrap());
    past[id..id + 8].copy_from_slice(b"past-key");
    let past_key = etcd.put(SECRET, past, None).await.unwrap().header().unwrap().revision();
    backups.until_stored(past_key).await;
    let target = format!("--revision={past_key}");
    let error = backups.restore_in_place(&plane, &[&target, "--yes"]).await.unwrap_err();
    assert!(
        error.contains("the data was not changed") && error.contains("--kms-key-id='past-key'"),
        "{error}"
    );
    backups.restore_in_place(&plane, &[&target, "--kms-key-id=past-key"]).await.unwrap();

    // The fake plugin fails for a data key that it has not encrypted, as a KMS does for a retired key.
    // That field follows the key ID and a header of two bytes.
    let mut retired = current.clone();
    retired[id + 10] ^= 1;
    etcd.put(SECRET, retired, None).await.unwrap();
    let fails = |it: &Verdict| it.find(Reason::EncryptionKeyMissing, "fails to decrypt").is_some();
    plane.until_verdict("the failed decryption is reported", TIMEOUT, fails).await;
    etcd.put(SECRET, current, None).await.unwrap();
    plane.until_verdict("the report ends", TIMEOUT, |it| !fails(it)).await;

    let output =
        backups.restore_in_place(&plane, &[&format!("--revision={local_key}"), "--yes"]).await.unwrap();
    assert!(output.contains("come back as plain text or with a local key"), "{output}");
    assert!(output.contains("--kms-key-id='fake-key' --yes"), "the undo lacks the key: {output}");
    let names = |key: &'static str| move |it: &Verdict| it.find(Reason::RotationNeeded, key).is_some();
    plane.until_verdict("the local key is reported", TIMEOUT, names("/secrets/default/old")).await;
    kubectl(&plane, "delete secret old").await;
    plane.until_verdict("the plain text is reported", TIMEOUT, names("/configmaps/")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misspelled_encrypted_resource_is_a_fault_and_a_missing_crd_is_none() {
    let resources = "--set=apiServer.encryption.resources={configmap,pods,widgets.example.com}";
    let plane = LocalPlane::ready(&[&SMALLEST[..], &[resources]].concat()).await;

    let is_reported = |it: &Verdict| {
        let is_fault =
            |text| it.find(Reason::ProtectionIneffective, text).map(|found| found.effect.is_fault());
        ["configmap", "pods", "widgets"].map(is_fault) == [Some(true), None, Some(false)]
    };
    plane.until_verdict("the entries without a resource are reported", TIMEOUT, is_reported).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_election_in_a_schedulers_file_is_applied_or_rejected() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let flag = format!("--set=scheduler.extraArgs={{--config={}}}", file.path().display());
    let arguments = [&SMALLEST[..], &[flag.as_str()]].concat();
    let write = |text: &str| base_fs::write_private(file.path(), text.as_bytes()).unwrap();

    write("leaderElection: {resourceName: other}");
    LocalPlane::planned(&arguments).assert_start_fails(&["leaderElection.resourceName"]).await;

    write("leaderElection: {resourceName: kube-scheduler, leaseDuration: 47s}");
    let plane = LocalPlane::ready(&arguments).await;
    let query = "-n kube-system get lease kube-scheduler -o jsonpath={.spec.leaseDurationSeconds}";
    assert_eq!(kubectl(&plane, query).await, "47");
}
