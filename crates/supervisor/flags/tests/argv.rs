//! Snapshots of every component's arguments for each supported version, and of the generated
//! configuration files.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use supervisor_flags::{
    ApiserverFlags, CloudControllerManagerFlags, ControllerManagerFlags, EncryptionSettings, EtcdFlags,
    InitialClusterState, KmsPlugin, KubernetesVersion, LeaderElectedFlags, RequestHeader, SchedulerFlags,
    ServiceAccountFiles, TlsServerFiles,
};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn version(text: &str) -> KubernetesVersion {
    KubernetesVersion::parse(text).unwrap()
}

fn path(name: &str) -> PathBuf {
    Path::new("/run/pilothouse").join(name)
}

fn server(profile: &str, authority: &str) -> TlsServerFiles {
    TlsServerFiles {
        trusted_authority: path(&format!("trust/{authority}.crt")),
        certificate: path(&format!("certificates/{profile}/tls.crt")),
        key: path(&format!("certificates/{profile}/tls.key")),
    }
}

fn apiserver_flags() -> ApiserverFlags {
    ApiserverFlags {
        etcd_socket: path("config/etcd.sock"),
        bind_address: LOOPBACK,
        secure_port: 6443,
        advertise_address: LOOPBACK,
        service_subnets: vec!["10.96.0.0/16".into(), "fd00:96::/112".into()],
        service_account_issuers: vec!["https://kubernetes.default.svc".into()],
        service_account: ServiceAccountFiles {
            verification_keys: path("keys/service-account/verify.pub"),
            signing_key: path("keys/service-account/signing.key"),
        },
        serving: server("apiserver-serving", "cluster"),
        request_header: RequestHeader { authority: path("trust/front-proxy.crt") },
        front_proxy_certificate: path("certificates/apiserver-front-proxy-client/tls.crt"),
        front_proxy_key: path("certificates/apiserver-front-proxy-client/tls.key"),
        kubelet_client_certificate: path("certificates/apiserver-kubelet-client/tls.crt"),
        kubelet_client_key: path("certificates/apiserver-kubelet-client/tls.key"),
        kubelet_authority: path("trust/cluster.crt"),
        authentication_configuration: path("configuration/authentication.json"),
        encryption_configuration: path("configuration/encryption.json"),
        egress_configuration: None,
        shutdown_delay: Duration::from_secs(15),
        watch_grace_period: Duration::from_secs(25),
        send_retry_after: true,
        goaway_chance: Some(0.001),
        low_power: false,
    }
}

fn common(component: &str) -> LeaderElectedFlags {
    LeaderElectedFlags {
        kubeconfig: path("configuration/kubeconfig"),
        bind_address: LOOPBACK,
        secure_port: 10257,
        serving: server(&format!("{component}-serving"), "cluster"),
        request_header: RequestHeader { authority: path("trust/front-proxy.crt") },
        low_power: false,
    }
}

fn controller_manager_flags() -> ControllerManagerFlags {
    ControllerManagerFlags {
        common: common("controller-manager"),
        root_authority: path("trust/cluster.crt"),
        service_account_key: path("keys/service-account/signing.key"),
        cluster_signing_certificate: path("keys/cluster-signing/tls.crt"),
        cluster_signing_key: path("keys/cluster-signing/tls.key"),
        pod_subnets: vec!["10.244.0.0/16".into()],
        service_subnets: vec!["10.96.0.0/16".into()],
        cluster_name: Some("harbour".into()),
    }
}

#[test]
fn etcd_bootstrapping_and_joining() {
    let mut flags = EtcdFlags {
        name: "etcd-0".into(),
        data_directory: path("data"),
        listen_peer_urls: vec!["https://127.0.0.1:2380".into()],
        advertise_peer_urls: vec!["https://127.0.0.1:2380".into()],
        listen_client_urls: vec!["https://127.0.0.1:2379".into()],
        advertise_client_urls: vec!["https://127.0.0.1:2379".into()],
        listen_client_http_urls: vec!["https://127.0.0.1:2381".into()],
        initial_cluster: vec![
            ("etcd-0".into(), "https://127.0.0.1:2380".into()),
            ("etcd-1".into(), "https://127.0.0.1:2390".into()),
        ],
        initial_cluster_token: "4f1c".into(),
        initial_cluster_state: InitialClusterState::New,
        client_tls: server("etcd-server", "etcd"),
        peer_tls: server("etcd-peer", "etcd-peer"),
        quota_backend_bytes: None,
    };
    insta::assert_snapshot!("etcd-new", supervisor_flags::etcd(&flags, &[]).unwrap().join("\n"));

    flags.initial_cluster_state = InitialClusterState::Existing;
    flags.quota_backend_bytes = Some(8 << 30);
    let user = ["--snapshot-count=5000".to_owned(), "-log-level=debug".to_owned()];
    insta::assert_snapshot!("etcd-existing", supervisor_flags::etcd(&flags, &user).unwrap().join("\n"));

    let gates = "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=false".to_owned();
    let argv = supervisor_flags::etcd(&flags, &[gates]).unwrap();
    // etcd uses the last value.
    let joined = "--feature-gates=CompactHashCheck=true,InitialCorruptCheck=true,CompactHashCheck=false";
    assert!(argv.iter().any(|argument| argument == joined), "{argv:?}");
}

