//! A leader-elected component as the supervision driver sees it.
//! Refuses to start beside API servers that are not ready or older than it is.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::lease::LeaderLease;
use base_fs::{FileError, write_private};
use base_names::environment::{HTTP2_PING_TIMEOUT_SECONDS, HTTP2_READ_IDLE_TIMEOUT_SECONDS};
use base_wait::{Condition as _, Pace, Progress, Sighting, Silent, wait_for};
use net_proxy::Front;
use net_tls::TlsFiles;
use pki_certificates::Authority;
use pki_certificates::kubeconfig::{CredentialPaths, Server, render_with_files};
use supervisor_flags::{KubernetesVersion, Release};
use supervisor_lifecycle::{ChildCommand, ChildEnding, Health, HoldEnding, PrepareError, Supervised};
use supervisor_probes::api_servers::ApiServer;
use supervisor_probes::health::{HealthAnswer, HealthProbe};
use supervisor_probes::preflight::{Checked, UpstreamBinary, reached_at, wait_for_port, when_there_is_space};
use supervisor_runtime::{Context, RuntimeError};

use crate::api_server::{NewEnoughApiServers, ReadyApiServer, any_stays};
use crate::configuration::KUBECONFIG;
use crate::fronted::{CUT_AFTER, FrontedApiServers};
use crate::kind::LEASE_NAMESPACE;
use crate::leadership::{Leadership, Observation};
use crate::scheduler_configuration::names_kubeconfig;
use crate::senseless_clearing::no_api_server_stays;
use crate::{ControllerConfiguration, Kind};

/// How long one look waits for an answer; the driver gives a look 1.4 s.
const PATIENCE: Duration = Duration::from_millis(1200);
/// How long clearing a lease may hold up a start or a stop. One that is left keeps a twin, and the next child, waiting for 15 s.
const HAND_ON_LIMIT: Duration = Duration::from_secs(12);
/// The same after a crash, where the driver gives 5 s: the next start goes on with it.
const HAND_ON_LIMIT_CRASHED: Duration = Duration::from_secs(3);
/// For these the connection to an API server whose node died is given up after 8 s instead of 45 s.
const CLIENT_ENVIRONMENT: [(&str, &str); 2] =
    [(HTTP2_READ_IDLE_TIMEOUT_SECONDS, "5"), (HTTP2_PING_TIMEOUT_SECONDS, "3")];

/// One leader-elected component.
pub struct Controller {
    configuration: ControllerConfiguration,
    context: Context,
    binary: UpstreamBinary,
    identity: TlsFiles,
    /// The API server on the way that the child takes.
    api_server: ApiServer,
    liveness: HealthProbe,
    readiness: Option<HealthProbe>,
    leadership: Rc<Leadership>,
    _observation: Observation,
    front: Option<Front>,
}

impl Controller {
    /// A component that is not running yet. Must be made in a `LocalSet`: it looks at its lease and at the API servers in the
    /// background. An error if there is no free port for the front.
    pub fn new(configuration: ControllerConfiguration, context: Context) -> Result<Self, RuntimeError> {
        let kind = configuration.kind;
        let identity = context.paths.leaf(kind.client(), Authority::Cluster);
        let bundle = context.paths.trust(Authority::Cluster);
        let base = format!("https://{}", reached_at(configuration.bind_address, configuration.secure_port));
        let front = front(&configuration, &identity, &context)?;
        let api_server = match &front {
            Some(front) => ApiServer::through(front.address(), &configuration.api_server),
            None => ApiServer::At(configuration.api_server.clone()),
        };
        let lease = LeaderLease::new(
            api_server.dialled(),
            api_server.server_name().map(str::to_owned),
            identity.clone(),
            LEASE_NAMESPACE,
            kind.lease(),
        );
        let leadership = Rc::new(Leadership::new(lease, context.board.clone(), &context.instance));
        let own_readiness = kind.readiness_path() != kind.liveness_path();
        Ok(Self {
            binary: UpstreamBinary::new(context.child.program.clone()),
            liveness: HealthProbe::new(format!("{base}{}", kind.liveness_path()), bundle.clone()),
            readiness: own_readiness
                .then(|| HealthProbe::new(format!("{base}{}", kind.readiness_path()), bundle)),
            _observation: Rc::clone(&leadership).observe(),
            leadership,
            identity,
            api_server,
            configuration,
            context,
            front,
        })
    }

    /// The argv, and the version where it is one of Kubernetes' own binaries.
    async fn checked(&self) -> Result<(Vec<String>, Option<KubernetesVersion>), PrepareError> {
        let operators = &self.context.child.extra_arguments;
        let render = |version| self.configuration.argv(version, &self.context.paths, operators);
        if self.configuration.kind == Kind::CloudControllerManager {
            let argv = render(KubernetesVersion::NEWEST)
                .map_err(supervisor_probes::preflight::BinaryError::Argument)?;
            self.binary.checked_flags(&argv, operators, &Silent).await?;
            return Ok((argv, None));
        }
        let Checked { version, argv } = self.binary.checked(render, operators, &Silent).await?;
        if self.configuration.kind == Kind::Scheduler {
            names_kubeconfig(&argv, &self.context.paths.configuration(KUBECONFIG))?;
        }
        Ok((argv, Some(version)))
    }

