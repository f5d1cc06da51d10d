//! The commands of the operator's pages, typed into a shell as they stand there, by the tenant.
//! Refuses to know them: who changes a page changes what is tested.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use base_process::{ChildEnding, Spawn, capture};
use hosted_tests::{Release, Tenant, chart, helm_binary};
use test_harness::component;

/// Each block waits for what is deleted.
const LIMIT: Duration = Duration::from_secs(240);

/// Somebody who has kubectl, helm and the pages, and a directory for what they tell him to keep.
pub(crate) struct Operator<'a> {
    release: &'a Release<'a>,
    kubeconfig: &'a Path,
    directory: tempfile::TempDir,
}

impl<'a> Operator<'a> {
    pub(crate) fn new(release: &'a Release<'a>, tenant: &'a Tenant) -> Self {
        let directory = tempfile::tempdir().unwrap();
        symlink(component("kubectl"), directory.path().join("kubectl")).unwrap();
        symlink(helm_binary(), directory.path().join("helm")).unwrap();
        Self { release, kubeconfig: tenant.kubeconfig(), directory }
    }

    /// Types block `number` of those below `heading` on a page of docs/operations; gives what it printed.
    pub(crate) async fn types(&self, page: &str, heading: &str, number: usize) -> String {
        let commands = self.commands(page, heading, number);
        let home = self.directory.path().display();
        let script = format!(
            "set -e; cd {home}; export HOME={home} PATH={home}:$PATH KUBECONFIG={}\n{commands}",
            self.kubeconfig.display()
        );
        let spawn = Spawn::new("/bin/sh").arguments(["-c", &script]).from_thread_that_outlives_it();
        let captured = capture(&spawn, LIMIT).await.expect("the commands end in time");
        let said = String::from_utf8_lossy(&[captured.stdout, captured.stderr].concat()).into_owned();
        assert_eq!(captured.ending, ChildEnding::Exited(0), "{commands}\n{said}");
        said
    }

    fn commands(&self, page: &str, heading: &str, number: usize) -> String {
        let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operations");
        let text = std::fs::read_to_string(pages.join(page)).unwrap();
        let (_, section) = text.split_once(&format!("\n## {heading}\n")).expect("the heading is there");
        let section = section.split("\n## ").next().unwrap_or_default();
        let block = section.split("```").nth(2 * number + 1).expect("the block is there");
        let (namespace, chart) = (self.release.namespace(), chart().display().to_string());
        block.replace("-n tenant ", &format!("-n {namespace} ")).replace(" CHART ", &format!(" {chart} "))
    }
}
