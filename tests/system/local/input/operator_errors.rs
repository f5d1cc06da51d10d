//! Operator mistakes: a second `up`, misused tokens, and flags that upstream rejects.

use std::fs;
use std::time::Duration;

use base_process::ChildExit;
use test_harness::{LocalPlane, SMALLEST, components, eventually};

use crate::local::log_of;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_up_fails_and_tokens_grant_only_their_own_profiles() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let before = plane.instances().await.unwrap();
    let components = components();
    let up = ["up", "--components", components.to_str().unwrap()];
    let detached = [&up[..], &["--detach"]].concat();
    for arguments in [&up[..], &detached] {
        let (code, _, error) = plane.command(arguments).await;
        let holder = format!("process id {}", plane.pid());
        assert!(code == 1 && error.contains(&holder) && error.contains("pilothouse down"), "{code}: {error}");
    }
    plane.until_ready_without_restarts(&before, Duration::from_secs(30)).await;

    let authority = authority_url(&plane);
    let own =
        fs::read_to_string(plane.state_directory().join("instances/kube-scheduler-0/caller-token")).unwrap();
    let ask = async |path: &str, token: &str| {
        net::tls::install_provider();
        let trust = plane.state_directory().join("trust/internal.crt");
        let client = net::tls::http_client(&trust, None, Duration::from_secs(10)).unwrap();
        let answer = client.get(format!("{authority}{path}")).bearer_auth(token.trim()).send().await.unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    };
    let (code, body) = ask("/v1/certificates/scheduler-client", &own).await;
    assert_eq!(code, 200, "{body}");
    for forbidden in ["certificates/etcd-server", "certificates/administrator", "shared-keys/cluster-signing"]
    {
        let (code, body) = ask(&format!("/v1/{forbidden}"), &own).await;
        assert!(
            code == 403 && body.contains("kube-scheduler may not request"),
            "{forbidden}: {code}: {body}"
        );
    }

    let mut other = LocalPlane::starting(&SMALLEST);
    let token = other.state_directory().join("instances/kube-scheduler-0/caller-token");
    let foreign = eventually("another control plane's token", Duration::from_secs(30), async || {
        fs::read_to_string(&token).map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(other.stop().await, ChildExit::Exited(0));
    let (code, body) = ask("/v1/certificates/scheduler-client", &foreign).await;
    assert!(code == 401 && body.contains("not known") && body.contains("remedy"), "{code}: {body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_upstream_flag_is_named_and_causes_no_crash_loop() {
    let with = |argument: &'static str| [&SMALLEST[..], &[argument]].concat();
    let correction = "correct the component's extraArgs";
    let mut plane = LocalPlane::planned(&with("--set=apiServer.extraArgs={--no-such-flag=1}"));
    plane.assert_start_fails(&["kube-apiserver", "--no-such-flag", correction]).await;
    let log = log_of(&plane, "kube-apiserver-0");
    assert_eq!(
        log.matches("supervisor_runtime::process::run: started").count(),
        1,
        "started once, never again: {log}"
    );
    assert!(has_fatal_error(&log, "--no-such-flag"), "{log}");

    // The values of a first start are saved, because etcd may have data. Later rejected ones are not.
    let saved = plane.command(&["up", "--dry-run"]).await;
    plane.set_arguments(&with("--set=etcd.extraArgs={--no-such-flag},apiServer.extraArgs=null"));
    plane.assert_start_fails(&["etcd", "no-such-flag", correction, "values are unchanged"]).await;
    for (value, remedy) in [
        ("apiServer.extraArgs={--secure-port=1}", "apiServer.service.port"),
        ("certificateAuthority.lifetimes.etcd-server=1s", "lifetimes.etcd-server: too short"),
    ] {
        let (code, _, error) = plane.command(&["up", "--set", value]).await;
        assert!(code == 2 && error.contains(remedy), "{error}");
    }
    assert_eq!(plane.command(&["up", "--dry-run"]).await, saved);
}

/// kube-apiserver would start, and record no request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_field_in_an_audit_policy_file_is_named() {
    let policy = tempfile::NamedTempFile::new().unwrap();
    let rules = serde_json::json!([{"level": "None", "user": ["system:kube-proxy"]}, {"level": "Metadata"}]);
    let content = serde_json::json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules});
    serde_json::to_writer(&policy, &content).unwrap();
    let flag = format!("--set=apiServer.extraArgs={{--audit-policy-file={}}}", policy.path().display());
    let mut plane = LocalPlane::planned(&[&SMALLEST[..], &[flag.as_str()]].concat());
    plane.assert_start_fails(&["kube-apiserver", "policy.rules[0].user", "unknown field"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashing_childs_own_error_is_shown() {
    let missing = "--set=apiServer.extraArgs={--audit-policy-file=/no/such/policy.yaml}";
    let plane = LocalPlane::starting(&[&SMALLEST[..], &[missing]].concat());
    let has_error = |text: String| {
        let line =
            text.lines().find(|line| line.contains("exit code 1: ") && line.contains("/no/such/policy.yaml"));
        line.map(|line| println!("{line}")).ok_or(text.clone())
    };
    let timeout = Duration::from_secs(60);
    eventually("`status` shows the error", timeout, async || has_error(plane.status_text().await.1)).await;
    eventually("`up` shows the error", timeout, async || has_error(plane.output())).await;
}

/// kube-apiserver checks its admission plugins only when it starts, so the supervisor sees crashes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_admission_plugin_is_a_fatal_error_of_the_extra_arguments() {
    let unknown = "--set=apiServer.extraArgs={--enable-admission-plugins=NoSuchPlugin}";
    let plane = LocalPlane::starting(&[&SMALLEST[..], &[unknown]].concat());
    let timeout = Duration::from_secs(60);

    eventually("the remedy names the value", timeout, async || {
        let (_, text) = plane.status_text().await;
        if text.contains("NoSuchPlugin") && text.contains("apiServer.extraArgs") { Ok(()) } else { Err(text) }
    })
    .await;

    eventually("the supervisor gives up with an ERROR", timeout, async || {
        let (_, log, _) = plane.command(&["logs", "kube-apiserver-0"]).await;
        if has_fatal_error(&log, "NoSuchPlugin") { Ok(()) } else { Err(log) }
    })
    .await;
}

/// Returns whether a supervisor has logged a fatal error that contains `cause`.
fn has_fatal_error(log: &str, cause: &str) -> bool {
    log.lines().any(|line| line.contains("Z ERROR ") && line.contains("fatal error") && line.contains(cause))
}

/// The URL at which the instances reach the certificate authority.
pub(crate) fn authority_url(plane: &LocalPlane) -> String {
    let values = fs::read(plane.state_directory().join("instances/kube-scheduler-0/values.json")).unwrap();
    let values: serde_json::Value = serde_json::from_slice(&values).unwrap();
    values["peers"]["certificate-authority"]["url"].as_str().unwrap().to_owned()
}
