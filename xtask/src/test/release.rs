//! The claims of the release suite, and their results across interrupted runs.
//!
//! The steps share a cluster, so one test in tests/system/release.rs runs them. That test appends each
//! result to a file, whose name is a hash of the checkout.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use self::Outcome::{Failed, Passed, Skipped};
use super::selection::Test;
use crate::stopwatch::{Stopwatch, seconds};
use crate::{checkout, program};

/// Each step, and the words of the README's feature list that it checks. The steps run in this order.
const CLAIMS: &[(&str, &str)] = &[
    ("upgrade", "upgrade Kubernetes"),
    ("lost_volume", "A member that loses its volume rejoins"),
    ("etcd_rollout", "rollouts keep the quorum"),
    ("scale_etcd", "scale etcd"),
    ("rotate_keys", "rotate keys"),
    ("slow_disk", "If the etcd leader has a slow disk, another member takes over"),
    ("grow", "grow its volumes"),
    ("hibernate", "hibernate until their next request"),
    ("autoscaler", "autoscalers"),
    ("manifests", "vendors' manifests"),
    ("postgresql", "PostgreSQL"),
    ("flux", "Flux"),
    ("cloud", "cloud controllers"),
    ("cluster_api", "Cluster API"),
    ("kubeadm", "Workers join with kubeadm"),
    ("harmful_change", "Harmful changes are rejected, and the cluster keeps serving"),
    ("backup", "Backup is continuous"),
    ("restore", "restores an earlier state, and prints the command that undoes it"),
    ("namespace", "brings back one namespace while the API serves"),
    ("pause", "be paused"),
    ("dead_node", "kubelets notice a dead API server within 10 s"),
];
const PREFIX: &str = "release::";

/// One line of the results file.
#[derive(Deserialize)]
struct Attempt {
    step: String,
    result: Outcome,
    seconds: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Passed,
    /// This machine cannot inject the step's fault.
    Skipped,
    Failed,
}

/// The steps, which filters select as they do tests.
pub(super) fn steps() -> Vec<Test> {
    CLAIMS.iter().map(|(step, _)| Test { name: format!("{PREFIX}{step}"), is_long: false }).collect()
}

/// Runs the `selected` steps, and prints one row for each. `prepare` builds what some steps need, and
/// returns the `cargo test` command.
pub(super) fn run(
    selected: &[Test],
    target_directory: &Path,
    prepare: impl FnOnce(&[Test]) -> Result<Command>,
) -> Result<()> {
    let directory = target_directory.join("release-suite");
    fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let file = directory.join(format!("{}.jsonl", checkout_hash()?));

    let earlier = read(&file)?;
    let pending = pending(selected, &earlier);
    if pending.len() < selected.len() {
        let count = selected.len() - pending.len();
        eprintln!("Resuming after {count} finished steps. To repeat them, delete {}", file.display());
    }

    let mut has_succeeded = true;
    if !pending.is_empty() {
        let stopwatch = Stopwatch::start();
        let mut command = prepare(&pending)?;
        eprintln!("The builds took {stopwatch}");
        command.args(["--", "--nocapture", "--exact", "release::claims"]).env("PILOTHOUSE_RESULTS", &file);
        command.env("PILOTHOUSE_STEPS", pending.iter().map(step_of).collect::<Vec<_>>().join(","));
        has_succeeded = command.status().context("cannot start cargo")?.success();

        // A test process that crashes records nothing, and an earlier pass of its step must not count.
        if let Some(step) = pending.get(read(&file)?.len().saturating_sub(earlier.len())) {
            has_succeeded = false;
            let line = serde_json::json!({"step": step_of(step), "result": "failed", "seconds": 0});
            let opened = fs::File::options().create(true).append(true).open(&file);
            opened
                .and_then(|mut it| writeln!(it, "{line}"))
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
    }

    let attempts = read(&file)?;
    println!("\n{}", table(selected, &attempts, earlier.len()));
    ensure!(has_succeeded, "some steps failed or did not run, as listed above");
    Ok(())
}

fn step_of(test: &Test) -> &str {
    test.name.trim_start_matches(PREFIX)
}

/// The whole suite runs only the steps that have failed or not run. Steps that a filter selects always run.
fn pending(selected: &[Test], attempts: &[Attempt]) -> Vec<Test> {
    let is_done = |test: &Test| {
        attempts.iter().rfind(|it| it.step == step_of(test)).is_some_and(|it| it.result != Failed)
    };
    selected.iter().filter(|test| selected.len() < CLAIMS.len() || !is_done(test)).cloned().collect()
}

/// The first `earlier` attempts are from earlier runs. Their failures stay visible, so that repeating a
/// run cannot hide a flaky step.
fn table(selected: &[Test], attempts: &[Attempt], earlier: usize) -> String {
    let row = |step: &str, result: &str, time: &str, claim: &str| {
        format!("{step:16}{result:8}{time:>11}  {claim}").trim_end().to_owned()
    };
    let time = |count: u64| seconds(Duration::from_secs(count));

    let (mut rows, mut total) = (vec![row("STEP", "RESULT", "TIME", "THE README SAYS")], 0);
    for (step, claim) in CLAIMS.iter().filter(|(step, _)| selected.iter().any(|it| step_of(it) == *step)) {
        let Some(index) = attempts.iter().rposition(|it| it.step == *step) else {
            rows.push(row(step, "not run", "", claim));
            continue;
        };

        let last = &attempts[index];
        let source = if index < earlier { " [earlier run]" } else { "" };
        let has_failed = attempts[..index].iter().any(|it| it.step == *step && it.result == Failed);
        let history = if has_failed { " [failed before]" } else { "" };
        let result = match last.result {
            Passed => "passed",
            Skipped => "skipped",
            Failed => "FAILED",
        };
        rows.push(row(step, result, &time(last.seconds), &format!("{claim}{source}{history}")));
        total += last.seconds;
    }

    rows.push(row("total", "", &time(total), ""));
    rows.join("\n")
}

fn read(file: &Path) -> Result<Vec<Attempt>> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text.with_context(|| format!("cannot read {}", file.display()))?,
    };
    let attempts: Result<_, _> = text.lines().map(serde_json::from_str).collect();
    attempts.with_context(|| format!("cannot parse {}: delete it", file.display()))
}

