//! Tests the planned instances. The snapshots hold every command line.

use std::collections::HashSet;
use std::fmt::Write as _;

use proptest::prelude::*;

use super::*;
use crate::settings::Requested;

fn plan(requested: Requested, options: &RunOptions) -> Plan {
    let name: ClusterName = "local".parse().unwrap();
    let requested = Requested { components: Some("/components".into()), ..requested };
    Plan::new(&PlanInputs {
        name: &name,
        settings: &requested.resolve(None).unwrap(),
        block: PortBlock::candidates("local").next().unwrap(),
        paths: &StatePaths::new("/state".into()),
        supervisors: Path::new("/supervisors"),
        options,
    })
}

fn rendered(plan: &Plan) -> String {
    let mut text = String::new();
    for instance in &plan.instances {
        writeln!(text, "{}: {}", instance.name, instance.program.display()).unwrap();
        let mut arguments = instance.arguments.iter().peekable();
        while let Some(argument) = arguments.next() {
            let value = arguments.next_if(|next| argument.starts_with("--") && !next.starts_with("--"));
            writeln!(text, "    {argument} {}", value.map_or("", String::as_str)).unwrap();
        }
    }
    text.replace(" \n", "\n")
}

#[test]
fn the_default_control_plane() {
    let options = RunOptions { log_format: "text".into(), ..RunOptions::default() };
    let plan = plan(Requested::default(), &options);
    assert_eq!(plan.server, "https://127.0.0.1:6443");
    insta::assert_snapshot!(rendered(&plan));
}

#[test]
fn a_control_plane_with_everything() {
    let requested = Requested {
        etcd_members: Some(1),
        api_servers: Some(1),
        controller_managers: Some(1),
        schedulers: Some(1),
        port: Some(7443),
        advertise_address: Some("192.0.2.7".parse().unwrap()),
        service_subnets: vec!["10.97.0.0/16".parse().unwrap(), "fd00:97::/112".parse().unwrap()],
        pod_subnets: vec!["10.244.0.0/16".parse().unwrap()],
        certificate_names: vec!["api.example.org".parse().unwrap()],
        cloud_controller_manager: Some("/opt/ccm".parse().unwrap()),
        components: None,
        purge_command: String::new(),
        ..Requested::default()
    };
    let options = RunOptions {
        arguments: vec![
            (Component::Etcd, "--heartbeat-interval=50".into()),
            (Component::KubeApiserver, "--v=4".into()),
            (Component::KubeControllerManager, "--v=3".into()),
            (Component::KubeScheduler, "--v=2".into()),
            (Component::CloudControllerManager, "--cloud-provider=fake".into()),
        ],
        supervisor_arguments: vec![(Component::KubeApiserver, "--shutdown-delay=3s".into())],
        allow_untested_kubernetes: false,
        lifetimes: vec!["etcd-server=20s".into()],
        service_account_key_overlap: "1h".into(),
        certificate_authority_overlap: "30d".into(),
        log_format: "json".into(),
        log_level: "debug".into(),
    };
    let plan = plan(requested, &options);
    assert_eq!(plan.proxy.len(), 2);
    insta::assert_snapshot!(rendered(&plan));
}

#[test]
fn a_component_or_an_instance_is_selected() {
    let plan = plan(Requested::default(), &RunOptions::default());
    assert_eq!(plan.select("etcd").len(), 3);
    assert_eq!(plan.select("etcd-1").len(), 1);
    assert!(plan.select("etcd-3").is_empty());
}

#[test]
fn every_component_stops_in_exactly_one_stage_and_etcd_after_the_api_servers() {
    assert!(SHUTDOWN_STAGES.is_sorted());
    let place = |component: Component| {
        SHUTDOWN_STAGES.iter().position(|stage| *stage == component.descriptor().shutdown_stage)
    };
    assert!(Component::ALL.into_iter().all(|component| place(component).is_some()));
    assert!(place(Component::KubeControllerManager) < place(Component::KubeApiserver));
    assert!(place(Component::KubeApiserver) < place(Component::Etcd));
    assert!(place(Component::Etcd) < place(Component::CertificateAuthority));
}

proptest! {
    #[test]
    fn names_and_ports_are_unique_and_names_are_hostnames(
        etcd in prop::sample::select(vec![1_u32, 3, 5]),
        api_servers in 1_u32..=8,
        controllers in 1_u32..=4,
        cloud in any::<bool>(),
    ) {
        let requested = Requested {
            etcd_members: Some(etcd),
            api_servers: Some(api_servers),
            controller_managers: Some(controllers),
            schedulers: Some(controllers),
            cloud_controller_manager: cloud.then(|| "/opt/ccm".parse().unwrap()),
            ..Requested::default()
        };
        let plan = plan(requested, &RunOptions::default());
        let names: HashSet<_> = plan.instances.iter().map(|instance| &instance.name).collect();
        prop_assert_eq!(names.len(), plan.instances.len());
        prop_assert!(names.iter().all(|name| base_names::is_dns_label(name)));
        let ports: Vec<_> = plan.instances.iter().flat_map(|instance| &instance.listeners).collect();
        let distinct: HashSet<_> = ports.iter().map(|(_, address)| address.port()).collect();
        prop_assert_eq!(distinct.len(), ports.len());
    }
}
