//! The example for many control planes rejects mistakes in its files, and merges values as Helm does.

mod secrets;
mod sizes;
mod waves;

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_harness::chart::{ChartCopies, Rendered};
use test_harness::hosted::{chart, helm_binary};

const RECIPIENT: &str = "age178zfmv03u6pqk6yyhfg4em96uznve7t678lwhvqlp9fnk2qtxu8sgwem9d";
const MANIFEST: &str = "---\napiVersion: v1\nkind: Namespace\nmetadata:\n  name: {{ .Release.Name }}\n";
const PLACEHOLDERS: [(&str, &str); 3] =
    [("AGE_PUBLIC_KEY", RECIPIENT), ("STORE_URL", "s3://backups"), ("TENANT_DOMAIN", "example.com")];

/// A copy of the example, with its placeholders replaced.
struct Folder {
    path: PathBuf,
    _copies: ChartCopies,
}

impl Folder {
    fn with(files: &[(&str, &str)]) -> Result<Self> {
        let copies = ChartCopies::new()?;
        let folder = Self { path: copies.with_version("charts/examples/fleet", "0.1.0")?, _copies: copies };
        for (placeholder, value) in PLACEHOLDERS {
            folder.replace_in_values(placeholder, value)?;
        }
        for (file, text) in files {
            folder.write(file, text)?;
        }
        Ok(folder)
    }

    fn write(&self, file: &str, content: impl AsRef<[u8]>) -> Result<()> {
        let path = self.path.join(file);
        std::fs::create_dir_all(path.with_file_name(""))?;
        Ok(std::fs::write(path, content)?)
    }

    /// Writes `FILE.gz`, and returns its content.
    fn add_compressed(&self, file: &str, text: &str) -> Result<Vec<u8>> {
        self.write(file, text)?;
        ensure!(Command::new("gzip").arg("--force").arg(self.path.join(file)).status()?.success());
        Ok(std::fs::read(self.path.join(format!("{file}.gz")))?)
    }

    fn replace_in_values(&self, old: &str, new: &str) -> Result<()> {
        let text = std::fs::read_to_string(self.path.join("values.yaml"))?;
        ensure!(text.contains(old), "values.yaml lacks {old}");
        self.write("values.yaml", text.replace(old, new))
    }

