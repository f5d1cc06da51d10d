//! The add-ons that run on the hosted cluster's nodes. No I/O.

mod api_server_proxy;
pub(crate) mod core_dns;
pub(crate) mod konnectivity;
mod kube_proxy;
mod workload;

use supervisor_runtime::config::HostPort;

use self::workload::existing_if;
use crate::node_inputs::NodeObjects;
use crate::reconcile::desired::Desired;

/// Returns the objects of all add-ons. Those of a disabled add-on are marked for deletion.
pub(crate) fn desired(objects: &NodeObjects<'_>, api_server: &HostPort) -> Vec<Desired> {
    let addons = &objects.settings.addons;
    let mut list = existing_if(addons.kube_proxy.enabled, kube_proxy::desired(objects, api_server));
    list.extend(api_server_proxy::desired(objects, api_server));
    list.extend(konnectivity::agents(objects, api_server));
    list.extend(core_dns::desired(objects));
    list
}
