//! The components of a control plane, and one [`Descriptor`] for each. No I/O.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ports;

/// An upstream binary that runs under a supervisor, or a Pilothouse service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Component {
    /// The Pilothouse service that holds the CA keys and issues certificates.
    CertificateAuthority,
    /// etcd.
    Etcd,
    /// kube-apiserver.
    KubeApiserver,
    /// kube-controller-manager.
    KubeControllerManager,
    /// kube-scheduler.
    KubeScheduler,
    /// The cloud-controller-manager of any provider.
    CloudControllerManager,
    /// The konnectivity server, through which API servers reach nodes and Pods.
    Konnectivity,
    /// The Pilothouse service that reconciles required objects in the hosted cluster.
    ClusterBootstrap,
    /// The Pilothouse service that backs up etcd to object storage.
    EtcdBackup,
    /// The kubelet and kube-proxy of a worker node. A node requests certificates like a component,
    /// but it is not part of the control plane and not in [`Component::ALL`].
    Node,
}

/// The static properties of a component. The chart tests check that the chart agrees with them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Descriptor {
    /// The component's name, which is also the file name of its upstream binary on one machine.
    pub name: &'static str,
    /// The file name of the Pilothouse binary that runs the component.
    pub binary: &'static str,
    /// The component's key in the chart's `values.yaml`.
    pub values_key: &'static str,
    /// The user and group ID of the component's Pods. Each component has its own.
    pub uid: u32,
    /// The container ports as (name, number), without [`ports::HEALTH`]. The main port is first.
    pub ports: &'static [(&'static str, u16)],
    /// Whether the binary supervises an upstream child process.
    pub has_child: bool,
    /// Whether clients reach the component through a Service that is named after it.
    pub has_service: bool,
    /// When a local control plane stops the component.
    pub shutdown_stage: ShutdownStage,
}

/// The stages of an orderly shutdown, in order. A component stops before its dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShutdownStage {
    /// The clients of the API server.
    Controllers,
    /// The API servers.
    ApiServers,
    /// The backup, which stores the last writes of the API servers.
    Backup,
    /// The etcd members.
    Etcd,
    /// The certificate authority.
    CertificateAuthority,
}

impl Component {
    /// All components of a control plane, in startup order.
    pub const ALL: [Self; 9] = [
        Self::CertificateAuthority,
        Self::Etcd,
        Self::KubeApiserver,
        Self::KubeControllerManager,
        Self::KubeScheduler,
        Self::CloudControllerManager,
        Self::Konnectivity,
        Self::ClusterBootstrap,
        Self::EtcdBackup,
    ];

    /// Returns the component's static properties.
    #[expect(clippy::too_many_lines, reason = "a table")]
    pub const fn descriptor(self) -> Descriptor {
        match self {
            Self::CertificateAuthority => Descriptor {
                name: "certificate-authority",
                binary: "certificate-authority",
                values_key: "certificateAuthority",
                uid: 10001,
                ports: &[("https", ports::CERTIFICATE_AUTHORITY)],
                has_child: false,
                has_service: true,
                shutdown_stage: ShutdownStage::CertificateAuthority,
            },
            Self::Etcd => Descriptor {
                name: "etcd",
                binary: "etcd-supervisor",
                values_key: "etcd",
                uid: 10002,
                ports: &[
                    ("client", ports::ETCD_CLIENT),
                    ("peer", ports::ETCD_PEER),
                    ("http", ports::ETCD_HTTP),
                ],
                has_child: true,
                has_service: true,
                shutdown_stage: ShutdownStage::Etcd,
            },
            Self::KubeApiserver => Descriptor {
                name: "kube-apiserver",
                binary: "apiserver-supervisor",
                values_key: "apiServer",
                uid: 10003,
                ports: &[("https", ports::KUBE_APISERVER)],
                has_child: true,
                has_service: true,
                shutdown_stage: ShutdownStage::ApiServers,
            },
            Self::KubeControllerManager => Descriptor {
                name: "kube-controller-manager",
                binary: "controller-manager-supervisor",
                values_key: "controllerManager",
                uid: 10004,
                ports: &[("https", ports::KUBE_CONTROLLER_MANAGER)],
                has_child: true,
                has_service: false,
                shutdown_stage: ShutdownStage::Controllers,
            },
            Self::KubeScheduler => Descriptor {
                name: "kube-scheduler",
                binary: "scheduler-supervisor",
                values_key: "scheduler",
                uid: 10005,
                ports: &[("https", ports::KUBE_SCHEDULER)],
                has_child: true,
                has_service: false,
                shutdown_stage: ShutdownStage::Controllers,
            },
            Self::CloudControllerManager => Descriptor {
                name: "cloud-controller-manager",
                binary: "cloud-controller-manager-supervisor",
                values_key: "cloudControllerManager",
                uid: 10006,
                ports: &[("https", ports::CLOUD_CONTROLLER_MANAGER)],
                has_child: true,
                has_service: false,
                shutdown_stage: ShutdownStage::Controllers,
            },
            Self::Konnectivity => Descriptor {
                name: "konnectivity",
                binary: "konnectivity-supervisor",
                values_key: "konnectivity",
                uid: 10008,
                ports: &[
                    ("agent", ports::KONNECTIVITY_AGENT),
                    ("tunnel", ports::KONNECTIVITY_TUNNEL),
                    ("metrics", ports::KONNECTIVITY_HTTP),
                ],
                has_child: true,
                has_service: true,
                shutdown_stage: ShutdownStage::Controllers,
            },
            Self::ClusterBootstrap => Descriptor {
                name: "cluster-bootstrap",
                binary: "cluster-bootstrap",
                values_key: "clusterBootstrap",
                uid: 10007,
                ports: &[],
                has_child: false,
                has_service: false,
                shutdown_stage: ShutdownStage::Controllers,
            },
            Self::EtcdBackup => Descriptor {
                name: "etcd-backup",
                binary: "etcd-backup",
                values_key: "backup",
                uid: 10009,
                ports: &[],
                has_child: false,
                has_service: false,
                shutdown_stage: ShutdownStage::Backup,
            },
            // Pilothouse does not run nodes, so only the name is meaningful.
            Self::Node => Descriptor {
                name: "node",
                binary: "node",
                values_key: "",
                uid: 0,
                ports: &[],
                has_child: false,
                has_service: false,
                shutdown_stage: ShutdownStage::Controllers,
            },
        }
    }

    /// Returns the control plane component with this name. [`Component::Node`] is never returned.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|component| component.name() == name)
    }

    /// Returns [`Descriptor::name`].
    pub const fn name(self) -> &'static str {
        self.descriptor().name
    }

    /// Returns [`Descriptor::binary`].
    pub const fn supervisor(self) -> &'static str {
        self.descriptor().binary
    }

    /// Returns [`Descriptor::has_child`].
    pub const fn has_child(self) -> bool {
        self.descriptor().has_child
    }

    /// Returns the name of an instance, such as `etcd-0` or `kube-apiserver-1`.
    pub fn instance(self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.name())
    }
}

impl fmt::Display for Component {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
