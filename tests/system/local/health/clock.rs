//! A wrong clock produces an error that names the clock, and damages no data.

#[cfg(target_arch = "x86_64")]
mod jumps;

use std::time::Duration;

use base_process::ChildExit;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use test_harness::{LocalPlane, SMALLEST, client, create_namespace, fake_clock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_before_the_ca_validity_period_is_reported_and_harmless() {
    let mut plane = LocalPlane::ready(&SMALLEST).await;
    create_namespace(&client(&plane.kubeconfig()).await, "kept").await;
    assert_eq!(plane.stop().await, ChildExit::Exited(0), "{}", plane.output());

    let library = fake_clock();
    plane.set_environment(&[
        ("LD_PRELOAD", library.to_str().unwrap()),
        ("FAKETIME", "-30d"),
        // Shift only the wall clock.
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ]);
    plane.start();
    assert_eq!(plane.wait_for_exit().await, ChildExit::Exited(1), "{}", plane.output());
    let text = plane.output();
    for word in ["certificate-authority-0 rejected its configuration", "clock says", "correct the clock"] {
        assert!(text.contains(word), "{word} is not in: {text}");
    }

    plane.set_environment(&[]);
    plane.start();
    plane.until_ready(Duration::from_secs(120)).await;
    let namespaces: Api<Namespace> = Api::all(client(&plane.kubeconfig()).await);
    assert!(namespaces.get_opt("kept").await.unwrap().is_some(), "earlier data survives");
}
