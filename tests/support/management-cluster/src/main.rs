//! The program behind `cargo xtask management-cluster`. It is also every machine's init.

mod args;

use std::process::ExitCode;

use clap::Parser as _;
use management_cluster::{AGNHOST_IMAGE, ManagementCluster, Result, VolumePool};

use crate::args::{Action, ClusterSelector, CommandLine, DemoArguments, UpArguments};

/// The exit code that shells report for SIGINT.
const INTERRUPTED: u8 = 130;

fn main() -> ExitCode {
    let action = CommandLine::parse().action;
    net::tls::install_provider();

    let outcome = match action {
        Action::Init { specification } => {
            management_cluster::run_init(&specification).map(|()| ExitCode::SUCCESS)
        }
        Action::AskDns { server } => {
            return if management_cluster::resolves_kubernetes_service(server) {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            };
        }
        action => match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(run(action)),
            Err(error) => {
                eprintln!("management-cluster: cannot create the async runtime: {error}");
                return ExitCode::FAILURE;
            }
        },
    };

    outcome.unwrap_or_else(|error| {
        eprintln!("management-cluster: {}", base_telemetry::error_chain(&error));
        ExitCode::FAILURE
    })
}

async fn run(action: Action) -> Result<ExitCode> {
    match action {
        Action::Up(arguments) => return up(*arguments).await,
        Action::Demo(arguments) => return demo(*arguments).await,
        Action::Down(selector) => {
            management_cluster::remove_leftovers(&selector.directory(), &selector.name).await?;
            println!("removed the management cluster {}", selector.name);
        }
        Action::Kubeconfig(selector) => println!("{}", open(&selector)?.kubeconfig().display()),
        Action::Status(selector) => {
            for node in open(&selector)?.node_states() {
                let state = if node.running { "running" } else { "dead" };
                println!("{}  {:<12} {state}  logs: {}", node.name, node.address, node.logs.display());
            }
        }
        Action::LoadImages { archives, selector } => {
            let absolute: Vec<_> = archives
                .iter()
                .map(|archive| std::path::absolute(archive).unwrap_or_else(|_| archive.clone()))
                .collect();
            open(&selector)?.load_images(&absolute).await?;
        }
        Action::KillNode { number, selector } => open(&selector)?.kill_node(number).await?,
        Action::ReviveNode { number, selector } => open(&selector)?.revive_node(number).await?,
        Action::Volumes { state_directory } => {
            let pool = VolumePool::new(state_directory);
            match management_cluster::recycle_volumes(&pool, |error| {
                eprintln!("{}", base_telemetry::error_chain(error));
            })
            .await {}
        }
        Action::Init { .. } | Action::AskDns { .. } => {}
    }
    Ok(ExitCode::SUCCESS)
}

async fn up(arguments: UpArguments) -> Result<ExitCode> {
    let selector = arguments.selector.clone();
    let starting = ManagementCluster::up(arguments.options());
    let mut cluster = tokio::select! {
        cluster = starting => cluster?,
        // Dropping the future removes the partial cluster. The nonzero code stops `up && ...`.
        _ = tokio::signal::ctrl_c() => return Ok(ExitCode::from(INTERRUPTED)),
    };
    cluster.detach();
    let flags = selector.flags();
    println!(
        "\nTo try the chart:\n  \
         export KUBECONFIG={}\n  \
         cargo xtask images --profile ci --output target/images &&\n    \
         cargo xtask management-cluster load-images{flags} target/images/*.tar\n  \
         helm install demo charts/hosted-control-plane --namespace tenant --create-namespace\n\n\
         Remove it all with: cargo xtask management-cluster down{flags}",
        cluster.kubeconfig().display()
    );
    Ok(ExitCode::SUCCESS)
}

async fn demo(arguments: DemoArguments) -> Result<ExitCode> {
    let (demo, flags) = (arguments.demo(), arguments.cluster.selector.flags());
    let mut options = arguments.cluster.options();
    options.images.extend(management_cluster::archives_in(&arguments.image_directory)?);

    let starting = async {
        let cluster = ManagementCluster::up(options.clone()).await?;
        demo.install(&cluster, &options).await.map(|shell| (cluster, shell))
    };
    let (mut cluster, shell) = tokio::select! {
        started = Box::pin(starting) => started?,
        _ = tokio::signal::ctrl_c() => return Ok(ExitCode::from(INTERRUPTED)),
    };
    cluster.detach();

    println!(
        "\nThe release `demo` runs in the namespace `tenant`. Open a shell for the manual's commands:\n\n  \
         sh {}\n  \
         pilothouse status -n tenant --release demo\n  \
         kubectl -n tenant rollout restart deployment/demo-kube-apiserver\n  \
         management-cluster kill-node{flags} 2\n\n\
         The hosted cluster has two workers behind NAT. In a second such shell, try:\n\n  \
         export KUBECONFIG=demo.kubeconfig\n  \
         kubectl get nodes,pods --all-namespaces --output wide\n  \
         kubectl create deployment web --replicas 2 --image {AGNHOST_IMAGE} -- /agnhost netexec\n  \
         kubectl expose deployment web --port 8080 && kubectl rollout status deployment/web\n  \
         kubectl exec deployment/web -- curl -s --retry 5 --retry-all-errors web:8080/hostname\n  \
         kubectl logs deployment/web\n\n\
         To remove it all, exit the shells and run: cargo xtask management-cluster down{flags}",
        shell.display()
    );
    Ok(ExitCode::SUCCESS)
}

fn open(selector: &ClusterSelector) -> Result<ManagementCluster> {
    ManagementCluster::open(&selector.directory())
}
