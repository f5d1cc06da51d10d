//! The stored settings of authentication and encryption. A later `up` that forgot them could not
//! verify tokens or read objects. No I/O.

use std::path::PathBuf;

use base_names::{Component, ResourceName};
use serde::{Deserialize, Serialize};

use crate::settings::{OrNone, all_or, one_or};

/// The flags as given. An absent flag keeps its stored value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestedApi {
    /// The absolute path of a JSON list of JWT authenticators.
    pub jwt_authenticators: Option<OrNone<PathBuf>>,
    /// The issuers of ServiceAccount tokens.
    pub service_account_issuers: Vec<OrNone<String>>,
    /// Whether anyone may read the issuer's discovery documents.
    pub anonymous_issuer_discovery: Option<bool>,
    /// The resources to encrypt in addition to Secrets.
    pub encrypted_resources: Vec<OrNone<ResourceName>>,
    /// The absolute path of a KMS plugin's socket.
    pub kms_socket: Option<OrNone<PathBuf>>,
    /// The name of the KMS provider.
    pub kms_name: Option<String>,
    /// Whether the KMS plugin only decrypts.
    pub kms_decrypt_only: Option<bool>,
}

/// The stored values of [`RequestedApi`]. Empty values select the supervisors' defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApiSettings {
    jwt_authenticators: Option<PathBuf>,
    pub(crate) service_account_issuers: Vec<String>,
    anonymous_issuer_discovery: bool,
    encrypted_resources: Vec<String>,
    kms_socket: Option<PathBuf>,
    kms_name: Option<String>,
    kms_decrypt_only: bool,
}

impl RequestedApi {
    pub(crate) fn resolve(self, stored: ApiSettings) -> ApiSettings {
        let resources = self.encrypted_resources.into_iter().map(|it| OrNone(it.0.map(|it| it.to_string())));
        ApiSettings {
            jwt_authenticators: one_or(self.jwt_authenticators, stored.jwt_authenticators),
            service_account_issuers: all_or(
                self.service_account_issuers,
                Some(&stored.service_account_issuers),
            ),
            anonymous_issuer_discovery: self
                .anonymous_issuer_discovery
                .unwrap_or(stored.anonymous_issuer_discovery),
            encrypted_resources: all_or(resources.collect(), Some(&stored.encrypted_resources)),
            kms_socket: one_or(self.kms_socket, stored.kms_socket),
            kms_name: self.kms_name.or(stored.kms_name),
            kms_decrypt_only: self.kms_decrypt_only.unwrap_or(stored.kms_decrypt_only),
        }
    }
}

impl ApiSettings {
    /// Returns the arguments that pass these settings to a component's Pilothouse binary.
    pub(crate) fn arguments(&self, component: Component) -> Vec<String> {
        let mut arguments = Vec::new();
        if matches!(component, Component::KubeApiserver | Component::ClusterBootstrap) {
            arguments
                .extend(self.anonymous_issuer_discovery.then(|| "--anonymous-issuer-discovery".to_owned()));
            arguments.extend(self.encrypted_resources.iter().map(|it| format!("--encrypted-resource={it}")));
        }
        if component != Component::KubeApiserver {
            return arguments;
        }
        arguments.extend(
            self.jwt_authenticators.iter().map(|it| format!("--jwt-authenticators={}", it.display())),
        );
        arguments
            .extend(self.service_account_issuers.iter().map(|it| format!("--service-account-issuer={it}")));
        if let Some(socket) = &self.kms_socket {
            arguments.push(format!("--kms-socket={}", socket.display()));
            arguments.extend(self.kms_name.iter().map(|name| format!("--kms-name={name}")));
            arguments.extend(self.kms_decrypt_only.then(|| "--kms-decrypt-only".to_owned()));
        }
        arguments
    }

    /// Returns the name of the KMS provider, if a plugin is configured.
    pub(crate) fn kms_name(&self) -> Option<&str> {
        self.kms_socket.as_ref().map(|_| self.kms_name.as_deref().unwrap_or(base_names::DEFAULT_KMS_NAME))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_kept_until_they_are_cleared() {
        let first = RequestedApi {
            encrypted_resources: vec!["configmaps".parse().unwrap()],
            kms_socket: Some("/kms.sock".parse().unwrap()),
            ..RequestedApi::default()
        }
        .resolve(ApiSettings::default());
        let kept = RequestedApi::default().resolve(first);
        assert_eq!(
            kept.arguments(Component::KubeApiserver),
            ["--encrypted-resource=configmaps", "--kms-socket=/kms.sock"]
        );
        assert_eq!(kept.arguments(Component::ClusterBootstrap), ["--encrypted-resource=configmaps"]);
        let cleared =
            RequestedApi { kms_socket: Some(OrNone(None)), ..RequestedApi::default() }.resolve(kept);
        assert_eq!(cleared.arguments(Component::KubeApiserver), ["--encrypted-resource=configmaps"]);
    }
}
