//! Finds out whether the hosted cluster has `CronJobs`. Kubernetes can drop the runs that they miss
//! during sleep. The count comes from etcd, so the size of the response does not depend on the tenant.

use etcd_client::GetOptions;

use crate::apiserver::etcd::read::{EtcdError, EtcdQuorum};

#[derive(Debug)]
pub(super) struct CronJobs {
    etcd: EtcdQuorum,
    prefix: String,
}

impl CronJobs {
    /// `arguments` are the operator's arguments for kube-apiserver.
    pub(super) fn new(etcd: EtcdQuorum, arguments: &[String]) -> Self {
        Self { prefix: etcd.key_space(arguments).key("cronjobs/"), etcd }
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
