//! Authorization rules: which component may request which certificates and shared keys. No I/O.

use base_names::Component;

use crate::{Profile, SharedKeySet};

/// Whether `component` may request a certificate of `profile`.
#[must_use]
pub const fn may_request_certificate(component: Component, profile: Profile) -> bool {
    match profile {
        Profile::EtcdServer | Profile::EtcdPeer | Profile::EtcdMemberClient => {
            matches!(component, Component::Etcd)
        }
        Profile::ApiserverServing
        | Profile::ApiserverEtcdClient
        | Profile::ApiserverKubeletClient
        | Profile::ApiserverFrontProxyClient => matches!(component, Component::KubeApiserver),
        Profile::ControllerManagerClient | Profile::ControllerManagerServing => {
            matches!(component, Component::KubeControllerManager)
        }
        Profile::SchedulerClient | Profile::SchedulerServing => matches!(component, Component::KubeScheduler),
        Profile::CloudControllerManagerClient | Profile::CloudControllerManagerServing => {
            matches!(component, Component::CloudControllerManager)
        }
        Profile::KonnectivityClient
        | Profile::KonnectivityAgentServing
        | Profile::KonnectivityTunnelServing => {
            matches!(component, Component::Konnectivity)
        }
        Profile::ClusterBootstrapClient => matches!(component, Component::ClusterBootstrap),
        Profile::EtcdBackupClient => matches!(component, Component::EtcdBackup),
        // `pilothouse up` or the certificate-authority itself writes the admin kubeconfig. Both can
        // read the CA keys anyway. So can an operator who gets one of their tokens.
        Profile::Administrator
        | Profile::EmergencyAdministrator
        | Profile::MetricsClient
        | Profile::CertificateAuthorityServing => {
            matches!(component, Component::CertificateAuthority)
        }
        Profile::NodeClient | Profile::NodeServing | Profile::KubeProxyClient => {
            matches!(component, Component::Node)
        }
    }
}

/// Whether `component` may request the shared keys of `set`.
#[must_use]
pub const fn may_request_keys(component: Component, set: SharedKeySet) -> bool {
    match set {
        SharedKeySet::ServiceAccount => {
            matches!(component, Component::KubeApiserver | Component::KubeControllerManager)
        }
        SharedKeySet::Encryption => matches!(component, Component::KubeApiserver),
        SharedKeySet::ClusterSigning => matches!(component, Component::KubeControllerManager),
    }
}

#[cfg(test)]
mod tests {
    use Component::{KubeApiserver, KubeControllerManager};

    use super::*;

    fn all_components() -> impl Iterator<Item = Component> {
        Component::ALL.into_iter().chain([Component::Node])
    }

    #[test]
    fn exactly_one_component_may_request_each_profile() {
        for profile in Profile::ALL {
            let entitled =
                all_components().filter(|component| may_request_certificate(*component, profile)).count();
            assert_eq!(entitled, 1, "{profile}");
        }
    }

    #[test]
    fn shared_keys_are_limited_to_the_components_that_need_them() {
        let entitled = |set| all_components().filter(move |component| may_request_keys(*component, set));
        assert!(entitled(SharedKeySet::ServiceAccount).eq([KubeApiserver, KubeControllerManager]));
        assert!(entitled(SharedKeySet::Encryption).eq([KubeApiserver]));
        assert!(entitled(SharedKeySet::ClusterSigning).eq([KubeControllerManager]));
    }
}
