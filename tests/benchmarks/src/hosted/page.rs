//! Renders hosted.md and its plot. No I/O.

use std::fmt::Write as _;
use std::time::Duration;

use super::footprint::{CpuTime, Footprint};
use super::rounds::Installs;
use crate::page::{Page, range};
use crate::plot::{self, Group, Row};
use crate::sample::Sample;

/// The results of the install benchmark.
pub(crate) struct Results {
    /// With the chart's defaults.
    pub(crate) pilothouse: Installs,
    /// With image volumes.
    pub(crate) mounted: Installs,
    pub(crate) baseline: Installs,
    /// The delay between ready Pods and the memory measurement.
    pub(crate) settle: Duration,
    pub(crate) machine: String,
}

impl Results {
    /// Returns empty results.
    pub(crate) fn new(settle: Duration, machine: String) -> Self {
        let [pilothouse, mounted, baseline] = std::array::from_fn(|_| Installs::default());
        Self { pilothouse, mounted, baseline, settle, machine }
    }
}

/// Renders the page.
pub(crate) fn render(results: &Results) -> Page {
    let mut text = String::from(PREFACE);
    installs(&mut text, results);
    work(&mut text, results);
    memory(&mut text, results);
    text.push_str(METHOD);
    Page { name: "hosted.md", markdown: text, plots: vec![("hosted.svg", plot(results))] }
}

fn installs(text: &mut String, results: &Results) {
    let Results { pilothouse, mounted, baseline, .. } = results;
    let all = [baseline, pilothouse, mounted];
    let busy = Sample(all.iter().flat_map(|installs| installs.busy.0.iter().copied()).collect());
    let _infallible = write!(
        text,
        "Machine: {}.\nCPU use before each install: {}.\n\n\
         Times are the median (minimum to maximum) of {} interleaved installs. Ratios compare the median with\n\
         the baseline.\n\n\
         | Time until | Baseline | Pilothouse | Ratio | With image volumes | Ratio |\n\
         |---|---|---|---|---|---|\n",
        results.machine,
        range(&busy, 0, "%"),
        pilothouse.api_ready.0.len(),
    );
    for (what, of) in [
        ("The API is ready", (|installs| &installs.api_ready) as fn(&Installs) -> &Sample),
        ("All Pods are Ready", |installs| &installs.all_ready),
        ("Helm exits", |installs| &installs.helm),
    ] {
        let _infallible = write!(text, "| {what} | {} |", range(of(baseline), 1, "s"));
        for pilothouse in [pilothouse, mounted] {
            let ratio = of(pilothouse).median() / of(baseline).median();
            let _infallible = write!(text, " {} | {ratio:.2} |", range(of(pilothouse), 1, "s"));
        }
        text.push('\n');
    }
    let _infallible = write!(
        text,
        "\nContainer restarts: {} for the baseline, {} for Pilothouse and {} with image volumes.\n\n\
         ![Install times](hosted.svg)\n\n",
        baseline.restarts, pilothouse.restarts, mounted.restarts
    );
}

fn work(text: &mut String, results: &Results) {
    let all = [&results.baseline, &results.pilothouse, &results.mounted];
    text.push_str(CPU_TIME);
    for (what, value) in [
        ("Whole machine", (|work| work.machine) as fn(&CpuTime) -> f64),
        ("etcd and Kubernetes processes", |work| work.upstream),
        ("Pilothouse processes", |work| work.pilothouse),
    ] {
        let _infallible = write!(text, "| {what} |");
        for installs in all {
            let _infallible =
                write!(text, " {} |", range(&Sample(installs.work.iter().map(value).collect()), 1, "s"));
        }
        text.push('\n');
    }
    text.push('\n');
}

fn memory(text: &mut String, results: &Results) {
    let column = |installs: &Installs, value: fn(Footprint) -> f64| {
        range(&Sample(installs.footprints.iter().copied().map(value).collect()), 0, "MiB")
    };
    let pilothouse =
        Sample(results.pilothouse.footprints.iter().map(|footprint| footprint.pilothouse).collect());
    let _infallible = write!(
        text,
        "## Memory\n\nResident anonymous and shared memory of all processes, {} s after all Pods were Ready. Pod\n\
         sandboxes are excluded.\n\n| Processes | Baseline | Pilothouse |\n|---|---|---|\n\
         | Whole control plane | {} | {} |\n| etcd and Kubernetes | {} | {} |\n| Pilothouse ({} processes) | - | {} |\n\n",
        results.settle.as_secs(),
        column(&results.baseline, Footprint::total),
        column(&results.pilothouse, Footprint::total),
        column(&results.baseline, |footprint| footprint.upstream),
        column(&results.pilothouse, |footprint| footprint.upstream),
        results
            .pilothouse
            .footprints
            .iter()
            .map(|footprint| footprint.pilothouse_processes)
            .max()
            .unwrap_or_default(),
        range(&pilothouse, 1, "MiB"),
    );
}

fn plot(results: &Results) -> anyhow::Result<String> {
    let Results { pilothouse, mounted, baseline, .. } = results;
    let group = |text, of: fn(&Installs) -> &Sample| Group {
        text,
        rows: vec![
            Row::baseline("plain Pods", of(baseline)),
            Row::pilothouse(of(pilothouse)),
            Row::pilothouse(of(mounted)).labeled("image volumes"),
        ],
    };
    plot::dots(
        "seconds (dots are installs, lines are medians)",
        "Install time",
        &[group("API ready", |it| &it.api_ready), group("all Pods Ready", |it| &it.all_ready)],
    )
}

const CPU_TIME: &str = "## CPU time

CPU time from `helm install` until all Pods are Ready, summed over all CPUs. The whole machine also
runs the kubelets, containerd, the management cluster, Helm and the benchmark. An install cannot be
faster than the first row divided by the number of CPUs.

| Processes | Baseline | Pilothouse | With image volumes |
|---|---|---|---|
";

const PREFACE: &str = "# Install time and memory with Helm

To repeat this benchmark and regenerate this page, run `cargo xtask bench hosted` as root. It
creates three nodes on the machine and removes them afterwards. Times depend on the machine, so
compare the ratios.

## Install time

";

const METHOD: &str = "## Method

Each install creates three etcd members on volumes, two API servers, two controller managers and two
schedulers. The three nodes run kubelet, containerd, kube-proxy and CNI, and already have the
images. The nodes, the management cluster and the benchmark share one machine.

- *Pilothouse* uses `values-ha.yaml`, which has more Pods than the baseline. It creates its
  CAs, keys and certificates within the measured time.
- *With image volumes* also sets `images.supervisorDelivery: ImageVolume`.
- The *baseline* runs the same images as plain Pods, without supervisors. It uses a StatefulSet and
  Deployments with kubeadm's flags, probes and requests. Its CAs, keys and certificates are in
  Secrets before the clock starts.

The clock starts with `helm install`. The API is ready when `/readyz` succeeds through the Service.
A client on a node polls it every 0.1 s as the administrator.
";
