//! The read with which supervisors check that etcd serves.

use etcd_client::{Client, Error, GetOptions, GetResponse};

/// Reads `key`, and reads it again whenever a new leader interrupts that. The caller sets the timeout.
///
/// etcd ends every open linearizable read when it learns of a new leader. That is no fault of the member,
/// and it also happens in a planned handover.
pub async fn probe_read(client: &mut Client, key: &str, options: GetOptions) -> Result<GetResponse, Error> {
    loop {
        match client.get(key, Some(options.clone())).await {
            Err(Error::GRpcStatus(status)) if status.message() == "etcdserver: leader changed" => {}
            result => return result,
        }
    }
}