#[test]
fn apiserver_of_every_version() {
    for minor in [35, 36, 37, 38] {
        let argv =
            supervisor_flags::kube_apiserver(version(&format!("v1.{minor}.0")), &apiserver_flags(), &[]);
        insta::assert_snapshot!(format!("kube-apiserver-1.{minor}"), argv.unwrap().join("\n"));
    }
}

#[test]
fn a_single_apiserver_with_extra_arguments() {
    let flags = ApiserverFlags { goaway_chance: None, send_retry_after: false, ..apiserver_flags() };
    let user = ["--enable-admission-plugins=PodNodeSelector".to_owned(), "--audit-log-path=-".to_owned()];
    let argv = supervisor_flags::kube_apiserver(version("v1.37.2"), &flags, &user).unwrap();
    assert!(!argv.iter().any(|argument| argument.starts_with("--goaway-chance")));
    assert!(argv.contains(&"--enable-admission-plugins=NodeRestriction,PodNodeSelector".to_owned()));
    assert_eq!(argv.last().unwrap(), "--audit-log-path=-");
}

/// See `docs/design/api-servers.md#mixed-versions`.
#[test]
fn no_version_merges_the_discovery_of_its_peers() {
    for minor in [35, 36, 37, 38, 99] {
        let argv =
            supervisor_flags::kube_apiserver(version(&format!("v1.{minor}.0")), &apiserver_flags(), &[]);
        assert!(!argv.unwrap().join(" ").contains("--peer-ca-file"), "1.{minor}");
    }
}

#[test]
fn low_power_turns_stall_resume_off_where_the_version_and_the_user_allow_it() {
    let flags = ApiserverFlags { low_power: true, ..apiserver_flags() };
    let with_gate = version("1.38.0-rc.0");
    for (binary, user, added) in [
        (with_gate, "A=true", ",WatchCacheStallResume=false"),
        (with_gate, "kube:A=true", ",kube:WatchCacheStallResume=false"),
        (with_gate, "WatchCacheStallResume=true", ""),
        (with_gate, "AllBeta=true", ""),
        (with_gate.emulating(Some(version("1.37.2"))).unwrap(), "A=true", ""),
        (version("1.37.2"), "A=true", ""),
        (version("1.99.0"), "A=true", ""),
    ] {
        let argv = supervisor_flags::kube_apiserver(binary, &flags, &[format!("--feature-gates={user}")]);
        let gates = supervisor_flags::flag_entries(&argv.unwrap(), "feature-gates").unwrap();
        assert_eq!(gates.join(","), format!("{user}{added}"), "{binary:?}");
    }
}

#[test]
fn the_emulated_version_is_passed_on_and_is_no_extra_argument() {
    let version = version("1.36.3").emulating(Some(version("1.35.4"))).unwrap();
    let all = |user: &[String]| {
        [
            supervisor_flags::kube_apiserver(version, &apiserver_flags(), user),
            supervisor_flags::kube_controller_manager(version, &controller_manager_flags(), user),
            supervisor_flags::kube_scheduler(version, &SchedulerFlags { common: common("scheduler") }, user),
        ]
    };

    for argv in all(&[]).map(|it| it.unwrap().join(" ")) {
        assert!(argv.ends_with("--emulated-version=1.35"), "{argv}");
    }
    for rejected in all(&["--emulated-version=1.35".to_owned()]) {
        assert!(rejected.unwrap_err().to_string().ends_with("set emulatedVersion instead"));
    }
}

#[test]
fn controllers_of_every_version() {
    for minor in [35, 36, 37, 38] {
        let version = version(&format!("v1.{minor}.0"));
        let argv = supervisor_flags::kube_controller_manager(version, &controller_manager_flags(), &[]);
        insta::assert_snapshot!(format!("kube-controller-manager-1.{minor}"), argv.unwrap().join("\n"));
        let argv =
            supervisor_flags::kube_scheduler(version, &SchedulerFlags { common: common("scheduler") }, &[]);
        insta::assert_snapshot!(format!("kube-scheduler-1.{minor}"), argv.unwrap().join("\n"));
    }
}

#[test]
fn a_controller_manager_without_pod_subnets_allocates_no_node_cidrs() {
    let flags = ControllerManagerFlags { pod_subnets: Vec::new(), ..controller_manager_flags() };
    let argv = supervisor_flags::kube_controller_manager(version("v1.37.2"), &flags, &[]).unwrap();
    assert!(!argv.iter().any(|argument| argument.contains("cidr")));
}

