//! Reads `--etcd-servers-overrides`, and points it at the supervisor's proxies. No I/O.
//!
//! kube-apiserver has one set of TLS flags for all of its etcd clusters. It would use them on the proxy's
//! socket too, so each cluster that needs TLS gets a proxy (`docs/design/etcd-proxy.md#the-socket`).

use std::path::PathBuf;

use supervisor_flags::{Flag, flag_entries, parse_flags};
use supervisor_runtime::config::ConfigError;

use crate::apiserver::etcd::members::EtcdMembers;

const FLAG: &str = "etcd-servers-overrides";
const SETTING: &str = "--etcd-servers-overrides in apiServer.extraArgs";

/// The resources that the operator stores in other etcd clusters.
#[derive(Debug, Clone, Default)]
pub(crate) struct Overrides {
    entries: Vec<Entry>,
    /// The clusters that need a proxy.
    pub(crate) clusters: Vec<EtcdMembers>,
}

#[derive(Debug, Clone)]
enum Entry {
    /// A resource, and the index of its cluster.
    Proxied { resource: String, cluster: usize },
    /// A cluster without TLS, or an entry that kube-apiserver rejects itself.
    Unchanged(String),
}

impl Overrides {
    /// Reads the operator's `arguments`. If they are malformed, rendering the command line reports that.
    pub(crate) fn of(arguments: &[String]) -> Result<Self, ConfigError> {
        let mut overrides = Self::default();
        for entry in flag_entries(arguments, FLAG).unwrap_or_default() {
            let entry = match entry.split_once('#') {
                // The first server decides whether etcd's client uses TLS.
                Some((resource, servers)) if !servers.starts_with("http://") => {
                    Entry::Proxied { resource: resource.to_owned(), cluster: overrides.add(servers)? }
                }
                _ => Entry::Unchanged(entry),
            };
            overrides.entries.push(entry);
        }
        Ok(overrides)
    }

    /// Returns the index of the cluster with these `servers`. One without a scheme has TLS too.
    fn add(&mut self, servers: &str) -> Result<usize, ConfigError> {
        let urls = servers
            .split(';')
            .map(|it| if it.contains("://") { it.to_owned() } else { format!("https://{it}") });
        let members = EtcdMembers::new(SETTING, urls.collect(), None)?;

        if let Some(index) = self.clusters.iter().position(|it| *it == members) {
            return Ok(index);
        }
        self.clusters.push(members);
        Ok(self.clusters.len() - 1)
    }

    /// Returns the operator's `arguments` with `sockets` in place of the servers of [`Self::clusters`].
    pub(crate) fn apply(&self, arguments: &[String], sockets: &[PathBuf]) -> Vec<String> {
        let Ok(flags) = parse_flags(arguments) else { return arguments.to_vec() };
        if self.clusters.is_empty() {
            return arguments.to_vec();
        }

        let entries = self.entries.iter().map(|entry| match entry {
            Entry::Proxied { resource, cluster } => {
                format!("{resource}#unix://{}", sockets[*cluster].display())
            }
            Entry::Unchanged(entry) => entry.clone(),
        });
        let replacement = Flag { name: FLAG.to_owned(), value: Some(entries.collect::<Vec<_>>().join(",")) };

        let others = flags.into_iter().filter(|it| it.name != FLAG);
        others.chain([replacement]).map(|it| it.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(arguments: &str) -> Result<String, ConfigError> {
        let arguments: Vec<String> = arguments.split(' ').map(str::to_owned).collect();
        let sockets = ["/1.sock", "/2.sock"].map(PathBuf::from);
        Ok(Overrides::of(&arguments)?.apply(&arguments, &sockets).join(" "))
    }

    #[test]
    fn each_cluster_with_tls_gets_one_socket() {
        let given = "--etcd-servers-overrides /events#https://a:1;https://b:1,/pods#c:1 -v=2 \
                     --etcd_servers_overrides=g/leases#https://a:1;https://b:1,/nodes#http://d:1";
        assert_eq!(
            applied(given).unwrap(),
            "--v=2 --etcd-servers-overrides=/events#unix:///1.sock,/pods#unix:///2.sock,\
             g/leases#unix:///1.sock,/nodes#http://d:1"
        );
    }

    #[test]
    fn other_arguments_stay_as_they_are() {
        for given in
            ["-v 2", "--etcd-servers-overrides=/events#http://a:1", "--etcd-servers-overrides=events"]
        {
            assert_eq!(applied(given).unwrap(), given);
        }
    }

    #[test]
    fn a_server_that_the_proxy_cannot_reach_is_rejected() {
        let error = applied("--etcd-servers-overrides=/events#unixs://a:1").unwrap_err().to_string();
        assert!(error.contains("unixs://a:1 is not of the form https://HOST:PORT"), "{error}");
    }
}
