//! The flags of `cargo xtask release`.

use anyhow::{Result, ensure};

use crate::architecture::Architecture;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Registry and path to push to, such as registry.example/team. Log in first, with `buildah login`
    /// and `helm registry login`.
    #[arg(long, value_name = "HOST/PATH", value_parser = registry)]
    pub(super) registry: String,
    /// Architectures, separated by commas. Another architecture needs a cross compiler [default:
    /// this machine's].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAMES")]
    pub(super) architecture: Vec<Architecture>,
    /// URL at which the files of this version can be read. Alerts link to the runbooks below it.
    #[arg(long, value_name = "URL")]
    pub(super) source_url: Option<String>,
    /// Cargo profile: `release`, or `ci`, which builds much faster and is slightly larger.
    #[arg(long, env = "PILOTHOUSE_RELEASE_PROFILE", default_value = "release", value_name = "NAME")]
    pub(super) profile: String,
    /// Push to a registry that has no TLS.
    #[arg(long)]
    pub(super) plain_http: bool,
    /// Do not check that the default upstream images are published.
    #[arg(long, env = "PILOTHOUSE_RELEASE_SKIP_IMAGE_CHECK")]
    pub(super) skip_image_check: bool,
    /// Fail if an image exceeds the project's size limit.
    #[arg(long)]
    pub(super) check_sizes: bool,
}

/// Accepts `HOST` or `HOST/PATH`. Without a host, each tool would pick its own default registry.
fn registry(text: &str) -> Result<String> {
    ensure!(!text.contains("://"), "leave out the scheme, as in registry.example/team");
    let mut parts = text.split('/');
    let host = parts.next().unwrap_or_default();
    ensure!(host.contains(['.', ':']), "start with the registry's host name, as in registry.example/team");
    let is_allowed = |character: char| matches!(character, 'a'..='z' | '0'..='9' | '.' | '_' | '-');
    ensure!(
        parts.all(|part| !part.is_empty() && part.chars().all(is_allowed)),
        "the path may contain only lowercase letters, digits, '.', '_' and '-', and must not end with '/'"
    );
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_needs_a_host_and_a_valid_path() {
        for valid in ["registry.example", "registry.example/team/a-b", "localhost:5000/team"] {
            assert_eq!(registry(valid).unwrap(), valid);
        }
        for invalid in ["", "team", "team/app", "oci://registry.example", "a.example/Team", "a.example/"] {
            assert!(registry(invalid).is_err(), "{invalid}");
        }
    }
}
