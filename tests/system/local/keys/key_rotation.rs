//! Rotates the shared keys with `pilothouse rotate`.

use std::time::Duration;

use serde_json::json;
use test_harness::{LocalPlane, values};

use crate::scenarios::key_rotation::rotate_both_keys;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_both_keys_is_invisible_to_clients() {
    let overlap = values(json!({"certificateAuthority.rotation.serviceAccountKeyOverlap": "20s"}));
    let plane = LocalPlane::with_values(&overlap).await;
    let start = async || {
        for key in ["service-account-key", "encryption-key"] {
            let (code, output, error) = plane.command(&["rotate", key]).await;
            assert_eq!(
                (code, output.contains("Started the rotation to key 2.")),
                (0, true),
                "{output}{error}"
            );
        }
    };
    let kills = Box::pin(rotate_both_keys(&plane, Duration::from_secs(20), start)).await;
    assert!(kills >= 5, "the certificate authority was killed only {kills} times");
}
