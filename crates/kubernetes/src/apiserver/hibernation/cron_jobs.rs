//! Finds out whether the hosted cluster has `CronJobs`. Kubernetes can drop the runs that they miss
//! during sleep. The count comes from etcd, so the size of the response does not depend on the tenant.

use etcd_client::GetOptions;

use crate::apiserver::etcd_read::{EtcdError, EtcdQuorum};

#[derive(Debug)]
pub(super) struct CronJobs {
    etcd: EtcdQuorum,
    prefix: String,
}

impl CronJobs {
    /// `arguments` are the operator's arguments for kube-apiserver.
    pub(super) fn new(etcd: EtcdQuorum, arguments: &[String]) -> Self {
        Self { prefix: key_prefix(&etcd.prefix, arguments), etcd }
    }

    /// Returns why `CronJobs` keep the control plane awake, if they do.
    pub(super) async fn reason_to_stay_awake(&self) -> Option<String> {
        match self.count().await {
            Ok(0) => None,
            Ok(count) => Some(format!("CronJobs that could miss a run: {count}")),
            Err(error) => Some(format!("cannot count the CronJobs in etcd: {error}")),
        }
    }

    async fn count(&self) -> Result<i64, EtcdError> {
        let options = GetOptions::new().with_prefix().with_count_only();
        Ok(self.etcd.client().await?.get(self.prefix.as_str(), Some(options)).await?.count())
    }
}

/// `external` is the prefix in an external etcd, or empty.
fn key_prefix(external: &str, arguments: &[String]) -> String {
    let given = supervisor_flags::flag_value(arguments, "etcd-prefix");
    let root = if external.is_empty() { given.as_deref().unwrap_or("registry") } else { external };
    let names: Vec<_> = root.split('/').filter(|it| !it.is_empty()).chain(["cronjobs"]).collect();
    format!("/{}/", names.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_is_that_of_the_api_server() {
        assert_eq!(key_prefix("", &[]), "/registry/cronjobs/");
        assert_eq!(key_prefix("/tenants/a/", &[]), "/tenants/a/cronjobs/");
        assert_eq!(key_prefix("", &["--etcd-prefix=kubernetes.io".to_owned()]), "/kubernetes.io/cronjobs/");
    }
}
