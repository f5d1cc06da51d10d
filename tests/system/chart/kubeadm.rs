//! Compares the flags of running components with the manifests of `kubeadm init`. The reference page
//! must list exactly the differences.

use std::collections::{BTreeMap, BTreeSet};

use base_names::Component::{self, Etcd, KubeApiserver, KubeControllerManager, KubeScheduler};
use serde_json::json;
use test_harness::chart::{Rendered, container, strings};
use test_harness::{KubeadmControlPlane, LocalPlane, SMALLEST, repository_root};

use crate::chart::CHART;

const PAGE: &str = "docs/reference/kubeadm-differences.md";
const COMPONENTS: [Component; 4] = [KubeApiserver, KubeControllerManager, KubeScheduler, Etcd];
/// Names and addresses, which differ between any two clusters.
const IDENTITY: [&str; 12] = [
    "--advertise-address",
    "--advertise-client-urls",
    "--cluster-name",
    "--etcd-servers",
    "--initial-advertise-peer-urls",
    "--initial-cluster",
    "--initial-cluster-state",
    "--initial-cluster-token",
    "--listen-client-urls",
    "--listen-peer-urls",
    "--name",
    "--secure-port",
];
/// What the binaries use if kubeadm omits the flag. Controllers read the last three from the API.
const IMPLIED: [&str; 13] = [
    "--bind-address=0.0.0.0",
    "--leader-elect-lease-duration=15s",
    "--leader-elect-renew-deadline=10s",
    "--leader-elect-retry-period=2s",
    "--log-format=json",
    "--logger=zap",
    "--request-timeout=60s",
    "--shutdown-send-retry-after=false",
    "--tls-min-version=TLS1.2",
    "--tls-min-version=VersionTLS12",
    "--client-ca-file=FILE",
    "--requestheader-allowed-names=front-proxy-client",
    "--requestheader-client-ca-file=FILE",
];

type Flags = BTreeMap<String, String>;

/// All paths count as equal.
fn parse(arguments: &[impl AsRef<str>]) -> Flags {
    let flags = arguments.iter().map(AsRef::as_ref).filter(|it| it.starts_with("--"));
    flags
        .map(|it| it.split_once('=').unwrap_or((it, "true")))
        .map(|(flag, value)| {
            (flag.to_owned(), if value.starts_with('/') { "FILE" } else { value }.to_owned())
        })
        .collect()
}

/// Returns the flags in one column of the component's rows. The first column is 1.
fn documented(component: Component, column: usize) -> Vec<String> {
    let page = std::fs::read_to_string(repository_root().join(PAGE)).unwrap();
    let key = format!("`{}`", component.descriptor().values_key);
    let rows = page.lines().filter(|line| line.split('|').nth(1).is_some_and(|it| it.contains(&key)));
    let words = rows.flat_map(|row| row.split('|').nth(column).unwrap().split('`'));
    words.filter(|it| it.starts_with("--")).map(str::to_owned).collect()
}

async fn running_flags(plane: &LocalPlane, component: Component) -> Flags {
    parse(&plane.instance(&component.instance(0)).await.replica().arguments().unwrap())
}

/// Returns what a Pod adds to `pilothouse up`, which listens on loopback and has no tunnel.
fn flags_of_pod(rendered: &Rendered, component: Component) -> Flags {
    let main = container(rendered.pod(&format!("demo-{component}")).unwrap(), component.name()).unwrap();
    let mut flags: Vec<_> = strings(&main["args"]).into_iter().skip_while(|it| *it != "--").skip(1).collect();
    flags.extend((component != Etcd).then_some("--bind-address=0.0.0.0"));
    flags.extend((component == KubeApiserver).then_some("--egress-selector-config-file=FILE"));
    parse(&flags)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_lists_exactly_the_flags_that_differ() {
    let commands = KubeadmControlPlane::default_commands(COMPONENTS.map(Component::name)).await;
    let rendered = Rendered::of(CHART, &[], &[]).unwrap();
    let plane = LocalPlane::ready(&["--etcd=1", "--api-servers=2"]).await;

    let mut errors = Vec::new();
    for (component, command) in COMPONENTS.into_iter().zip(commands) {
        let (theirs, mut ours) = (parse(&command), running_flags(&plane, component).await);
        ours.extend(flags_of_pod(&rendered, component));

        let differs = |flag: &&str| match (ours.get(*flag), theirs.get(*flag)) {
            _ if IDENTITY.contains(flag) => false,
            (Some(value), None) => !IMPLIED.contains(&format!("{flag}={value}").as_str()),
            (ours, theirs) => ours != theirs,
        };
        let mut unlisted: BTreeSet<_> =
            ours.keys().chain(theirs.keys()).map(String::as_str).filter(differs).collect();

        for entry in documented(component, 2) {
            let is_current = match entry.split_once('=') {
                Some((flag, value)) => unlisted.remove(flag) && ours.get(flag).is_some_and(|it| it == value),
                None => unlisted.remove(entry.as_str()),
            };
            errors.extend((!is_current).then(|| format!("{component}: {entry} is out of date")));
        }
        errors.extend(unlisted.into_iter().map(|flag| {
            format!("{component}: {flag} is {:?} instead of {:?}", ours.get(flag), theirs.get(flag))
        }));
    }

    assert!(errors.is_empty(), "remove the difference, or update {PAGE}: {errors:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_control_plane_starts_with_the_flags_of_the_way_back() {
    let values = COMPONENTS.map(|it| {
        format!("--set-json={}.extraArgs={}", it.descriptor().values_key, json!(documented(it, 5)))
    });
    let plane = LocalPlane::ready(&[SMALLEST, values.each_ref().map(String::as_str)].concat()).await;
    for component in COMPONENTS {
        let running = running_flags(&plane, component).await;
        for (flag, value) in parse(&documented(component, 5)) {
            // Feature gates are appended to the defaults.
            let found = &running[&flag];
            assert!(*found == value || found.ends_with(&format!(",{value}")), "{component}: {flag}={found}");
        }
    }
}
