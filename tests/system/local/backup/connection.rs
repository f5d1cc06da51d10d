//! A store is reached as its URL and its CA file say, or the command fails.

use std::ffi::OsStr;

use base_process::Spawn;
use test_harness::{Backups, Minio, binary, output_of, shell};

use crate::local::backup::TIMEOUT;

const EMPTY: &str = "no backup";

/// Asserts that the output of `pilothouse backup list` contains `expected`.
async fn assert_list(url: &str, expected: &str, configure: impl Fn(Spawn) -> Spawn) {
    let backups = Backups::at(url.to_owned());
    let spawn = Spawn::new(binary("pilothouse"))
        .arguments(["backup", "list", "--store-url", url, "--credentials"])
        .arguments([backups.credentials(), "--identity".into(), backups.identity_file()]);
    let (_code, output) = output_of(configure(spawn), TIMEOUT).await;
    assert!(output.contains(expected), "{url}: {output}");
}

#[tokio::test]
async fn a_default_openssl_certificate_is_its_own_ca() {
    let directory = tempfile::tempdir().unwrap();
    let (certificate, key) = (directory.path().join("crt"), directory.path().join("key"));
    let files = format!("-out {} -keyout {}", certificate.display(), key.display());
    shell(&format!("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost {files}")).await;
    let minio = Minio::start_with_tls(&certificate, &key).await;
    let url = |host| format!("s3://backups/a?endpoint=https://{host}:{}", minio.address().port());
    let trust = |spawn: Spawn| spawn.arguments([OsStr::new("--ca-file"), certificate.as_os_str()]);
    assert_list(&url("localhost"), EMPTY, trust).await;
    assert_list(&url("127.0.0.1"), "not valid for name", trust).await;
    assert_list(&url("localhost"), "not trusted", |spawn| spawn).await;
}

#[tokio::test]
async fn virtual_hosted_requests_reach_the_bucket_or_fail() {
    let minio = Minio::start().await;
    // With MinIO as the proxy, the host names need no DNS.
    let proxy = |spawn: Spawn| spawn.environment("HTTP_PROXY", format!("http://{}", minio.address()));
    for (bucket, host, expected) in [
        ("absent", Minio::DOMAIN, "the bucket does not exist"),
        ("backups", Minio::DOMAIN, EMPTY),
        ("backups", "unknown.test", "does not list the objects of a bucket"),
        ("backups", "127.0.0.1", "needs an endpoint with a DNS name"),
    ] {
        let url = format!("s3://{bucket}/a?endpoint=http://{host}&virtual_hosted_style_request=true");
        assert_list(&url, expected, proxy).await;
    }
}

#[tokio::test]
async fn missing_credentials_are_named() {
    for url in ["s3://backups/a?region=eu-west-1", "gs://backups/a", "az://backups/a?account_name=a"] {
        let backups = Backups::at(url.to_owned());
        // The closed port keeps the requests away from this machine's metadata service.
        let spawn = Spawn::new("/usr/bin/env")
            .arguments(["--ignore-environment", "ALL_PROXY=http://127.0.0.1:1"])
            .arguments([binary("pilothouse")])
            .arguments(["backup", "list", "--store-url", url, "--identity"])
            .arguments([backups.identity_file()]);
        let (_code, output) = output_of(spawn, TIMEOUT).await;
        assert!(output.contains("no credentials were found"), "{url}: {output}");
    }
}

#[tokio::test]
async fn the_url_takes_precedence_over_the_credentials() {
    let minio = Minio::start().await;
    let backups = Backups::at(minio.url("a"));
    backups.set_credential("AWS_BUCKET", "absent");
    backups.set_credential("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1");
    let (_, output) = backups.command("list").await;
    assert!(output.contains(EMPTY), "{output}");
}
