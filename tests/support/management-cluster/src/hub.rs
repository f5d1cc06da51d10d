//! The hub: the machine that runs the control plane, the bridge and the volume recycler.

use std::net::{Ipv4Addr, SocketAddr};

use crate::denials;
use crate::error::Result;
use crate::images::CLOUD_BINARY;
use crate::layout::{HUB, HUB_ADDRESS, Layout};
use crate::machine::Machine;
use crate::network;
use crate::options::{Options, SYSTEM_PATH};
use crate::record::Record;
use crate::specification::{MachineSpecification, PortForward, ServiceSpecification};
use crate::unsupervised;

/// The service that runs `pilothouse up`.
pub(crate) const CONTROL_PLANE: &str = "control-plane";
/// The service that recycles released volumes.
pub(crate) const VOLUME_RECYCLER: &str = "volumes";

/// Starts the machine, its bridge and the control plane.
pub(crate) async fn boot(
    machine: &Machine,
    layout: &Layout,
    options: &Options,
    record: &Record,
) -> Result<()> {
    if options.audit_denials {
        denials::prepare(layout)?;
    }
    let servers = match &record.binaries.unsupervised {
        Some(kubernetes) => {
            Box::pin(unsupervised::create_credentials(kubernetes, layout, record.port)).await?;
            unsupervised::services(kubernetes, layout, record)
        }
        None => vec![control_plane(layout, options, record)],
    };
    machine.start(&record.init(), &specification(machine, layout, &servers, record)).await?;
    network::prepare_hub(machine, &record.numbers(), record.family).await?;
    for server in servers {
        machine.send_command(&format!("start {}", server.name)).await?;
    }
    Ok(())
}

pub(crate) fn machine(layout: &Layout) -> Machine {
    Machine::new(layout, HUB)
}

fn specification(
    machine: &Machine,
    layout: &Layout,
    servers: &[ServiceSpecification],
    record: &Record,
) -> MachineSpecification {
    let here = |address: Ipv4Addr| SocketAddr::new(address.into(), record.port);
    MachineSpecification {
        hostname: format!("{}-{HUB}", record.name),
        port_forward: Some(PortForward {
            listen: here(Ipv4Addr::LOCALHOST),
            forward: here(Ipv4Addr::LOCALHOST),
        }),
        services: [servers, &[volume_recycler(layout, record)]].concat(),
        ..MachineSpecification::of(machine)
    }
}

fn control_plane(layout: &Layout, options: &Options, record: &Record) -> ServiceSpecification {
    let (members, replicas) = options.control_plane;

    // OpenShift enables this plugin.
    let mut api_server = vec!["--enable-admission-plugins=OwnerReferencesPermissionEnforcement".to_owned()];
    let mut controller_manager = Vec::new();
    if let Some(monitor) = options.node_monitor {
        let toleration = monitor.toleration.as_secs();
        controller_manager.extend([
            format!("--node-monitor-grace-period={}s", monitor.grace_period.as_secs()),
            "--node-monitor-period=1s".to_owned(),
        ]);
        api_server.extend([
            format!("--default-not-ready-toleration-seconds={toleration}"),
            format!("--default-unreachable-toleration-seconds={toleration}"),
        ]);
    }
    if options.audit_denials {
        api_server.extend(denials::arguments(layout));
    }

    let cloud = serde_json::json!({
        "enabled": true,
        "command": record.binaries.components.join(CLOUD_BINARY),
        // Run no node controllers: the fake cloud does not know the nodes.
        "extraArgs": ["--cloud-provider=fake", "--controllers=service-lb-controller"],
    });
    let values = serde_json::json!({
        "etcd": {"replicas": members},
        "apiServer": {"replicas": replicas, "extraArgs": api_server},
        "controllerManager": {"replicas": replicas, "extraArgs": controller_manager},
        "scheduler": {"replicas": replicas},
        "cloudControllerManager": options.cloud.then_some(cloud),
        // The test nodes get their Pod CIDRs, credentials, kube-proxy and DNS from this crate.
        "network": {"serviceSubnets": [record.family.service_subnet()], "podSubnets": []},
        "nodes": {"delayCARotation": false},
        "addons": {"coreDNS": {"enabled": false}, "kubeProxy": {"enabled": false}},
    });

    let flag = |name: &str, value: &dyn std::fmt::Display| [format!("--{name}"), value.to_string()];
    let mut arguments = vec!["up".to_owned()];
    for [name, value] in [
        flag("name", &record.name),
        flag("state-dir", &layout.control_plane().display()),
        flag("components", &record.binaries.components.display()),
        flag("port", &record.port),
        flag("advertise-address", &record.family.address(HUB_ADDRESS)),
        flag("set-json", &values),
    ] {
        arguments.extend([name, value]);
    }
    ServiceSpecification::new(CONTROL_PLANE, record.binaries.pilothouse.join("pilothouse"), arguments)
        .environment("PATH", SYSTEM_PATH)
}

fn volume_recycler(layout: &Layout, record: &Record) -> ServiceSpecification {
    let arguments = ["volumes".to_owned(), layout.root.display().to_string()];
    ServiceSpecification::new(VOLUME_RECYCLER, record.init(), arguments).environment("PATH", SYSTEM_PATH)
}
