//! The CAs of a control plane: their names, trust bundles and consumers. No I/O.

use std::fmt;

use base_names::files;
use serde::{Deserialize, Serialize};

/// A certificate authority (CA) of the control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Authority {
    /// Signs for API servers, their clients and kubelets. An administrator of the hosted cluster can
    /// have it sign any name through a `CertificateSigningRequest`.
    Cluster,
    /// Signs for etcd servers and clients.
    Etcd,
    /// Signs for etcd peers only, so that an API server's etcd certificate cannot be used for Raft.
    EtcdPeer,
    /// Signs the certificate that API servers present to aggregated API servers and to konnectivity
    /// servers, and the certificate with which the latter respond.
    FrontProxy,
    /// Signs the serving certificate of the certificate authority. Supervisors send their tokens
    /// to that server and accept shared keys from it, so no tenant may be able to use this CA.
    Internal,
}

impl Authority {
    /// All CAs.
    pub const ALL: [Self; 5] = [Self::Cluster, Self::Etcd, Self::EtcdPeer, Self::FrontProxy, Self::Internal];

    /// The CA's name in paths and certificate subjects.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Etcd => "etcd",
            Self::EtcdPeer => "etcd-peer",
            Self::FrontProxy => "front-proxy",
            Self::Internal => "internal",
        }
    }

    /// The CN of the CA certificate with this number. Numbers start at 1 and rise with each
    /// rotation.
    pub fn common_name(self, number: u64) -> String {
        if number == 1 { format!("pilothouse {self} CA") } else { format!("pilothouse {self} CA {number}") }
    }

    /// Parses a CN created by [`Self::common_name`] into the CA and its number.
    pub fn by_common_name(common_name: &str) -> Option<(Self, u64)> {
        Self::ALL.into_iter().find_map(|authority| {
            let rest = common_name.strip_prefix(&authority.common_name(1))?;
            let number = if rest.is_empty() { 1 } else { rest.strip_prefix(' ')?.parse().ok()? };
            Some((authority, number))
        })
    }

    /// Describes which flags read the CA's trust bundle, and how a changed bundle is loaded.
    pub const fn read_by(self) -> &'static str {
        match self {
            Self::Cluster => {
                "kube-apiserver --client-ca-file reloads it; --kubelet-certificate-authority, \
                 kube-controller-manager --root-ca-file and controller kubeconfigs need a restart"
            }
            Self::Etcd => "etcd --trusted-ca-file needs a restart; the API servers' supervisors reload it",
            Self::Internal => "supervisors reload it, to verify the certificate-authority",
            Self::EtcdPeer => "etcd --peer-trusted-ca-file needs a restart",
            Self::FrontProxy => "kube-apiserver --requestheader-client-ca-file reloads it",
        }
    }

    /// The file name of the CA's trust bundle.
    pub const fn bundle(self) -> &'static str {
        match self {
            Self::Cluster => files::CLUSTER_BUNDLE,
            Self::Etcd => files::ETCD_BUNDLE,
            Self::EtcdPeer => files::ETCD_PEER_BUNDLE,
            Self::FrontProxy => files::FRONT_PROXY_BUNDLE,
            Self::Internal => files::INTERNAL_BUNDLE,
        }
    }
}

impl fmt::Display for Authority {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_names_round_trip() {
        for authority in Authority::ALL {
            for number in [1, 2, 10] {
                assert_eq!(
                    Authority::by_common_name(&authority.common_name(number)),
                    Some((authority, number))
                );
            }
        }

        assert_eq!(Authority::Cluster.common_name(1), "pilothouse cluster CA");
        assert_eq!(Authority::Cluster.common_name(2), "pilothouse cluster CA 2");
        for foreign in ["pilothouse cluster CA2", "pilothouse cluster CA x", "etcd-0"] {
            assert_eq!(Authority::by_common_name(foreign), None);
        }
    }
}
