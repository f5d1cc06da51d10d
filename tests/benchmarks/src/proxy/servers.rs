//! Two API servers on one etcd: one behind its supervisor's proxy, and one that lists all members.

use anyhow::{Context as _, Error, Result};
use base_names::Component;
use base_process::{Child, Output, Signal, Spawn};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use test_harness::{EtcdCredentials, Instance, LocalPlane, Plane as _, component, eventually, free_port};

use crate::side::TIMEOUT;

pub(super) const PROXIED: &str = "kube-apiserver-0";

/// How to reach one API server.
#[derive(Clone)]
pub(super) struct Server(Config);

/// An API server without a supervisor. Dropping it kills it.
pub(super) struct Direct {
    pub(super) server: Server,
    process: Child,
    _credentials: EtcdCredentials,
}

impl Server {
    pub(super) async fn proxied(plane: &LocalPlane) -> Result<Self> {
        let port = plane.instance(PROXIED).await.child_flag("secure-port").context("no --secure-port")?;
        Self::at(plane, port.parse()?).await
    }

    async fn at(plane: &LocalPlane, port: u16) -> Result<Self> {
        let kubeconfig = Kubeconfig::read_from(plane.kubeconfig())?;
        let mut configuration =
            Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
        configuration.cluster_url = format!("https://127.0.0.1:{port}").parse()?;
        configuration.default_retry = false;
        Ok(Self(configuration))
    }

    /// Returns a client with its own connections.
    pub(super) fn client(&self) -> Result<Client> {
        Ok(Client::try_from(self.0.clone())?)
    }
}

impl Direct {
    /// Starts the binary with the flags and the environment of the supervised one, except those for etcd.
    pub(super) async fn start(plane: &LocalPlane) -> Result<Self> {
        let supervised = plane.instance(PROXIED).await.replica();
        let credentials = EtcdCredentials::copy(plane).await.map_err(Error::msg)?;
        let files = credentials.files();
        let members = plane.replicas(Component::Etcd).await;
        let urls: Result<Vec<_>, _> = members.iter().map(|it| it.flag("advertise-client-urls")).collect();
        let port = free_port();

        let mut arguments = supervised.arguments().map_err(Error::msg)?.split_off(1);
        arguments.retain(|it| !it.starts_with("--etcd-servers=") && !it.starts_with("--secure-port="));
        arguments.extend([
            format!("--secure-port={port}"),
            format!("--etcd-servers={}", urls.map_err(Error::msg)?.join(",")),
            format!("--etcd-cafile={}", files.authority.display()),
            format!("--etcd-certfile={}", files.certificate.display()),
            format!("--etcd-keyfile={}", files.key.display()),
        ]);

        let mut spawn = Spawn::new(component("kube-apiserver"))
            .arguments(arguments)
            .output(Output::Append(plane.state_directory().join("direct.log")))
            .death_signal(Some(Signal::SIGKILL))
            .allow_any_thread();
        for entry in supervised.environment().map_err(Error::msg)? {
            let (name, value) = entry.split_once('=').context("a variable has no value")?;
            spawn = spawn.environment(name, value);
        }

        let direct = Self {
            server: Server::at(plane, port).await?,
            process: spawn.start()?,
            _credentials: credentials,
        };
        let client = direct.server.client()?;
        eventually("the direct API server is ready", TIMEOUT, async || {
            client.request_text(http::Request::get("/readyz").body(Vec::new())?).await.map_err(Error::from)
        })
        .await;
        Ok(direct)
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.pid()
    }
}

impl Drop for Direct {
    fn drop(&mut self) {
        drop(self.process.signal(Signal::SIGKILL));
    }
}

/// Waits until everything is ready, and returns etcd's leader.
pub(super) async fn etcd_leader(plane: &LocalPlane) -> Result<Instance> {
    let leads = |it: &Instance| it.component == Component::Etcd.name() && it.leader == Some(true);
    let all = plane.until("all is ready, and etcd has one leader", TIMEOUT, |all| {
        all.iter().all(|it| it.ready) && all.iter().filter(|it| leads(it)).count() == 1
    });
    all.await.into_iter().find(leads).context("no member leads")
}