/// Covers every file that git does not ignore, because the steps also follow the guides.
fn checkout_hash() -> Result<String> {
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let names = program::output(program::program("git").args(list))?;
    let mut names: Vec<_> = names.split_terminator('\0').collect();
    names.sort_unstable();
    let mut hash = Sha256::new();
    for name in names.into_iter().filter(|name| checkout::root().join(name).is_file()) {
        let content = fs::read(checkout::root().join(name)).with_context(|| format!("cannot read {name}"))?;
        hash.update(name);
        hash.update(Sha256::digest(content));
    }
    Ok(base16ct::lower::encode_string(&hash.finalize()[..8]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempts(results: &[(&str, Outcome)]) -> Vec<Attempt> {
        results.iter().map(|&(step, result)| Attempt { step: step.into(), result, seconds: 70 }).collect()
    }

    #[test]
    fn every_item_and_link_of_the_feature_list_has_a_step() {
        let readme = fs::read_to_string(checkout::root().join("README.md")).unwrap();
        let list = readme.split("\n\n").find(|paragraph| paragraph.starts_with("- **")).unwrap();
        let list = list.replace("\n  ", " ").replace("**", "");
        let mut parts = list.split('[');
        let mut text = parts.next().unwrap().to_owned();
        for part in parts {
            let (link, rest) = part.split_once("](").unwrap();
            assert!(CLAIMS.iter().any(|(_, claim)| claim.contains(link)), "no step checks {link:?}");
            text.extend([link, rest.split_once(')').unwrap().1]);
        }
        for item in text.lines() {
            assert!(CLAIMS.iter().any(|(_, claim)| item.contains(claim)), "no step checks {item:?}");
        }
        for (step, claim) in CLAIMS {
            assert!(text.contains(claim), "the README no longer says {claim:?}: update the step {step}");
        }
    }

    #[test]
    fn only_the_whole_suite_skips_the_steps_that_have_passed() {
        let earlier = attempts(&[("upgrade", Passed), ("lost_volume", Passed), ("lost_volume", Failed)]);
        assert_eq!(pending(&steps(), &earlier), steps()[1..]);
        assert_eq!(pending(&steps()[..2], &earlier), steps()[..2]);
    }

    #[test]
    fn a_skipped_step_is_shown_and_the_suite_resumes_after_it() {
        let earlier = attempts(&[("upgrade", Passed), ("lost_volume", Skipped)]);
        assert_eq!(pending(&steps(), &earlier), steps()[2..]);
        assert!(table(&steps(), &earlier, 0).contains("lost_volume     skipped"));
    }

    #[test]
    fn the_table_shows_earlier_results_and_failures() {
        let results =
            [("upgrade", Passed), ("lost_volume", Failed), ("lost_volume", Passed), ("etcd_rollout", Failed)];
        let expected = "\
STEP            RESULT         TIME  THE README SAYS
upgrade         passed         70 s  upgrade Kubernetes [earlier run]
lost_volume     passed         70 s  A member that loses its volume rejoins [failed before]
etcd_rollout    FAILED         70 s  rollouts keep the quorum
scale_etcd      not run              scale etcd
total                    3 min 30 s";
        assert_eq!(table(&steps()[..4], &attempts(&results), 2), expected);
    }
}
