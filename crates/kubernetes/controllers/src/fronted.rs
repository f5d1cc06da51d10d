//! The API servers as replicas of a front, asked for their readiness with the component's own certificate.
//! Refuses anonymous questions: an API server that does not know our certificate serves us nothing.

use std::net::SocketAddr;
use std::time::Duration;

use net_proxy::{Answer, Backends, CutAfter, Found, look_up_each};
use net_tls::{KeptClient, TlsFiles};
use supervisor_probes::api_servers::{ApiServer, ServingApiServers};
use supervisor_probes::health::HealthAnswer;

use crate::api_server::readiness;

/// An API server that answers that it is not ready may be draining: its connections are its own to end. One that is
/// silent is given up well before a leader's lease: client-go gives up after 10 s without a renewal.
pub(crate) const CUT_AFTER: CutAfter =
    CutAfter { silent: Duration::from_secs(3), refusing: None, ending: None };
/// One question; the front itself is less patient.
const LIMIT: Duration = Duration::from_secs(3);

pub(crate) struct FrontedApiServers {
    pub(crate) servers: ServingApiServers,
    pub(crate) files: TlsFiles,
}

impl Backends for FrontedApiServers {
    type Backend = ApiServer;
    /// An API server looks at a certificate's end at each request, not only when a connection begins.
    type Connection = KeptClient<reqwest::Client>;

    async fn find(&self) -> Result<Found<ApiServer>, String> {
        let servers = self.servers.now().await?;
        let address = async |server: &ApiServer| Ok(vec![server.address().await?]);
        look_up_each(servers.iter().map(|server| (server.clone(), address(server)))).await
    }

    async fn ask(
        &self,
        _: SocketAddr,
        server: &ApiServer,
        kept: Option<Self::Connection>,
    ) -> (Answer, Option<Self::Connection>) {
        let make = async || server.client(&self.files, LIMIT);
        let kept = match KeptClient::or_new(kept, &self.files.paths(), make).await {
            Ok(kept) => kept,
            Err(error) => return (Answer::Silent(base_telemetry::error_chain(&error)), None),
        };
        match weighed(&readiness(&kept.client, &server.url()).await) {
            silent @ Answer::Silent(_) => (silent, None),
            answer => (answer, Some(kept)),
        }
    }
}

fn weighed(answer: &HealthAnswer) -> Answer {
    match answer {
        HealthAnswer::Healthy => Answer::Serves,
        // One that does not know us, by a wrong clock for instance, tells us nothing of its health. It ends no watch that it let in
        // before, not even when it has lost etcd and shows nothing any more.
        HealthAnswer::None(_) | HealthAnswer::Other(401) => Answer::Silent(answer.to_string()),
        HealthAnswer::Failing(_) | HealthAnswer::Other(_) => Answer::Refuses(answer.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_that_does_not_know_us_is_left_and_one_that_drains_is_not() {
        let of = |status, body| weighed(&HealthAnswer::read(status, body));
        assert_eq!(of(401, ""), Answer::Silent("answered 401".to_owned()));
        assert!(matches!(of(429, ""), Answer::Refuses(_)));
        assert!(matches!(of(500, "[-]shutdown failed: reason withheld"), Answer::Refuses(_)));
    }

    #[tokio::test]
    async fn an_api_server_without_an_address_keeps_nobody_from_the_others() {
        let find = async |urls: &[&str]| {
            let servers = ServingApiServers::Listed(urls.iter().map(ToString::to_string).collect());
            let files = TlsFiles { authority: "a".into(), certificate: "c".into(), key: "k".into() };
            FrontedApiServers { servers, files }.find().await
        };
        // A label of 64 characters is refused before any name server is asked.
        let gone = format!("https://{}.invalid:6443", "n".repeat(64));
        let there = "https://127.0.0.1:6443";
        let expected = ("127.0.0.1:6443".parse().unwrap(), ApiServer::At(there.into()));
        assert_eq!(find(&[&gone, there]).await.unwrap().replicas, [expected]);
        assert!(find(&[&gone, &gone]).await.unwrap_err().contains("has no address"));
    }
}
