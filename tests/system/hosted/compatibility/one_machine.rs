//! Starts one state directory with both builds in turn.

use std::process::Command;

use base_names::Component;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use serde_json::Value;
use test_harness::{Backups, client, components, create_secret, free_port};

use crate::hosted::compatibility::Build::{self, Current, Previous};

const SMALLEST: &str =
    "--set=etcd.replicas=1,apiServer.replicas=1,controllerManager.replicas=1,scheduler.replicas=1";

/// The flag that selects a state directory. Dropping it stops the control plane.
struct StateFlag(String);

impl Drop for StateFlag {
    fn drop(&mut self) {
        for build in [Current, Previous] {
            drop(Command::new(build.binary("pilothouse")).args(["down", &self.0]).output());
        }
    }
}

#[tokio::test]
#[ignore = "long: builds an earlier commit"]
async fn each_build_starts_the_state_directory_of_the_other() {
    // Keys and records are written once, so each build must also be the creator.
    for (creator, other) in [(Previous, Current), (Current, Previous)] {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        let flag = StateFlag(format!("--state-dir={}", state.display()));
        let flags = [
            &flag.0,
            &format!("--components={}", components().display()),
            &format!("--port={}", free_port()),
            SMALLEST,
        ];

        creator.pilothouse("up --detach", &flags).await;
        let admin = client(&state.join("kubeconfig")).await;
        create_secret(&admin, "default", "kept").await;

        for build in [other, creator] {
            build.pilothouse("down", &[&flag.0]).await;
            build.pilothouse("up --detach", &[&flag.0]).await;

            for component in [Component::CertificateAuthority, Component::Etcd, Component::KubeApiserver] {
                let pid_file =
                    std::fs::read_to_string(state.join(format!("run/{component}-0.json"))).unwrap();
                let pid = pid_file.parse::<Value>().unwrap()["process"]["pid"].as_u64().unwrap();
                assert!(
                    build.runs_in(component.supervisor(), pid.try_into().unwrap()),
                    "{build:?}: {component}"
                );
            }
            Api::<Secret>::namespaced(admin.clone(), "default").get("kept").await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "long: builds an earlier commit"]
async fn each_build_restores_the_backup_of_the_other() {
    for (writer, reader) in [(Previous, Current), (Current, Previous)] {
        let (directory, backups) = (tempfile::tempdir().unwrap(), Backups::in_directory());
        let up = async |build: Build, name: &str, values: String| {
            let state = directory.path().join(name);
            let flag = StateFlag(format!("--state-dir={}", state.display()));
            let components = format!("--components={}", components().display());
            let flags = [&flag.0, &components, &format!("--port={}", free_port()), SMALLEST, &values];
            build.pilothouse("up --detach", &flags).await;
            (flag, client(&state.join("kubeconfig")).await)
        };

        let backup =
            format!("--set=backup.url={},backup.recipients={{{}}}", backups.url, backups.recipient());
        let (source, admin) = up(writer, "source", backup).await;
        create_secret(&admin, "default", "kept").await;
        drop(source);

        let identity = backups.identity_file();
        let restore =
            format!("--set=restore.url={},restore.identityFile={}", backups.url, identity.display());
        let (_restored, admin) = up(reader, "restored", restore).await;
        Api::<Secret>::default_namespaced(admin).get("kept").await.unwrap();
    }
}
