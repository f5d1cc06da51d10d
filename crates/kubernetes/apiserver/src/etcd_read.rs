//! A linearizable read from etcd over mutual TLS: the only proof that an API server could work.
//! Refuses weaker signs: a port that accepts or a member that answers may have no quorum.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use base_wait::{Condition, Sighting};
use etcd_planner::told;
use net_proxy::FrontWatch;
use net_tls::{TlsFiles, etcd_client};
use tokio::task::{JoinSet, spawn_local};
use tokio_util::task::AbortOnDropHandle;

/// Any key does: a linearizable read asks the quorum before it looks. It lies outside of what API servers store.
const KEY: &str = "pilothouse/linearizable-read";
/// Pause between two questions which cluster it is. It becomes another one by a person's command only.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// The id of the etcd cluster that answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EtcdCluster(pub(crate) u64);

/// etcd, as the API server will reach it.
#[derive(Debug, Clone)]
pub(crate) struct EtcdQuorum {
    pub(crate) endpoints: Vec<String>,
    /// The front on the way, if there is one.
    pub(crate) front: Option<FrontWatch>,
    /// What people call it.
    pub(crate) known_as: String,
    pub(crate) files: TlsFiles,
}

impl EtcdQuorum {
    /// Asks every endpoint; the first answer is enough. Clients are made anew: certificates may have been renewed.
    pub(crate) async fn read(&self) -> Result<EtcdCluster, String> {
        let mut reads = JoinSet::new();
        for endpoint in &self.endpoints {
            let (endpoint, files) = (endpoint.clone(), self.files.clone());
            reads.spawn(async move {
                read_from(&endpoint, &files).await.map_err(|why| format!("{endpoint}: {why}"))
            });
        }
        let mut failures = Vec::new();
        while let Some(finished) = reads.join_next().await {
            match finished {
                Ok(Ok(cluster)) => return Ok(cluster),
                Ok(Err(failure)) => failures.push(failure),
                Err(error) => failures.push(error.to_string()),
            }
        }
        failures.sort();
        Err(failures.join("; "))
    }

    /// Keeps in `serving` the cluster that answered last, until the returned value is dropped: where there is no front, nobody else
    /// asks while the child runs. Must be called in a `LocalSet`.
    pub(crate) fn keep_asking(self, serving: Rc<Cell<Option<EtcdCluster>>>) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(spawn_local(async move {
            loop {
                tokio::time::sleep(ASK_EVERY).await;
                if let Ok(cluster) = self.read().await {
                    serving.set(Some(cluster));
                }
            }
        }))
    }
}

async fn read_from(endpoint: &str, files: &TlsFiles) -> Result<EtcdCluster, String> {
    let client = etcd_client(&[endpoint.to_owned()], files).await;
    let mut client = client.map_err(|error| base_telemetry::error_chain(&error))?;
    linearizable_read(&mut client).await.map(|agreed| agreed.cluster)
}

/// What a member said with a linearizable read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Agreed {
    pub(crate) cluster: EtcdCluster,
    /// raft's: nobody but one leads in a term, for as long as it lasts.
    pub(crate) term: u64,
}

/// The read itself; the error is for people.
pub(crate) async fn linearizable_read(client: &mut etcd_client::Client) -> Result<Agreed, String> {
    match client.get(KEY, None).await {
        Ok(answer) => {
            let header = answer.header().ok_or("etcd answers without saying which cluster it is")?;
            Ok(Agreed { cluster: EtcdCluster(header.cluster_id()), term: header.raft_term() })
        }
        Err(error) => Err(told(&error)),
    }
}

impl Condition for EtcdQuorum {
    type Output = EtcdCluster;

    fn awaits(&self) -> String {
        format!("a linearizable read from etcd at {}", self.known_as)
    }

    async fn look(&mut self) -> Sighting<EtcdCluster> {
        if let Some(why) = self.front.as_mut().and_then(FrontWatch::nobody) {
            return Sighting::NotYet(why);
        }
        match self.read().await {
            Ok(cluster) => Sighting::Holds(cluster),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_error_is_told_in_the_words_in_which_members_of_etcd_tell_it() {
        // Nobody listens there.
        let client = etcd_client::Client::connect(["http://127.0.0.1:1"], None);
        let told = linearizable_read(&mut client.await.unwrap()).await.unwrap_err();
        assert_eq!(told, "Unavailable: Connection refused (os error 111)");
    }
}
