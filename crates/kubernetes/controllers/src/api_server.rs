//! Waiting for API servers that this component may work with: ready, and none of those that answer older than it.
//! Refuses anonymous looks: an API server that does not know our certificate is not ready for us.

use std::time::Duration;

use base_wait::{Condition, Sighting};
use net_proxy::FrontWatch;
use net_tls::TlsFiles;
use supervisor_flags::Release;
use supervisor_flags::skew::Permission;
use supervisor_probes::api_servers::{ApiServer, ServingApiServers};
use supervisor_probes::health::{HealthAnswer, why_no_answer};
use supervisor_runtime::PodEvents;
use tokio::task::JoinSet;

/// One request. /readyz of an API server that has just lost etcd takes 4 s.
const LIMIT: Duration = Duration::from_secs(5);

/// An API server that is ready, asked with the component's own certificate on the way that the component takes.
pub(crate) struct ReadyApiServer<'a> {
    pub(crate) server: &'a ApiServer,
    /// The front on that way, if there is one.
    pub(crate) front: Option<FrontWatch>,
    /// What people call it.
    pub(crate) known_as: &'a str,
    pub(crate) files: &'a TlsFiles,
}

impl Condition for ReadyApiServer<'_> {
    type Output = ();

    fn awaits(&self) -> String {
        format!("the API server at {} to be ready", self.known_as)
    }

    async fn look(&mut self) -> Sighting<()> {
        if let Some(why) = self.front.as_mut().and_then(FrontWatch::nobody) {
            return Sighting::NotYet(why);
        }
        let answer = match self.server.client(self.files, LIMIT) {
            Ok(client) => readiness(&client, &self.server.url()).await,
            Err(error) => HealthAnswer::None(base_telemetry::error_chain(&error)),
        };
        match answer.healthy() {
            Ok(()) => Sighting::Holds(()),
            Err(why) => Sighting::NotYet(why),
        }
    }

    async fn news(&mut self) {
        match &mut self.front {
            Some(front) => front.changed().await,
            None => std::future::pending().await,
        }
    }
}

/// API servers of which each that answers is new enough for a component of this version.
pub(crate) struct NewEnoughApiServers<'a> {
    pub(crate) servers: &'a ServingApiServers,
    /// The front before them, if there is one: whom it has lost serves nobody.
    pub(crate) front: Option<FrontWatch>,
    pub(crate) files: &'a TlsFiles,
    pub(crate) events: &'a PodEvents,
    pub(crate) ours: Release,
}

impl Condition for NewEnoughApiServers<'_> {
    type Output = ();

    fn awaits(&self) -> String {
        format!("every serving API server to be {} or newer", self.ours.series())
    }

    async fn look(&mut self) -> Sighting<()> {
        // An API server that does not answer serves nobody; the next look, or its own start, will tell.
        let lost = self.front.as_ref().map(FrontWatch::lost).unwrap_or_default();
        let serving = match self.servers.versions_of_ready(&lost, self.files, LIMIT).await {
            Ok(versions) => versions.answered,
            Err(why) => return Sighting::NotYet(why),
        };
        match supervisor_flags::skew::controller(self.ours, &serving) {
            Permission::Granted => Sighting::Holds(()),
            Permission::Later(why) => Sighting::NotYet(why),
            Permission::Refused(why) => {
                self.events.refused(&why);
                Sighting::NotYet(why)
            }
        }
    }
}

/// Whether an API server serves and does not stop; the error says what the last one said instead. That etcd does not answer it
/// may be over in a moment.
pub(crate) async fn any_stays(servers: &ServingApiServers, files: &TlsFiles) -> Result<(), String> {
    let mut answers = JoinSet::new();
    for server in servers.now().await? {
        let client = server.client(files, LIMIT).map_err(|error| base_telemetry::error_chain(&error))?;
        let url = format!("{}/readyz?exclude=etcd&exclude=etcd-readiness", server.url());
        answers.spawn(async move { ask(&client, &url).await.healthy() });
    }
    let mut last = Err("there is none".to_owned());
    while let (Err(_), Some(answer)) = (&last, answers.join_next().await) {
        last = answer.unwrap_or_else(|ended| Err(ended.to_string()));
    }
    last
}

/// What the API server at `url` says when `client` asks it whether it is ready.
pub(crate) async fn readiness(client: &reqwest::Client, url: &str) -> HealthAnswer {
    ask(client, &format!("{url}/readyz")).await
}

async fn ask(client: &reqwest::Client, url: &str) -> HealthAnswer {
    match client.get(url).send().await {
        Ok(response) => {
            let status = response.status().as_u16();
            HealthAnswer::read(status, &response.text().await.unwrap_or_default())
        }
        Err(error) => HealthAnswer::None(why_no_answer(&error)),
    }
}
