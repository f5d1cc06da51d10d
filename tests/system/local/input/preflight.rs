//! The real binaries accept the generated arguments, and a rejected flag becomes an error that
//! names it.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_wait::Silent;
use supervisor_flags::{
    ApiserverFlags, ArgumentError, ControllerManagerFlags, EtcdFlags, InitialClusterState, KubernetesVersion,
    LeaderElectedFlags, RequestHeader, SchedulerFlags, ServiceAccountFiles, TlsServerFiles, kube_apiserver,
    kube_controller_manager, kube_scheduler,
};
use supervisor_runtime::config::NodeGates;
use supervisor_runtime::lifecycle::PrepareError;
use supervisor_runtime::probes::preflight::{BinaryError, UpstreamBinary, VersionOutput};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn binary(name: &str) -> UpstreamBinary {
    UpstreamBinary::new(test_harness::components().join(name))
}

fn file(name: &str) -> PathBuf {
    Path::new("/run/pilothouse").join(name)
}

fn server() -> TlsServerFiles {
    TlsServerFiles { trusted_authority: file("ca.crt"), certificate: file("tls.crt"), key: file("tls.key") }
}

fn apiserver_flags() -> ApiserverFlags {
    ApiserverFlags {
        etcd_socket: file("etcd.sock"),
        bind_address: LOOPBACK,
        secure_port: 6443,
        advertise_address: LOOPBACK,
        service_subnets: vec!["10.96.0.0/16".into(), "fd00:96::/112".into()],
        service_account_issuers: vec![
            "https://kubernetes.default.svc".into(),
            "https://old.example.com".into(),
        ],
        service_account: ServiceAccountFiles {
            verification_keys: file("verify.pub"),
            signing_key: file("signing.key"),
        },
        serving: server(),
        request_header: RequestHeader { authority: file("ca.crt") },
        front_proxy_certificate: file("tls.crt"),
        front_proxy_key: file("tls.key"),
        kubelet_client_certificate: file("tls.crt"),
        kubelet_client_key: file("tls.key"),
        kubelet_authority: file("ca.crt"),
        authentication_configuration: file("authentication.json"),
        encryption_configuration: file("encryption.json"),
        egress_configuration: None,
        shutdown_delay: Duration::from_millis(1500),
        watch_grace_period: Duration::from_secs(25),
        send_retry_after: true,
        goaway_chance: Some(0.001),
        low_power: false,
    }
}

fn common() -> LeaderElectedFlags {
    LeaderElectedFlags {
        kubeconfig: file("kubeconfig"),
        bind_address: LOOPBACK,
        secure_port: 10257,
        serving: server(),
        request_header: RequestHeader { authority: file("ca.crt") },
        low_power: false,
    }
}

type Render = fn(KubernetesVersion, &[String]) -> Result<Vec<String>, ArgumentError>;

const KUBERNETES: [(&str, Render); 3] = [
    ("kube-apiserver", |version, user| kube_apiserver(version, &apiserver_flags(), user)),
    ("kube-controller-manager", |version, user| {
        let flags = ControllerManagerFlags {
            common: common(),
            root_authority: file("ca.crt"),
            service_account_key: file("signing.key"),
            cluster_signing_certificate: file("tls.crt"),
            cluster_signing_key: file("tls.key"),
            pod_subnets: vec!["10.244.0.0/16".into()],
            service_subnets: vec!["10.96.0.0/16".into()],
            cluster_name: Some("harbour".into()),
        };
        kube_controller_manager(version, &flags, user)
    }),
    ("kube-scheduler", |version, user| kube_scheduler(version, &SchedulerFlags { common: common() }, user)),
];

#[tokio::test]
async fn every_kubernetes_binary_accepts_the_generated_arguments() {
    for (name, render) in KUBERNETES {
        let binary = binary(name);
        let validated = binary.validate(None, |version| render(version, &[]), &[], &Silent).await.unwrap();
        assert_eq!(validated.argv, render(validated.version, &[]).unwrap(), "{name}");
        let again = binary.validate(None, |version| render(version, &[]), &[], &Silent).await.unwrap();
        assert_eq!(again, validated);
    }
}

#[tokio::test]
async fn a_rejected_flag_is_named_in_the_error() {
    for (name, render) in KUBERNETES {
        for (argument, named) in [
            ("--no-such-flag=1", "--no-such-flag"),
            ("--feature-gates=NoSuchGate=true", "NoSuchGate"),
            ("--v=loud", "--v"),
        ] {
            let extra_arguments = [argument.to_owned()];
            let error = binary(name)
                .validate(None, |version| render(version, &extra_arguments), &extra_arguments, &Silent)
                .await
                .unwrap_err();
            let BinaryError::Flags { message, from_operator, .. } = &error else { panic!("{name}: {error}") };
            assert!(message.contains(named), "{name}: {message}");
            assert!(from_operator, "{name}: {message}");
            let text = PrepareError::from(error).to_string();
            assert!(text.contains(name) && text.contains("extraArgs"), "{text}");
        }
    }
}

#[tokio::test]
async fn the_api_server_checks_the_gates_of_the_nodes() {
    let (binary, key) = (binary("kube-apiserver"), "nodes.kubeletConfiguration.featureGates");
    let version = binary.version(&Silent).await.unwrap();
    let check = async |names: &[&str]| {
        let gates = names.iter().map(|name| ((*name).to_owned(), true)).collect();
        let all = vec![NodeGates { key, object: "kubelet-config", gates }];
        binary.validate_node_gates(version, all, &Silent).await
    };
    check(&["GracefulNodeShutdown"]).await.unwrap();
    // Kubernetes 1.26 removed the first gate.
    let error = check(&["DynamicKubeletConfig", "GracefulNodeShutdown"]).await.unwrap_err().to_string();
    assert!(error.contains(key) && error.contains("DynamicKubeletConfig"), "{error}");
}

#[tokio::test]
async fn etcd_accepts_the_generated_arguments() {
    let flags = EtcdFlags {
        name: "etcd-0".into(),
        data_directory: file("data"),
        listen_peer_urls: vec!["https://127.0.0.1:2380".into()],
        advertise_peer_urls: vec!["https://127.0.0.1:2380".into()],
        listen_client_urls: vec!["https://127.0.0.1:2379".into()],
        advertise_client_urls: vec!["https://127.0.0.1:2379".into()],
        listen_client_http_urls: vec!["https://127.0.0.1:2381".into()],
        initial_cluster: vec![("etcd-0".into(), "https://127.0.0.1:2380".into())],
        initial_cluster_token: "token".into(),
        initial_cluster_state: InitialClusterState::New,
        client_tls: server(),
        peer_tls: server(),
        quota_backend_bytes: Some(8 << 30),
    };
    let argv = supervisor_flags::etcd(&flags, &[]).unwrap();
    let answer = binary("etcd").run_version(&argv, &Silent).await.unwrap();
    let VersionOutput::Version(printed) = answer else { panic!("{answer:?}") };
    supervisor_flags::EtcdVersion::parse(&printed).unwrap();
    let refused = supervisor_flags::etcd(&flags, &["--enable-v2=true".to_owned()]).unwrap();
    let answer = binary("etcd").run_version(&refused, &Silent).await.unwrap();
    assert_eq!(answer, VersionOutput::Rejected("flag provided but not defined: -enable-v2".to_owned()));
}
