//! A control plane of plain upstream processes, for a version that can host Pilothouse but that
//! Pilothouse cannot run. All components and nodes share the administrator's credentials.

use std::path::Path;

use cli::local::node_files;

use crate::command::Command;
use crate::error::Result;
use crate::layout::{Family, HUB_ADDRESS, Layout};
use crate::record::Record;
use crate::specification::ServiceSpecification;

/// kubeadm's kubeconfig with the hub's address.
const KUBECONFIG: &str = "super-admin.conf";
const MAX_FILE_BYTES: u64 = 1 << 16;

/// The kubectl arguments that let the API server call the kubelets.
pub(crate) const GRANT_KUBELET_ACCESS: [&str; 5] = [
    "create",
    "clusterrolebinding",
    "kubelet-access",
    "--clusterrole=system:kubelet-api-admin",
    "--user=kube-apiserver-kubelet-client",
];

/// Lets the kubeadm in the directory `kubernetes` create the keys and the kubeconfig.
pub(crate) async fn create_credentials(kubernetes: &Path, layout: &Layout, port: u16) -> Result<()> {
    let directory = layout.control_plane();
    let kubeadm = Command::new(kubernetes.join("kubeadm"));
    // Without a version, kubeadm would look up the latest one.
    let version = kubeadm.clone().arguments(["version", "--output=short"]).run().await?.output;
    let phase = |names: [&str; 2]| {
        kubeadm.clone().arguments(["init", "phase"]).arguments(names).arguments([
            format!("--cert-dir={}", directory.display()),
            format!("--apiserver-advertise-address={HUB_ADDRESS}"),
            format!("--kubernetes-version={}", version.trim()),
        ])
    };
    let addresses = ["--service-cidr", &Family::V4.service_subnet(), "--apiserver-cert-extra-sans=127.0.0.1"];
    phase(["certs", "all"]).arguments(addresses).run().await?;
    let target =
        [format!("--kubeconfig-dir={}", directory.display()), format!("--apiserver-bind-port={port}")];
    phase(["kubeconfig", "super-admin"]).arguments(target).run().await?;

    let written = base_fs::read_limited(&directory.join(KUBECONFIG), MAX_FILE_BYTES)?;
    let for_host = String::from_utf8_lossy(&written).replace(&HUB_ADDRESS.to_string(), "127.0.0.1");
    Ok(base_fs::write_private(&layout.kubeconfig(), for_host.as_bytes())?)
}

/// Writes the files that `pilothouse node-credentials` would write.
pub(crate) fn write_node_credentials(layout: &Layout, directory: &Path) -> Result<()> {
    base_fs::create_private_directory(directory)?;
    for (source, name) in [
        (KUBECONFIG, node_files::KUBELET_KUBECONFIG),
        (KUBECONFIG, node_files::KUBE_PROXY_KUBECONFIG),
        ("ca.crt", node_files::CLUSTER_AUTHORITY),
        // By default, the API server does not verify a kubelet's certificate.
        ("apiserver.crt", node_files::KUBELET_SERVING_CERTIFICATE),
        ("apiserver.key", node_files::KUBELET_SERVING_KEY),
    ] {
        let content = base_fs::read_limited(&layout.control_plane().join(source), MAX_FILE_BYTES)?;
        base_fs::write_private(&directory.join(name), &content)?;
    }
    Ok(())
}

/// etcd and the servers in the directory `kubernetes`. The hub restarts a server that started too early.
pub(crate) fn services(kubernetes: &Path, layout: &Layout, record: &Record) -> Vec<ServiceSpecification> {
    let service = |directory: &Path, name: &str, flags: &[&str], files: &[(&str, &str)]| {
        let files = files
            .iter()
            .map(|(flag, file)| format!("--{flag}={}", layout.control_plane().join(file).display()));
        let flags = flags.iter().map(|flag| format!("--{flag}"));
        ServiceSpecification::new(name, directory.join(name), flags.chain(files))
    };

    let api_server = service(
        kubernetes,
        "kube-apiserver",
        &[
            "etcd-servers=http://127.0.0.1:2379",
            &format!("advertise-address={HUB_ADDRESS}"),
            &format!("secure-port={}", record.port),
            &format!("service-cluster-ip-range={}", Family::V4.service_subnet()),
            "service-account-issuer=https://kubernetes.default.svc.cluster.local",
            "authorization-mode=RBAC",
            "enable-admission-plugins=OwnerReferencesPermissionEnforcement",
            "kubelet-preferred-address-types=InternalIP",
        ],
        &[
            ("client-ca-file", "ca.crt"),
            ("tls-cert-file", "apiserver.crt"),
            ("tls-private-key-file", "apiserver.key"),
            ("service-account-key-file", "sa.pub"),
            ("service-account-signing-key-file", "sa.key"),
            ("kubelet-client-certificate", "apiserver-kubelet-client.crt"),
            ("kubelet-client-key", "apiserver-kubelet-client.key"),
        ],
    );
    let controller = |name: &str| {
        service(kubernetes, name, &["leader-elect=false", "secure-port=0"], &[("kubeconfig", KUBECONFIG)])
    };

    vec![
        service(&record.binaries.components, "etcd", &[], &[("data-dir", "etcd-data")]),
        api_server,
        controller("kube-controller-manager"),
        controller("kube-scheduler"),
    ]
}