    fn ready_api_server(&self) -> ReadyApiServer<'_> {
        ReadyApiServer {
            server: &self.api_server,
            front: self.front.as_ref().map(Front::watch),
            known_as: &self.configuration.api_server,
            files: &self.identity,
        }
    }

    /// By a clock that is far off no API server's certificate is good. The child goes on to renew its lease over the connection
    /// that it has, while its controllers get no new one: it would keep the work from its twin for as long as that lasts.
    async fn make_way_if_shut_out(&self) {
        let Err(why) = self.context.board.in_date(self.configuration.kind.client().name()) else { return };
        // The next start waits for the same, so that this is done once.
        let look = tokio::time::timeout(PATIENCE, self.ready_api_server().look()).await;
        if let Ok(Sighting::NotYet(_)) = look {
            self.context.replacement.ask(&format!("it reaches no API server anew, and {why}"));
        }
    }

    async fn write_kubeconfig(&self, progress: &dyn Progress) -> Result<(), PrepareError> {
        let path = self.context.paths.configuration(KUBECONFIG);
        let credentials = CredentialPaths {
            certificate_authority: &self.identity.authority,
            client_certificate: &self.identity.certificate,
            client_key: &self.identity.key,
        };
        let url = self.api_server.dialled();
        let server = Server { url: &url, name: self.api_server.server_name() };
        let rendered =
            render_with_files("hosted", server, self.configuration.kind.client().name(), &credentials);
        let write = || write_private(&path, rendered.as_bytes());
        when_there_is_space(progress, write, FileError::is_disk_full).await.map_err(|error| PrepareError {
            what: "the kubeconfig cannot be written".to_owned(),
            remedy: "make the runtime directory writable for this user".to_owned(),
            source: Some(Box::new(error)),
        })
    }
}

/// What the child does not inherit from us.
fn client_environment(is_set: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
    let missing = CLIENT_ENVIRONMENT.into_iter().filter(|(name, _)| !is_set(name));
    missing.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// With several API servers the child dials one that is ready, through us: behind one address of a Service it would dial a
/// dead one in turn, for as long as Kubernetes takes to notice that a node is gone.
fn front(
    configuration: &ControllerConfiguration,
    identity: &TlsFiles,
    context: &Context,
) -> Result<Option<Front>, RuntimeError> {
    if !configuration.serving_api_servers.may_be_several() {
        return Ok(None);
    }
    let servers =
        FrontedApiServers { servers: configuration.serving_api_servers.clone(), files: identity.clone() };
    let board = context.board.clone();
    let tell = move |line: &str| board.detail("apiServers", line);
    Front::start("API server", servers, CUT_AFTER, tell).map(Some).map_err(RuntimeError::front)
}

impl Supervised for Controller {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        self.liveness.forget();
        if let Some(readiness) = &self.readiness {
            readiness.forget();
        }
        self.write_kubeconfig(progress).await?;
        let mut api_server = self.ready_api_server();
        // A front asks the same, at less cost than a look, and its news end a pause.
        let pace = if self.front.is_some() { Pace::USUAL } else { Pace::EAGER };
        let ready = async {
            wait_for(&mut api_server, pace, progress).await;
            // No child of ours lives here. After an OOM kill nobody was left to hand the lease on, and after a crash perhaps no
            // API server to do it.
            self.leadership.hand_on(HAND_ON_LIMIT, progress).await;
            Ok(())
        };
        let ((arguments, version), ()) = tokio::try_join!(self.checked(), ready)?;
        if let Some(version) = version {
            let ours = Release::from(version);
            self.context.board.detail("kubernetesVersion", &ours.to_string());
            let mut servers = NewEnoughApiServers {
                servers: &self.configuration.serving_api_servers,
                front: self.front.as_ref().map(Front::watch),
                files: &self.identity,
                events: &self.context.events,
                ours,
            };
            wait_for(&mut servers, Pace::EAGER, progress).await;
        }
        wait_for_port(self.configuration.listens_at(), progress).await?;
        let environment = client_environment(|name| std::env::var_os(name).is_some());
        Ok(ChildCommand { program: self.context.child.program.clone(), arguments, environment })
    }

    async fn health(&self) -> Health {
        let slow = || HealthAnswer::None("takes long to answer".to_owned());
        let liveness = async { self.liveness.look(PATIENCE).await.unwrap_or_else(slow) };
        let readiness = async { Some(self.readiness.as_ref()?.look(PATIENCE).await.unwrap_or_else(slow)) };
        let (alive, ready, ()) = tokio::join!(liveness, readiness, self.make_way_if_shut_out());
        let ready = ready.unwrap_or_else(|| alive.clone());
        Health { alive: alive.healthy(), ready: ready.healthy() }
    }

    async fn can_be_spared(&self) -> Result<(), String> {
        Ok(())
    }

    fn head_start(&self) -> Duration {
        self.configuration.lead_on
    }

    async fn hold_back(&self, progress: &dyn Progress) -> HoldEnding {
        self.leadership.lead_on(self.configuration.lead_on, progress).await;
        HoldEnding::Terminate
    }

    async fn drain_is_senseless(&self) -> String {
        std::future::pending().await
    }

    async fn ended(&self, _ending: ChildEnding, stopping: bool) {
        if !stopping {
            return self.leadership.hand_on(HAND_ON_LIMIT_CRASHED, &Silent).await;
        }
        let servers = &self.configuration.serving_api_servers;
        tokio::select! {
            () = self.leadership.hand_on(HAND_ON_LIMIT, &Silent) => {}
            why = no_api_server_stays(async || any_stays(servers, &self.identity).await) => {
                tracing::info!(why, "no API server stays; if our dead child led, its lease is left to expire");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_api_server_is_given_up_soon_unless_somebody_set_another_time() {
        let told = |is_set: fn(&str) -> bool| client_environment(is_set).into_iter().collect::<Vec<_>>();
        let ours = CLIENT_ENVIRONMENT.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(told(|_| false), [ours[1].clone(), ours[0].clone()]);
        assert_eq!(told(|name| name == HTTP2_PING_TIMEOUT_SECONDS), [ours[0].clone()]);
        assert_eq!(told(|_| true), []);
    }
}
