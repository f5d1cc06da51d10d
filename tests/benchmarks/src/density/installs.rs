//! Measures concurrent installs of this build and, optionally, of another one.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use test_harness::hosted::TestNodes;

use super::NAME;
use super::metrics::Metrics;
use super::planes::{self, Plane, Timeline};
use super::usage::Usage;
use crate::sample::Sample;

/// The results of one build.
pub(super) struct Build {
    pub(super) name: &'static str,
    /// `None` means the images of this build.
    images: Option<PathBuf>,
    chart: PathBuf,
    /// The installs of all rounds.
    pub(super) timelines: Vec<Timeline>,
    /// For each round, the growth from `helm install` until all Pods were Ready.
    pub(super) usage: Vec<Usage>,
    /// For each round, the requests to the management API per control plane, from all clients.
    pub(super) requests: Sample,
    pub(super) restarts: i32,
}

/// The results of all builds. This build is first.
pub(super) struct Results {
    pub(super) control_planes: u32,
    pub(super) builds: Vec<Build>,
}

/// `other` is a directory with the images/ and charts/ of another build.
pub(super) async fn measure(control_planes: u32, rounds: u32, other: Option<&Path>) -> Result<Results> {
    let build = |name, images, chart| Build {
        name,
        images,
        chart,
        timelines: Vec::new(),
        usage: Vec::new(),
        requests: Sample::default(),
        restarts: 0,
    };
    let mut builds = vec![build("This build", None, test_harness::hosted::chart())];
    if let Some(other) = other {
        let (images, chart) = (other.join("images"), other.join("charts/hosted-control-plane"));
        ensure!(images.is_dir() && chart.is_dir(), "{} needs images/ and charts/", other.display());
        builds.push(build("Other build", Some(images), chart));
    }
    for round in 1..=rounds {
        for build in &mut builds {
            println!("round {round}: {}", build.name);
            // Both builds give their images the same names, so each batch needs new nodes.
            let nodes = match &build.images {
                Some(images) => TestNodes::with_images_in_state_directory(NAME, images).await,
                None => TestNodes::in_state_directory(NAME).await,
            };
            let planes = Plane::prepare(&nodes.cluster, &build.chart, control_planes).await;
            let requests_before = Metrics::of(&nodes.cluster).await?.requests()?;
            let before = Usage::now()?;
            build.timelines.extend(planes::install(&nodes.cluster, &planes, &[]).await?);
            let usage = Usage::now()?.since(&before);
            println!("{usage:.1?}");
            build.usage.push(usage);
            let requests = Metrics::of(&nodes.cluster).await?.requests()? - requests_before;
            build.requests.0.push(requests / f64::from(control_planes));
            build.restarts += planes::restarts(&nodes.cluster).await?;
            nodes.cluster.down().await?;
        }
    }
    Ok(Results { control_planes, builds })
}
