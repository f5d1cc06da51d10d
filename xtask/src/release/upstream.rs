//! Checks that the upstream images which the chart uses by default are published.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};
use base_names::images::{CORE_DNS, HAPROXY, KONNECTIVITY_AGENT};
use serde_json::Value;

use super::chart::NAME;
use crate::architecture::Architecture;
use crate::components::DEFAULT_KUBERNETES;
use crate::images::{self, DEFAULT_REPOSITORY};
use crate::program;

/// Fails if a registry answers that it lacks an image. Any other failure is a warning, because a
/// release must also work without internet access.
pub(super) fn check(helm: &Path, architectures: &[Architecture], work: &Path) -> Result<()> {
    // An older Helm assumes a cluster that the chart rejects.
    let template = ["template", &format!("charts/{NAME}"), &format!("--kube-version={DEFAULT_KUBERNETES}.0")];
    let rendered = program::output(program::program(helm).args(template))?;

    let (mut missing, mut unreachable) = (Vec::new(), BTreeSet::new());
    for image in &default_images(&rendered) {
        let registry = image.split('/').next().unwrap_or_default();
        // Each attempt can take a minute behind a firewall.
        if unreachable.contains(registry) {
            continue;
        }

        eprintln!("Checking {image}");
        match images::published_index(image, work) {
            Ok(index) => {
                let absent = architectures.iter().filter(|it| !runs_on(index.as_ref(), **it));
                missing.extend(absent.map(|it| format!("{image} for {}", it.name())));
            }
            Err(error) => {
                eprintln!("warning: the images on {registry} are not checked: {error:#}");
                unreachable.insert(registry.to_owned());
            }
        }
    }

    ensure!(
        missing.is_empty(),
        "an install with the default values could not pull {}; if your values name other images, pass \
         --skip-image-check",
        missing.join(", ")
    );
    Ok(())
}

/// The upstream images in the `rendered` chart, and those of the add-ons.
fn default_images(rendered: &str) -> BTreeSet<String> {
    let in_chart = rendered.lines().filter_map(|line| line.trim().strip_prefix("image: "));
    let upstream = in_chart.map(|it| it.trim_matches('"')).filter(|it| !it.starts_with(DEFAULT_REPOSITORY));
    let add_ons = [CORE_DNS, HAPROXY, KONNECTIVITY_AGENT].map(|it| format!("{}:{}", it.repository, it.tag));
    // kube-proxy has the API server's version.
    upstream
        .flat_map(|it| [it.to_owned(), it.replace("/kube-apiserver:", "/kube-proxy:")])
        .chain(add_ons)
        .collect()
}

fn runs_on(index: Option<&Value>, architecture: Architecture) -> bool {
    let manifests = index.and_then(|it| it["manifests"].as_array()).into_iter().flatten();
    manifests
        .map(|it| &it["platform"])
        .any(|it| it["os"] == "linux" && it["architecture"] == architecture.name())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn add_ons_are_checked_and_our_own_images_are_not() {
        let rendered =
            format!("  image: \"{DEFAULT_REPOSITORY}/a:1\"\n  image: \"r.example/kube-apiserver:v1\"");
        let images = default_images(&rendered);
        assert!(images.len() == 5 && images.contains("r.example/kube-proxy:v1"), "{images:?}");
    }

    #[test]
    fn an_image_must_exist_for_the_architecture() {
        let index = json!({"manifests": [{"platform": {"os": "linux", "architecture": "amd64"}}]});
        assert!(runs_on(Some(&index), Architecture::Amd64));
        assert!(!runs_on(Some(&index), Architecture::Arm64) && !runs_on(None, Architecture::Amd64));
    }
}
