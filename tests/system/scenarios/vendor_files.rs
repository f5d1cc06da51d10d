//! Manifests as vendors ship them: Calico's CRDs, and a bundle with the rare features of YAML.

use std::path::{Path, PathBuf};

use test_harness::shell;

/// The operator's own manifest, which adds a label to the bundle's Namespace.
pub(crate) const LABELED: &str =
    "{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {level: high}}}";
pub(crate) const BUNDLE: &str = r#"
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: setup}
  spec:
    suspend: yes
    template:
      spec:
        restartPolicy: Never
        volumes: [{name: a, secret: {secretName: a, defaultMode: 0440}}]
        containers:
        - &first {name: first, image: "setup:1", args: [2001-01-01, 1.2.3, --a=b, '1', "\L\t\\é"]}
        - <<: *first
          name: second
"#;

/// Returns the directory with Calico's CRDs.
pub(crate) fn calico_crds() -> String {
    std::env::var("PILOTHOUSE_CALICO_CRDS").expect("run this test with `cargo xtask test`")
}

/// Writes the compressed CRDs and the bundle into `directory`. Returns the bundle's path.
pub(crate) async fn write_vendor_files(directory: &Path) -> PathBuf {
    let (calico, archive) = (calico_crds(), directory.join("crds.yaml.gz").display().to_string());
    shell(&format!("for it in '{calico}'/*.yaml; do echo ---; cat \"$it\"; done | gzip > '{archive}'")).await;
    let bundle = directory.join("bundle.yaml");
    base_fs::write_private(&bundle, BUNDLE.as_bytes()).unwrap();
    bundle
}
