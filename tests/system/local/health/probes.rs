//! A supervisor answers probes quickly and accurately while its child hangs, and restarts a hung
//! child.

use std::time::Duration;

use test_harness::{Frozen, Instance, LocalPlane, eventually};
use tokio::time::Instant;

use crate::local::health::false_alarms::{TWO_API_SERVERS, until_responsive};

/// The documented 99th percentile latency of the health endpoints.
const MAX_LATENCY: Duration = Duration::from_secs(1);
/// Requests to each of /readyz and /statusz while a child is frozen.
const REQUESTS: usize = 220;
/// A slow machine sends fewer requests instead, because controllers lose their leases after 10 s.
const LONGEST_FREEZE: Duration = Duration::from_secs(7);
/// With fewer samples, the 99th percentile is just the maximum.
const FEWEST_REQUESTS: usize = 100;
/// Spreads the requests over all phases of the supervisor's own probes, which time out after 1.4 s.
const PAUSE: Duration = Duration::from_millis(12);
/// etcd is probed every 1.5 s and an API server every second. A probe times out after 1.4 s.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(5);
/// A controller is probed every 4 s, and is unready 1.7 s after a probe that gets no response.
const CONTROLLER_UNREADY_TIMEOUT: Duration = Duration::from_secs(7);
/// Covers 30 s of failing liveness, the kill, a start on a busy machine and a leader election.
const RESTART_TIMEOUT: Duration = Duration::from_secs(90);

struct Probes {
    client: reqwest::Client,
    endpoint: String,
}

impl Probes {
    fn of(instance: &Instance) -> Self {
        net::tls::install_provider();
        // Like kubelet, use a new connection for each probe.
        let client = reqwest::Client::builder().pool_max_idle_per_host(0).timeout(Duration::from_secs(10));
        Self { client: client.build().unwrap(), endpoint: instance.endpoint.clone() }
    }

    /// Returns the status code, the body and the latency.
    async fn ask(&self, path: &str) -> (u16, String, Duration) {
        let asked = Instant::now();
        let answer = self.client.get(format!("{}{path}", self.endpoint)).send().await;
        let answer = answer.unwrap_or_else(|error| panic!("{}{path}: {error:?}", self.endpoint));
        let code = answer.status().as_u16();
        let body = answer.text().await.unwrap();
        (code, body, asked.elapsed())
    }
}

fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    sorted[(sorted.len() * percent).div_ceil(100) - 1]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_child_never_delays_probes_and_is_eventually_restarted() {
    // A frozen API server is unready only while another one serves.
    let plane = LocalPlane::ready(&TWO_API_SERVERS).await;
    for instance in plane.instances().await.unwrap().iter().filter(|instance| instance.pid.is_some()) {
        until_responsive(&plane).await;
        // A controller that is still starting may exit while an earlier instance is frozen.
        let instance = &plane.instance(&instance.name).await;
        answers_while_frozen(instance).await;
        // A short freeze must not cause a restart.
        plane.until_ready_without_restarts(std::slice::from_ref(instance), Duration::from_secs(60)).await;
        plane.until_ready(Duration::from_secs(60)).await;
    }
    is_restarted_when_hung(&plane, "kube-apiserver-0").await;
}

async fn answers_while_frozen(instance: &Instance) {
    let probes = Probes::of(instance);
    let frozen = Frozen::of(instance);
    let began = Instant::now();

    let mut unready_after = None;
    let mut taken: [Vec<Duration>; 2] = Default::default();
    while (taken[0].len() < REQUESTS || unready_after.is_none()) && began.elapsed() < LONGEST_FREEZE {
        let (code, body, took) = probes.ask("/readyz").await;
        taken[0].push(took);
        if code == 503 {
            assert!(body.contains("[-]child failed: ") && body.contains(": "), "no reason: {body}");
            let _first = unready_after.get_or_insert_with(|| (began.elapsed(), body));
        } else {
            assert_eq!(code, 200);
            assert!(unready_after.is_none(), "{} cannot be ready again", instance.name);
        }

        let (code, body, took) = probes.ask("/statusz").await;
        taken[1].push(took);
        assert!(code == 200 && body.contains(&instance.name), "{code}: {body}");

        let (code, body, _) = probes.ask("/livez").await;
        assert_eq!(code, 200, "a frozen child must not fail the supervisor's liveness: {body}");
        tokio::time::sleep(PAUSE).await;
    }

    let frozen_for = began.elapsed();
    let (after, reason) = unready_after.unwrap_or_else(|| panic!("{} stayed ready", instance.name));
    for (path, taken) in ["/readyz", "/statusz"].into_iter().zip(&mut taken) {
        assert!(taken.len() >= FEWEST_REQUESTS, "{path} only {} times in {frozen_for:?}", taken.len());
        taken.sort();
        let [p50, p99, p100] = [50, 99, 100].map(|percent| percentile(taken, percent));
        println!(
            "{} frozen for {frozen_for:.1?}: {path} {} times: p50 {p50:?}, p99 {p99:?}, p100 {p100:?}",
            instance.name,
            taken.len()
        );
        assert!(p99 < MAX_LATENCY, "{path} of {}: {p99:?}", instance.name);
    }

    println!("{} unready after {after:?}: {}", instance.name, reason.lines().next().unwrap_or_default());
    let is_controller =
        instance.component == "kube-controller-manager" || instance.component == "kube-scheduler";
    let bound = if is_controller { CONTROLLER_UNREADY_TIMEOUT } else { UNREADY_TIMEOUT };
    assert!(after < bound, "{} was ready for {after:?}", instance.name);

    drop(frozen);
    eventually(&format!("{} is ready again", instance.name), Duration::from_secs(30), async || match probes
        .ask("/readyz")
        .await
    {
        (200, _, _) => Ok(()),
        other => Err(other),
    })
    .await;
}

async fn is_restarted_when_hung(plane: &LocalPlane, name: &str) {
    let before = plane.instance(name).await;
    let probes = Probes::of(&before);
    let frozen = Frozen::of(&before);
    let began = Instant::now();
    eventually(&format!("{name} is replaced"), RESTART_TIMEOUT, async || {
        let (code, body, _) = probes.ask("/livez").await;
        assert_eq!(code, 200, "a supervisor that can restart its child must stay live: {body}");
        let status: serde_json::Value = serde_json::from_str(&probes.ask("/statusz").await.1).unwrap();
        let replaced = status["restarts"] == 1 && status["ready"] == true;
        if replaced { Ok(()) } else { Err(status) }
    })
    .await;
    println!("{name} hung, and was restarted and ready after {:?}", began.elapsed());
    assert!(began.elapsed() > Duration::from_secs(30), "a hang of under 30 s must not cause a kill");
    drop(frozen);
    plane.until_ready(Duration::from_secs(60)).await;
    let now = plane.instance(name).await;
    assert_ne!(now.pid, before.pid);
    assert_eq!((now.supervisor_pid, now.restarts), (before.supervisor_pid, 1), "{now:?}");
}
