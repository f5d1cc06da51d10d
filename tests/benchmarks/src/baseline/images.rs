//! Finds the upstream images on the nodes. The baseline and Pilothouse use the same images.

use anyhow::{Context as _, Result};
use base_names::Component;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};
use management_cluster::ComponentVersions;

/// The names of images on the nodes.
pub(crate) struct Images(Vec<String>);

impl Images {
    /// Lists the nodes' images for `versions`. Fails if a component has no image.
    pub(crate) async fn loaded(client: &kube::Client, versions: &ComponentVersions) -> Result<Self> {
        let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await?;
        let images = nodes
            .items
            .into_iter()
            .filter_map(|node| node.status?.images)
            .flatten()
            .filter_map(|it| it.names);
        let kubernetes_suffix = format!(":v{}", versions.kubernetes);
        // etcd image tags have a build number after the version.
        let etcd_infix = format!("/etcd:{}-", versions.etcd);
        let images =
            images.flatten().filter(|name| name.ends_with(&kubernetes_suffix) || name.contains(&etcd_infix));
        let images = Self(images.collect());
        for component in [
            Component::Etcd,
            Component::KubeApiserver,
            Component::KubeControllerManager,
            Component::KubeScheduler,
        ] {
            images.of(component).with_context(|| format!("no node has an image of {component}"))?;
        }
        Ok(images)
    }

    /// Returns the image of `component`.
    pub(super) fn of(&self, component: Component) -> Option<&str> {
        let prefix = format!("registry.k8s.io/{component}:");
        self.0.iter().find(|name| name.starts_with(&prefix)).map(String::as_str)
    }

    #[cfg(test)]
    pub(super) fn from_names(names: impl IntoIterator<Item = String>) -> Self {
        Self(names.into_iter().collect())
    }
}