    fn render(&self, tool: &str) -> Result<Rendered> {
        Rendered::of(&self.path.to_string_lossy(), &[], &[&format!(r#"tool="{tool}""#)])
    }

    fn error(&self) -> String {
        self.render("flux").err().map_or_default(|it| it.to_string())
    }

    /// Runs check.sh, and returns its output.
    fn check(&self, arguments: &[&str]) -> Result<String> {
        // The binary's own name is helm-4.
        let tools = tempfile::tempdir()?;
        symlink(std::path::absolute(helm_binary())?, tools.path().join("helm"))?;
        let path = format!("{}:{}", tools.path().display(), std::env::var("PATH")?);

        let mut command = Command::new("sh");
        command.arg(self.path.join("check.sh")).args(arguments);
        let output = command.env("CHART", chart()).env("PATH", path).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn values_of(&self, tenant: &str) -> Result<Value> {
        Ok(serde_saphyr::from_str(&self.check(&[tenant])?)?)
    }
}

fn new_tenant(values: &str) -> String {
    format!("name: new\nwave: 1\nvalues: {values}\n")
}

#[test]
fn a_mistake_in_a_file_fails_the_rendering() -> Result<()> {
    let long_name = format!("{{name: {}, wave: 1}}", "a".repeat(31));
    for (file, text, expected) in [
        ("tenants/copy.yaml", "{name: acme, wave: 1}", "repeats the name acme"),
        ("tenants/acme.yaml", "{name: acme, wave: 1, value: {paused: true}}", "must have only the keys"),
        ("tenants/acme.yaml", "{name: acme", "not a map in valid YAML"),
        ("tenants/acme.yaml", "{name: acme, wave: last}", "a wave from 1"),
        ("tenants/acme.yaml", "name: acme\nwave: 010", "without a leading zero"),
        ("tenants/acme.yaml", "name: acme\nwave: 1.5", "a wave from 1"),
        ("tenants/acme.yaml", "name: a\nwave: 1\nname: b\nwave: 2", "repeats the key name"),
        ("tenants/acme.yaml", "# name: acme", "needs a name"),
        ("tenants/acme.yaml", "n\0a\0m\0e\0", "not UTF-8"),
        ("tenants/acme.yaml.txt", "{name: new, wave: 1}", "tenants/acme.yaml.txt is not a tenant's file"),
        ("tenants/new.yml", "{name: 007, wave: 1}", "starts with a letter"),
        ("tenants/new.yml", &long_name, "at most 30"),
        ("tenants/staging.yaml", "{name: staging, wave: 3}", "No tenant is in wave 1"),
        ("manifests/cni.txt", "", "manifests/cni.txt is not a manifest"),
        ("manifests/cni.yaml", "404: Not Found", "is not an object"),
        ("manifests/cni.yaml", "", "has no object"),
        ("manifests/cni.yaml", "a\0p\0i\0", "in UTF-8"),
        ("manifests/cni.yaml", &format!("{MANIFEST}# <no value>"), "Compress the file"),
        ("manifests/cni.yaml.gz", "", "Run check.sh"),
        ("manifests/cni.yaml", &format!("{MANIFEST}{}", "#".repeat(300 << 10)), "the limit is 256 KiB"),
    ] {
        let error = Folder::with(&[(file, text)])?.error();
        assert!(error.contains(expected), "{file}, expecting {expected}: {error}");
    }
    Ok(())
}

#[test]
fn values_that_could_do_lasting_harm_fail_the_rendering() -> Result<()> {
    for (values, expected) in [
        ("{etcd: {version: ''}}", "values.etcd.version"),
        ("{keepStateOnUninstall: false}", "deletes no data"),
        ("{waitJob: {enabled: false}}", "The tenant new cannot turn off the wait Job"),
        (
            r#"{pods: {annotations: {owner: "O\x92Brien"}}}"#,
            r#"new.yaml has text in "values.pods.annotations.owner""#,
        ),
        ("{backup: false}", "a map under values.backup"),
        ("{extraObjects: {cni.yaml: ''}, manifests: [{configMap: cni}]}", "leaves out cni.yaml"),
        ("{extraObjects: {pull-secrte: ''}}", "leaves out pull-secrte"),
        ("{extraObjects: [{kind: ConfigMap}]}", "as a map"),
        ("{extraObjects: {a: {kind: Secret, stringData: {a: b}}}}", "Keep it out of Git"),
        (
            "{extraObjects: {a: {apiVersion: cluster.x-k8s.io/v1beta2, spec: {replicas: 0}}}}",
            "would delete machines",
        ),
        ("{nodes: {joinAddress: 'api.acme.example.com:443'}}", "belongs to acme"),
        (
            "{apiServer: {service: {annotations: {external-dns.alpha.kubernetes.io/hostname: a.org}}}}",
            "address a.org",
        ),
        ("{backup: {url: 's3://backups/acme/new'}}", "inside that of tenants/acme.yaml"),
        ("{backup: {url: 's3://backups/{{ .Release.Name }}-eu'}}", "s3://backups/new-eu"),
        ("{apiServer: {externalAddresses: [API.acme.example.com]}}", "belongs to acme"),
        // The tenant `gone` is no longer in Git, but may still run.
        ("{konnectivity: {externalAddress: 'tunnel.gone.example.com:443'}}", "belongs to gone"),
        ("{apiServer: {externalAddresses: [new.example.org]}}", "belongs to no tenant"),
        (
            "{backup: {url: 's3://backups/gone?region={{ .Release.Name }}'}}",
            "backup prefix s3://backups/gone, which may belong to another tenant",
        ),
    ] {
        let error = Folder::with(&[("tenants/new.yaml", &new_tenant(values))])?.error();
        assert!(error.contains(expected), "{values}: {error}");
    }

    for (old, new, expected) in [
        ("backups/{{ .Release.Name }}", "backups/all", "backup prefix s3://backups/all"),
        ("\nvalues:\n", "\nvalues:\n  clusterName: all\n", "both use the clusterName all"),
        ("\nvalues:\n", "\nvalues:\n  restore: {url: 's3://backups/acme'}\n", "into all tenants"),
        ("\ndomain:", "\ndomian:", "domian"),
        ("{name: registry}", r#"{name: "a\x92"}"#, r#""values.extraObjects.pull-secret.metadata.name""#),
    ] {
        let folder = Folder::with(&[])?;
        folder.replace_in_values(old, new)?;
        assert!(folder.error().contains(expected), "{new}: {}", folder.error());
    }
    Ok(())
}

#[test]
fn a_tenant_may_use_what_it_owns() -> Result<()> {
    for values in [
        "{apiServer: {externalAddresses: ['new.example.com:443', api.example.org]}, backup: {url: 'gs://old/production/'}}",
        "{backup: {url: 's3://other/new'}}",
        "{backup: {url: 's3://other/{{ .Release.Name }}?region=a'}}",
        "{apiServer: {tlsRoute: {enabled: false}, service: {type: NodePort}, externalAddresses: [nodes.example.net]}}",
    ] {
        let folder = Folder::with(&[("tenants/new.yaml", &new_tenant(values))])?;
        folder.replace_in_values("owners: {}", "owners: {example.org: new, 'gs://old/production': new}")?;
        let rendered = folder.render("argo-cd")?;
        let annotations = &rendered.object("Namespace", "tenant-new")?["metadata"]["annotations"];
        assert_eq!(annotations["pilothouse.io/domains"], "new.example.com,example.org");
    }
    Ok(())
}

#[test]
fn every_file_and_document_is_read() -> Result<()> {
    let folder = Folder::with(&[
        ("tenants/europe/a.yaml", "name: a\nwave: 1"),
        ("tenants/b.YAML", "\u{feff}name: b\r\nwave: 10\r\n"),
        ("tenants/c.json", r#"{"name": "c", "wave": 2}"#),
        ("tenants/.d.yml", "---\nname: d\nwave: 1\n--- # second\nname: e\nwave: '2'\n...\n"),
        ("tenants/.gitkeep", ""),
    ])?;
    let rendered = folder.render("argo-cd")?;
    for (name, wave) in [("a", "1"), ("b", "10"), ("c", "2"), ("d", "1"), ("e", "2")] {
        let application = rendered.object("Application", &format!("tenant-{name}"))?;
        assert_eq!(application["metadata"]["labels"]["pilothouse.io/wave"], wave);
    }
    Ok(())
}

#[test]
fn the_check_rejects_each_unedited_placeholder() -> Result<()> {
    for (placeholder, value) in PLACEHOLDERS {
        let folder = Folder::with(&[])?;
        folder.replace_in_values(value, placeholder)?;
        assert!(folder.check(&[]).is_err(), "{placeholder}");
    }
    Ok(())
}

#[test]
fn a_repeated_key_is_named_although_it_causes_another_error() -> Result<()> {
    let folder = Folder::with(&[])?;
    folder.replace_in_values("  network:\n", "  etcd: {replicas: 5}\n  network:\n")?;
    for arguments in [&[][..], &["acme"]] {
        assert!(folder.check(arguments).unwrap_err().to_string().contains(r#"duplication of key "etcd""#));
    }
    Ok(())
}

#[test]
fn the_check_uses_the_real_chart() -> Result<()> {
    assert!(Folder::with(&[])?.check(&[])?.contains("accepts all 3 tenants"));
    for (values, expected) in [
        ("{apiServer: {replica: 3}}", "replica"),
        ("{serviceAccountAnnotations: {role: '${NAME}'}}", "placeholder ${NAME}"),
        ("{extraObjects: {misspelled-key: {spec: {}}}}", "misspelled-key"),
    ] {
        let error =
            Folder::with(&[("tenants/new.yaml", &new_tenant(values))])?.check(&[]).unwrap_err().to_string();
        assert!(error.contains(expected) && error.ends_with("these tenants: new\n"), "{error}");
    }
    Ok(())
}

#[test]
fn the_check_finds_a_repeated_key_and_accepts_lists_and_texts() -> Result<()> {
    let harmless = "
  pods:
    tolerations:
    - key: a
      operator: Exists
    - key: b
      operator: Exists
    annotations:
      text: &anchor |
        a: 1
        a: 2
  backup:
    retention: 90d\t# after a tab
";
    Folder::with(&[("tenants/new.yaml", &new_tenant(harmless))])?.check(&[])?;

    for (file, text) in [
        ("new.yaml", new_tenant(&format!("{harmless}  'backup':\n    maxUploadDelay: 5s"))),
        (
            "platform [prod]/new.json",
            r#"{"name": "new", "wave": 1, "values": {"backup": {}, "backup": {}}}"#.into(),
        ),
    ] {
        let error = Folder::with(&[(&format!("tenants/{file}"), &text)])?.check(&[]).unwrap_err().to_string();
        assert!(error.contains(file) && error.contains(r#"duplication of key "backup""#), "{error}");
    }
    Ok(())
}

#[test]
fn raising_either_number_rotates_a_tenants_key() -> Result<()> {
    for key in ["adminKubeconfig", "certificateAuthorities", "encryptionKey", "serviceAccountKey"] {
        let number = |shared: u64, own: Value| -> Result<Value> {
            let rotation = |numbers: Value| json!({"rotation": numbers});
            let values = json!({"certificateAuthority": rotation(own)});
            let folder = Folder::with(&[("tenants/new.yaml", &new_tenant(&values.to_string()))])?;
            let line = format!("\nvalues:\n  certificateAuthority: {}\n", rotation(json!({key: shared})));
            folder.replace_in_values("\nvalues:\n", &line)?;
            Ok(folder.values_of("new")?["certificateAuthority"]["rotation"][key].take())
        };

        assert_eq!(number(1, json!({key: 5}))?, 5, "{key}");
        assert_eq!(number(2, json!({key: 5}))?, 6, "{key}");
        assert_eq!(number(3, Value::Null)?, 3, "{key}");
        assert!(number(3, json!({key: 0})).unwrap_err().to_string().contains("a number from 1"), "{key}");
    }
    Ok(())
}

#[test]
fn a_tenant_overrides_shared_values_also_with_empty_ones() -> Result<()> {
    let own = json!({
        "lowPower": false, "acceptedChanges": ["import/b"], "etcd": {"replicas": 0},
        "extraObjects": {"pull-secret": null, "cni.yaml": "", "backup-credentials": {"spec": {"refreshInterval": "1m"}}},
    });
    let folder = Folder::with(&[
        ("tenants/new.yaml", &new_tenant(&own.to_string())),
        ("manifests/cni.yaml", MANIFEST),
    ])?;
    let compressed = folder.add_compressed("manifests/large.yaml", MANIFEST)?;
    assert!(folder.check(&[]).unwrap_err().to_string().contains("Commit"));
    folder.replace_in_values(
        "  etcd:\n",
        "  lowPower: true\n  acceptedChanges: [import/a]\n  etcd:\n    quota: 8589934592\n",
    )?;

    let (new, acme) = (folder.values_of("new")?, folder.values_of("acme")?);
    assert_eq!([&new["lowPower"], &acme["lowPower"]], [false, true]);
    assert_eq!(new["acceptedChanges"], json!(["import/a", "import/b"]));
    assert_eq!(new["etcd"], json!({"replicas": 0, "quota": 8_589_934_592_u64, "version": "3.7.5"}));
    assert_eq!(new["backup"]["url"], "s3://backups/new?region=eu-west-1");

    assert_eq!(new["extraObjects"]["pull-secret"], "");
    let spec = &new["extraObjects"]["backup-credentials"]["spec"];
    assert_eq!([&spec["refreshInterval"], &spec["secretStoreRef"]["name"]], ["1m", "platform"]);
    assert!(acme["extraObjects"]["backup-credentials"]["spec"]["refreshInterval"].is_null());

    assert_eq!(new["manifests"], json!([{"configMap": "new-manifest-large-yaml-gz"}]));
    assert_eq!(acme["extraObjects"]["cni.yaml"]["data"]["cni.yaml"], MANIFEST);
    assert_eq!(
        acme["extraObjects"]["large.yaml.gz"]["binaryData"]["large.yaml.gz"],
        STANDARD.encode(compressed)
    );
    Ok(())
}

#[test]
fn a_shared_entry_does_not_hide_a_manifest_or_pass_for_one() -> Result<()> {
    for (entry, expected) in [
        ("cni.yaml: ''", "values.yaml leaves out cni.yaml"),
        ("workers.yaml: {kind: MachineDeployment}", "manifests/ has no such file"),
    ] {
        let folder = Folder::with(&[("manifests/cni.yaml", MANIFEST)])?;
        folder.replace_in_values("  extraObjects:\n", &format!("  extraObjects:\n    {entry}\n"))?;
        assert!(folder.error().contains(expected), "{entry}: {}", folder.error());
    }
    Ok(())
}

#[test]
fn a_manifest_that_a_tenant_leaves_out_can_be_deleted_but_not_renamed() -> Result<()> {
    let folder = Folder::with(&[("tenants/new.yaml", &new_tenant("{extraObjects: {cni.yaml: ''}}"))])?;
    folder.check(&[])?;

    folder.write("manifests/cni-2.yaml", MANIFEST)?;
    assert!(folder.error().contains("tenants/new.yaml leaves out cni.yaml"), "{}", folder.error());
    Ok(())
}
