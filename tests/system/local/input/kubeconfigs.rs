//! A kubeconfig works with `pilothouse` exactly if it works with kubectl, and an error names its cause.

use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_harness::{LocalPlane, SMALLEST, binary, component};

/// A form's name, its files, and a part of our error if kubectl fails too.
type Form = (&'static str, Vec<Vec<u8>>, Option<&'static str>);

struct Forms {
    admin: Value,
    all: Vec<Form>,
}

impl Forms {
    fn add(&mut self, name: &'static str, content: impl Into<Vec<u8>>, cause: Option<&'static str>) {
        self.all.push((name, vec![content.into()], cause));
    }

    /// Adds the admin's kubeconfig with `fields` merged into its cluster, user or context.
    fn edit(&mut self, name: &'static str, part: &str, fields: &Value, cause: Option<&'static str>) {
        let mut edited = self.admin.clone();
        let place = edited[format!("{part}s")][0][part].as_object_mut().unwrap();
        place.extend(fields.as_object().unwrap().clone());
        place.retain(|_, value| !value.is_null());
        self.add(name, edited.to_string(), cause);
    }

    /// Like [`Self::edit`], for a user without the admin's certificate.
    fn user(&mut self, name: &'static str, mut fields: Value, cause: Option<&'static str>) {
        fields["client-certificate-data"] = Value::Null;
        fields["client-key-data"] = Value::Null;
        self.edit(name, "user", &fields, cause);
    }
}

fn plugin(command: &str) -> Value {
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "Never", "command": command,
        "installHint": "Install it with brew.",
    }})
}

fn forms(yaml: &str, token: &str, directory: &Path) -> Vec<Form> {
    let admin: Value = serde_saphyr::from_str(yaml).unwrap();
    let cluster = admin["clusters"][0]["cluster"].clone();
    let (server, authority) = (cluster["server"].as_str().unwrap(), &cluster["certificate-authority-data"]);
    let authority = authority.as_str().unwrap();

    let write = |name: &str, content: &[u8]| base_fs::write_private(&directory.join(name), content).unwrap();
    write("ca.crt", &STANDARD.decode(authority).unwrap());
    write("token", format!("{token}\n").as_bytes());
    let credential = json!({
        "apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": token},
    });
    write("login", format!("#!/bin/sh\necho '{credential}'").as_bytes());
    assert!(Command::new("chmod").arg("+x").arg(directory.join("login")).status().unwrap().success());

    let mut forms = Forms { admin, all: Vec::new() };
    let utf16: Vec<u8> = format!("\u{feff}{yaml}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    forms.add("CRLF and a byte order mark", format!("\u{feff}{}", yaml.replace('\n', "\r\n")), None);
    forms.add("truncated UTF-16", &utf16[..21], Some("UTF-8"));
    forms.add("UTF-16", utf16, None);
    forms.add("a document marker", format!("---\n{yaml}"), None);
    forms.add("a tab", "clusters:\n\t- a", Some("line 2"));
    for (name, first) in
        [("an empty file first", ""), ("no current context first", "current-context: \"\"\nusers: null")]
    {
        forms.all.push((name, vec![first.into(), yaml.into()], None));
    }

    let wrapped = [&authority[..64], "\n", &authority[64..]].concat();
    let without_data = json!({"certificate-authority-data": "", "certificate-authority": "ca.crt"});
    let without_scheme = json!({"server": server.trim_start_matches("https://")});
    forms.edit("a slash after the server", "cluster", &json!({"server": format!("{server}/")}), None);
    forms.edit("a server without a scheme", "cluster", &without_scheme, Some("HTTPS server"));
    forms.edit("wrapped base64", "cluster", &json!({"certificate-authority-data": wrapped}), None);
    forms.edit("a relative CA file", "cluster", &without_data, None);
    forms.edit("empty options", "cluster", &json!({"proxy-url": "", "tls-server-name": "", "new": 1}), None);
    forms.edit("another server name", "cluster", &json!({"tls-server-name": "kubernetes"}), None);
    forms.edit("an empty namespace", "context", &json!({"namespace": ""}), None);
    forms.edit("a missing cluster", "context", &json!({"cluster": "gone"}), Some("gone"));
    forms.edit("empty credentials", "user", &json!({"token": "", "client-key": "", "as": ""}), None);
    forms.edit("impersonation", "user", &json!({"as": "nobody"}), Some("you may not list"));

    forms.user("a token", json!({"token": token}), None);
    forms.user("a token file with a line break", json!({"tokenFile": "token"}), None);
    forms.user("a missing token file", json!({"tokenFile": "gone"}), Some("gone"));
    forms.user("a relative plugin", plugin("./login"), None);
    forms.user("a missing plugin", plugin("kubelogin-gone"), Some("plugin kubelogin-gone"));
    forms.user("its hint", plugin("kubelogin-gone"), Some("Install it with brew."));
    forms.all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_form_gives_the_result_of_kubectl() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let directory = tempfile::tempdir().unwrap();
    let run = |program: &Path, arguments: &str, kubeconfig: &std::ffi::OsStr| {
        Command::new(program).args(arguments.split(' ')).env("KUBECONFIG", kubeconfig).output().unwrap()
    };

    let (kubectl, admin) = (component("kubectl"), plane.kubeconfig());
    let as_admin = |line| String::from_utf8(run(&kubectl, line, admin.as_os_str()).stdout).unwrap();
    as_admin("create serviceaccount reader");
    as_admin("create clusterrolebinding reader --clusterrole=cluster-admin --serviceaccount=default:reader");
    let (yaml, token) = (as_admin("config view --raw --flatten"), as_admin("create token reader"));

    let mut differences = Vec::new();
    for (name, files, cause) in forms(&yaml, token.trim(), directory.path()) {
        let paths: Vec<_> = (0..files.len()).map(|index| directory.path().join(index.to_string())).collect();
        for (path, content) in paths.iter().zip(&files) {
            base_fs::write_private(path, content).unwrap();
        }
        let list = std::env::join_paths(paths).unwrap();

        let theirs = run(&kubectl, "get pods", &list);
        let ours = run(&binary("pilothouse"), "status --release none", &list);
        let error = String::from_utf8_lossy(&ours.stderr);
        let expected = cause.unwrap_or("there is no control plane none in namespace default");
        if theirs.status.success() != cause.is_none() || !error.contains(expected) {
            differences
                .push(format!("{name}: {error} | kubectl: {}", String::from_utf8_lossy(&theirs.stderr)));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