#[test]
fn cloud_controller_manager_of_any_cloud() {
    let flags =
        CloudControllerManagerFlags { common: common("cloud-controller-manager"), cluster_name: None };
    let argv = supervisor_flags::cloud_controller_manager(&flags, &["--cloud-provider=fake".to_owned()]);
    insta::assert_snapshot!("cloud-controller-manager", argv.unwrap().join("\n"));
}

#[test]
fn cloud_routes_are_left_to_a_user_who_names_their_range() {
    let flags =
        CloudControllerManagerFlags { common: common("cloud-controller-manager"), cluster_name: None };
    let route_flags = |user: &[&str]| -> Vec<String> {
        let user: Vec<_> = user.iter().map(ToString::to_string).collect();
        let argv = supervisor_flags::cloud_controller_manager(&flags, &user).unwrap();
        argv.into_iter().filter(|it| it.starts_with("--configure-cloud-routes")).collect()
    };

    let range = "--cluster-cidr=10.32.0.0/16";
    assert_eq!(route_flags(&[range]), [""; 0]);
    for choice in ["--configure-cloud-routes=true", "--configure-cloud-routes=false"] {
        assert_eq!(route_flags(&[range, choice]), [choice]);
    }
}

#[test]
fn reserved_flags_are_rejected_with_a_reason() {
    let rejection = |flag: &str| {
        supervisor_flags::kube_apiserver(version("v1.37.2"), &apiserver_flags(), &[flag.to_owned()])
            .unwrap_err()
            .to_string()
    };
    let messages = [
        "--etcd-servers=x",
        "--oidc-issuer-url=x",
        "--shutdown-delay-duration=1s",
        "--request-timeout=5m",
        "--anonymous-auth=false",
        "--version",
    ]
    .map(rejection)
    .join("\n");
    insta::assert_snapshot!("reserved-flags", messages);
}

#[test]
fn configuration_files() {
    let jwt =
        serde_json::json!({ "issuer": { "url": "https://login.example.com", "audiences": ["kubernetes"] } });
    let authentication = supervisor_flags::authentication_configuration(&[jwt], true);
    insta::assert_snapshot!("authentication", serde_json::to_string_pretty(&authentication).unwrap());

    let keys = br#"[{"name":"key1","secret":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="}]"#;
    let keys = supervisor_flags::encryption_keys(keys).unwrap();
    let encryption = supervisor_flags::encryption_configuration(&keys, &EncryptionSettings::default());
    insta::assert_snapshot!("encryption", serde_json::to_string_pretty(&encryption).unwrap());
}

#[test]
fn a_kms_plugin_decrypts_before_it_encrypts() {
    for (decrypt_only, order) in
        [(true, ["secretbox", "kms", "identity"]), (false, ["kms", "secretbox", "identity"])]
    {
        let timeout = Duration::from_secs(3);
        let kms = Some(KmsPlugin { name: "kms".into(), socket: path("kms.sock"), timeout, decrypt_only });
        let settings = EncryptionSettings { resources: vec!["secrets".into(), "configmaps".into()], kms };
        let listed = &supervisor_flags::encryption_configuration(&[], &settings)["resources"][0];
        assert_eq!(listed["resources"], serde_json::json!(["configmaps", "secrets"]));
        let providers = listed["providers"].as_array().unwrap().iter();
        assert_eq!(providers.flat_map(|it| it.as_object().unwrap().keys()).collect::<Vec<_>>(), order);
    }
}

/// Returns the values of one flag in kube-apiserver's arguments.
fn values_of(flag: &str, flags: &ApiserverFlags, user: &str) -> Vec<String> {
    let argv = supervisor_flags::kube_apiserver(version("v1.37.2"), flags, &[user.to_owned()]).unwrap();
    argv.iter()
        .filter_map(|argument| Some(argument.strip_prefix(flag)?.strip_prefix('=')?.to_owned()))
        .collect()
}

#[test]
fn authorizers_and_admission_plugins_are_applied_as_given() {
    let flags = apiserver_flags();
    for modes in ["Node,Webhook,RBAC", "RBAC"] {
        let given = format!("--authorization-mode={modes}");
        assert_eq!(values_of("--authorization-mode", &flags, &given), [modes]);
    }
    let disabled = "--disable-admission-plugins=NodeRestriction";
    assert_eq!(values_of("--enable-admission-plugins", &flags, disabled), [""; 0]);
}

#[test]
fn the_jwks_uri_follows_the_first_issuer() {
    let uri = |issuer: &str, user| {
        let flags = ApiserverFlags { service_account_issuers: vec![issuer.into()], ..apiserver_flags() };
        values_of("--service-account-jwks-uri", &flags, user)
    };
    assert_eq!(uri("https://example.com/a/", "--v=1"), ["https://example.com/a/openid/v1/jwks"]);
    assert_eq!(uri("https://example.com", "--service-account-jwks-uri=https://keys"), ["https://keys"]);
    assert_eq!(uri("kubernetes/serviceaccount", "--v=1"), [""; 0]);
}
