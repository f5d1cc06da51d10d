//! A control plane works for an unprivileged user, and its leases identify the leading replica.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use base_process::{ChildExit, Spawn, capture};
use test_harness::{LocalPlane, Nobody, SMALLEST, client, eventually, lease_holder};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_control_plane_without_root_identifies_its_leaders() {
    let mut plane = LocalPlane::planned(&SMALLEST);
    let unshare = Path::new("/usr/bin/unshare");
    let unshare = if nix::unistd::geteuid().is_root() {
        plane.run_as_nobody();
        Nobody::runs(unshare)
    } else {
        Spawn::new(unshare)
    };
    let hostnames = hostnames_are_allowed(unshare).await;
    plane.start();
    plane.until_ready(Duration::from_secs(120)).await;

    let server = plane.instance("kube-apiserver-0").await;
    let owner = std::fs::metadata(format!("/proc/{}", server.pid.unwrap())).unwrap().uid();
    assert_ne!(owner, 0, "{server:?}");

    let client = client(&plane.kubeconfig()).await;
    for component in ["kube-controller-manager", "kube-scheduler"] {
        let holder =
            eventually(&format!("{component} leads"), Duration::from_secs(20), async || match lease_holder(
                &client, component,
            )
            .await
            {
                Ok(Some(holder)) => Ok(holder),
                other => Err(other),
            })
            .await;
        let (_, status) = plane.status_text().await;
        assert_eq!(status.contains("Notice (SlowFailover)"), !hostnames, "{status}");
        if hostnames {
            assert!(holder.starts_with(&format!("{component}-0_")), "{holder}");
        } else {
            println!("this machine does not let unprivileged users set a hostname");
        }
    }
}

/// Whether the user can set a hostname in a user namespace, checked independently of Pilothouse.
async fn hostnames_are_allowed(unshare: Spawn) -> bool {
    let probe = unshare
        .arguments(["--user", "--map-root-user", "--uts", "/bin/hostname", "probe"])
        .allow_any_thread();
    capture(&probe, Duration::from_secs(20)).await.unwrap().exit == ChildExit::Exited(0)
}
