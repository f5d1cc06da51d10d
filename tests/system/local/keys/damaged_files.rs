//! Restarts with missing, damaged, swapped or world-readable keys, and with mistimed certificates.
#![expect(clippy::disallowed_methods, reason = "these tests damage files with plain writes")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::ChildExit;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use test_harness::{LocalPlane, SMALLEST, client, create_namespace};

const READY_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusable_keys_fail_the_start_without_damaging_data() {
    let mut plane = LocalPlane::ready(&SMALLEST).await;
    create_namespace(&client(&plane.kubeconfig()).await, "kept").await;
    assert_eq!(plane.stop().await, ChildExit::Exited(0), "{}", plane.output());

    let state = plane.state_directory();
    let authority = state.join("authority");
    let (certificate, key) = (authority.join("cluster.crt"), authority.join("etcd.key"));
    let (other_certificate, other_key) = (authority.join("front-proxy.crt"), authority.join("cluster.key"));
    // etcd may briefly run with its still valid certificates, so its files are not compared.
    let files = || [fingerprint(&authority), fingerprint(&state.join("trust"))];
    let before = files();
    let backup = "from a backup";

    assert_fails_while(&mut plane, &key, || fs::remove_file(&key).unwrap(), &["missing", backup]).await;
    assert_fails_while(&mut plane, &certificate, || truncate(&certificate), &["damaged", backup]).await;
    assert_fails_while(&mut plane, &key, || truncate(&key), &["damaged", backup]).await;
    assert_fails_while(&mut plane, &key, || fs::write(&key, "").unwrap(), &["empty", backup]).await;
    let swap = || assert!(fs::copy(&other_certificate, &certificate).is_ok());
    assert_fails_while(&mut plane, &certificate, swap, &["is not the certificate that", backup]).await;
    let swap = || assert!(fs::copy(&other_key, &key).is_ok());
    assert_fails_while(&mut plane, &key, swap, &["is not the key of", backup]).await;
    let open = || fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    assert_fails_while(&mut plane, &key, open, &["accessible to other users", "0644", "chmod 600"]).await;
    assert_fails_without_directory(&mut plane, &authority).await;

    assert!(files() == before, "keys and bundles are unchanged");

    // Simulate a clock that was a day ahead or days behind: valid signatures, wrong validity
    // periods. Those certificates must be replaced. One that is valid now must be kept.
    let certificate_dir = |instance: &str, profile: &str| {
        state.join("instances").join(instance).join("runtime/certificates").join(profile)
    };
    let ahead = certificate_dir("kube-scheduler-0", "scheduler-client");
    let behind = certificate_dir("cluster-bootstrap-0", "cluster-bootstrap-client");
    let good = certificate_dir("kube-controller-manager-0", "controller-manager-client");
    let certificates = [
        (&ahead, reissue(&authority, &ahead, "system:kube-scheduler", time::Duration::days(1))),
        (&behind, reissue(&authority, &behind, "pilothouse:cluster-bootstrap", time::Duration::days(-5))),
        (&good, reissue(&authority, &good, "system:kube-controller-manager", time::Duration::hours(-1))),
    ];
    plane.start();
    plane.until_ready(READY_TIMEOUT).await;
    for (directory, made_here) in certificates {
        let kept = fs::read_to_string(directory.join("tls.crt")).unwrap() == made_here;
        assert_eq!(kept, *directory == good, "{}", directory.display());
    }
    let namespaces: Api<Namespace> = Api::all(client(&plane.kubeconfig()).await);
    assert!(namespaces.get_opt("kept").await.unwrap().is_some(), "earlier data survives");
}

/// Replaces a client certificate with one for the same key, valid for three days from now +
/// `begins`.
fn reissue(authority: &Path, certificate_dir: &Path, subject: &str, begins: time::Duration) -> String {
    let text = |path: PathBuf| fs::read_to_string(path).unwrap();
    let key = |path| rcgen::KeyPair::from_pem(&text(path)).unwrap();
    let (certificate, own_key) = (text(authority.join("cluster.crt")), key(authority.join("cluster.key")));
    let issuer = rcgen::Issuer::from_ca_cert_pem(&certificate, own_key).unwrap();
    let mut parameters = rcgen::CertificateParams::default();
    parameters.distinguished_name.push(rcgen::DnType::CommonName, subject);
    parameters.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    parameters.not_before = time::OffsetDateTime::now_utc() + begins;
    parameters.not_after = parameters.not_before + time::Duration::days(3);
    let certificate = parameters.signed_by(&key(certificate_dir.join("tls.key")), &issuer).unwrap().pem();
    fs::write(certificate_dir.join("tls.crt"), &certificate).unwrap();
    certificate
}

/// Damages `file`, asserts that `up` fails with an error naming it and `parts`, and restores it.
async fn assert_fails_while(plane: &mut LocalPlane, file: &Path, harm: impl FnOnce(), parts: &[&str]) {
    let (good, mode) = (fs::read(file).unwrap(), fs::metadata(file).unwrap().permissions());
    harm();
    plane.assert_start_fails(&[&[file.to_str().unwrap()], parts].concat()).await;
    fs::write(file, good).unwrap();
    fs::set_permissions(file, mode).unwrap();
}

/// Generating new keys in place of lost ones would lock out the whole cluster.
async fn assert_fails_without_directory(plane: &mut LocalPlane, authority: &Path) {
    let kept = authority.with_file_name("kept-authority");
    fs::rename(authority, &kept).unwrap();
    // Move the copy out of the state directory, whose entries are checked by name.
    let elsewhere = authority.parent().unwrap().with_file_name("kept-authority");
    fs::rename(&kept, &elsewhere).unwrap();
    plane.assert_start_fails(&[authority.to_str().unwrap(), "another control plane"]).await;
    fs::remove_dir_all(authority).unwrap();
    fs::rename(&elsewhere, authority).unwrap();
}

/// The paths and contents of all files below a directory, sorted.
fn fingerprint(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut entries: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    let below = |path: PathBuf| {
        if path.is_dir() { fingerprint(&path) } else { vec![(path.clone(), fs::read(&path).unwrap())] }
    };
    entries.into_iter().flat_map(below).collect()
}

fn truncate(file: &Path) {
    let content = fs::read(file).unwrap();
    fs::write(file, &content[..content.len() / 2]).unwrap();
}
