//! Takes what was measured off the nodes, so that it is in the way of nothing that is measured next.

use std::time::Duration;

use anyhow::Result;
use hosted_tests::Tenant;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::{Api, DeleteParams, ListParams};
use test_harness::eventually;

/// All of a namespace, with Pods that get no time to drain.
const REMOVAL_LIMIT: Duration = Duration::from_secs(180);

/// Deletes the namespaces with all that is in them, and waits until they are gone.
pub(crate) async fn remove(tenants: &[&Tenant]) -> Result<()> {
    for tenant in tenants {
        tenant.delete().await;
        // Nobody uses it any more: no time to drain.
        let at_once = DeleteParams { grace_period_seconds: Some(1), ..DeleteParams::default() };
        tenant.objects::<Pod>().delete_collection(&at_once, &ListParams::default()).await?;
    }
    for tenant in tenants {
        let namespaces: Api<Namespace> = Api::all(tenant.administrator().clone());
        eventually(&format!("{} is gone", tenant.namespace()), REMOVAL_LIMIT, async || {
            match namespaces.get_opt(tenant.namespace()).await {
                Ok(None) => Ok(()),
                other => Err(format!("{:?}", other.map(|it| it.and_then(|it| it.status)))),
            }
        })
        .await;
    }
    Ok(())
}
